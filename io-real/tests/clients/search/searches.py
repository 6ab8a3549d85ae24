"""A cluster and its search service, set up as the manual does it."""

import http.client
import json
import os
import subprocess
import time

from accidents import Fragile
from clients import Chat
from issuers import Key
from operated import Site
from servers import PATIENCE, ROOT, Node, free_ports, wait_until

SEARCH = os.environ.get("TIGERCHAT_SEARCH", str(ROOT / "services/target/release/tigerchat-search"))


def command(*arguments, code=0, binary=SEARCH):
    """Standard output or, if a failure is expected, all output."""
    done = subprocess.run([binary, *map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr * (code != 0)


def post(port, token, body, headers=(), method="POST", path="/v1/search"):
    """The status, the reply and its headers."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    headers = dict(headers) | ({"Authorization": f"Bearer {token}"} if token else {})
    try:
        connection.request(method, path, body if isinstance(body, bytes) else json.dumps(body).encode(), headers)
        response = connection.getresponse()
        return response.status, json.loads(response.read()), response.headers
    finally:
        connection.close()


class Service(Node):
    """It has a node's `metric`, `reload` and `wait`."""

    binary = SEARCH

    def __init__(self, folder):
        self.folder, self.config, self.log = folder, folder / "search.toml", folder / "search.log"
        self.port = free_ports(2, offset=4807)
        self.admin_port = self.port + 1

    def init(self, *flags):
        return command("init", self.folder, f"--listen=127.0.0.1:{self.port}", *flags, binary=self.binary)

    def edit(self, old, new):
        assert old in self.config.read_text()
        self.config.write_text(self.config.read_text().replace(old, new))

    def spawn(self):
        with self.log.open("a") as log:
            variables = {"TIGERCHAT_LISTEN_ADMIN": f"127.0.0.1:{self.admin_port}"}
            self.process = subprocess.Popen([self.binary, "run", "--config", self.config], stderr=log, env=variables)
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __exit__(self, *error):
        self.kill()
        if error[0]:
            print(self.log.read_text()[-3000:])

    def page(self, token, query, **members):
        """The first reply that is neither a temporary error nor partial."""

        def answer():
            status, reply, _ = post(self.port, token, {"query": query, **members})
            assert status in (200, 503), reply
            return status == 200 and "partial" not in reply and reply

        return wait_until("a search is answered", answer)

    def hits(self, token, query, limit=20, **members):
        """Those of all pages. Only the last may be short, and it is not empty unless it is the first."""
        page = self.page(token, query, limit=limit, **members)
        hits = page["hits"]
        while "cursor" in page:
            assert len(page["hits"]) == limit
            page = self.page(token, query, limit=limit, cursor=page["cursor"], **members)
            assert page["hits"]
            hits = hits + page["hits"]
        return hits

    def texts(self, token, query, **members):
        return [hit["text"] for hit in self.hits(token, query, **{"order": "oldest", **members})]

    def files(self):
        """All bytes of the indexes, or None if a file has gone meanwhile."""
        try:
            return b"".join(path.read_bytes() for path in self.folder.glob("data/*/*"))
        except FileNotFoundError:
            return None


class Searched(Fragile):
    """A cluster with the tenants `default` and `acme`, of which the service has `tenants`."""

    def __init__(self, folder, tenants=("default",), names="a", settings=(), **options):
        self.service, self.keys = Service(folder / "search"), {"default": Key("HS256"), "acme": Key("HS256")}
        settings = {"tls.plaintext": "always", "search.url": f"http://127.0.0.1:{self.service.port}", **dict(settings)}
        Site.__init__(self, folder / "cluster", names=names, settings=settings, **options)
        flags = [f"--edge=wss://127.0.0.1:{node.port}" for node in self.nodes.values()]
        tables = "\n[tenants.acme]\nid = 2\n"
        for tenant, key in self.keys.items():
            tables += f'[tenants.{tenant}.keys.test]\nalgorithm = "HS256"\nkey_file = "{tenant}.secret"\n'
            tables += "server_tokens = true\n"
            for node in self.folder.glob("*/"):
                (node / f"{tenant}.secret").write_text(key.private)
                (node / f"{tenant}.secret").chmod(0o600)
        tables += self.service.init(f"--ca={self['a'].ca}", *flags, *(f"--tenant={it}" for it in tenants))
        self.edit_all(lambda text: text + tables)
        self.backends, self.marks = {}, 0

    def begin(self):
        self.start()
        self.enter_context(self.service.spawn()).wait()
        return self

    def token(self, user, tenant="default", **claims):
        return self.keys[tenant].sign(**{"sub": user, "iat": time.time(), **claims})

    def ask(self, method, user=None, tenant="default", /, **parameters):
        """The reply to a command of the backend, which acts as `user` if there is one."""
        if tenant not in self.backends:
            self.backends[tenant] = chat = Chat(self["a"].socket_url())
            self.callback(chat.socket.close)
            token = self.token("backend", tenant, server=True)
            wait_until("the backend is connected", lambda: "connect" in chat.call("connect", token=token))
        chat = self.backends[tenant]

        def answer():
            chat.last_id += 1
            chat.socket.send(json.dumps({"id": chat.last_id, "as": user, method: parameters}))
            while (frame := chat.receive()).get("id") != chat.last_id:
                pass
            return not frame.get("error", {}).get("temporary") and frame

        return wait_until(f"{method} is answered", answer)

    def ok(self, method, *caller, **parameters):
        reply = self.ask(method, *caller, **parameters)
        assert method in reply, reply
        return reply[method]

    def say(self, user, room, text, tenant="default", **members):
        return self.ok("publish", user, tenant, room=room, body={"text": text}, **members)["seq"]

    def settle(self, *rooms, tenant="default"):
        """Waits until the index has all that was written to these rooms."""
        self.marks += 1
        for room in rooms:
            self.say(None, room, f"mark{self.marks}", tenant)
        token = self.token("backend", tenant, server=True)
        self.service.wait()
        wait_until("the marks are found", lambda: len(self.service.hits(token, f"mark{self.marks}")) == len(rooms))
