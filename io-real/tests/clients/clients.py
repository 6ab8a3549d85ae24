"""Thin wrappers of the third-party clients."""

import json
import ssl
import subprocess
from pathlib import Path

from websockets.sync.client import connect

from servers import PATIENCE

# What `whoami` gives for a token of ada without restrictions.
ADA = {"user": "ada", "tenant": 1, "server": False, "readable": ["*"]}


def curl(*arguments, stdin=None):
    command = ["curl", "--silent", "--show-error", "--noproxy", "*", "--max-time", str(PATIENCE), *map(str, arguments)]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def rpc(url, token, command, *arguments):
    """The status, the Retry-After header and the reply."""
    arguments += ("--write-out", "\n%{http_code} %header{retry-after}", "--header", f"Authorization: Bearer {token}")
    body, trailer = curl(*arguments, "--json", json.dumps({"id": 1, **command}), f"{url}/v1/rpc").rsplit("\n", 1)
    status, retry_after = trailer.split(" ")
    return int(status), retry_after, json.loads(body)


def node_script(name, **parameters):
    """Runs a script of this folder. Parameters go through standard input, because some are tokens."""
    command = ["node", Path(__file__).parent / name]
    return json.loads(subprocess.check_output(command, input=json.dumps(parameters), text=True, timeout=2 * PATIENCE))


class Chat:
    """A client on the `websockets` package."""

    def __init__(self, url, token=None, **options):
        if "ssl" in options:
            # This client uses one OpenSSL session from two threads, and stalls in about one of 400 handshakes of
            # TLS 1.3. Its asyncio twin never does. The Node client covers WebSockets over TLS 1.3.
            options["ssl"].maximum_version = ssl.TLSVersion.TLSv1_2
        self.socket, self.pushes, self.last_id = (
            connect(url, legacy=True, proxy=None, close_timeout=1, **options),
            [],
            0,
        )
        if token:
            assert "connect" in self.call("connect", token=token)

    def receive(self):
        return json.loads(self.socket.recv(PATIENCE))

    def call(self, method, **parameters):
        self.last_id += 1
        self.socket.send(json.dumps({"id": self.last_id, method: parameters}))
        while (frame := self.receive()).get("id") != self.last_id:
            self.pushes.append(frame.get("push", {}))
        return frame

    def push(self, kind):
        while kind not in (push := self.pushes.pop(0) if self.pushes else self.receive().get("push", {})):
            pass
        return push[kind]

    def join(self, room):
        answer = self.call("room_open", room=room)
        assert "room_open" in answer, answer
        assert "subscribe" in self.call("subscribe", room=room)
        return self
