"""A cluster, a homeserver and a bridge between them, set up as the manual does it."""

import json
import os
import re
import subprocess

from accidents import Fragile
from clients import Chat
from operated import Site
from servers import PATIENCE, ROOT, Node, free_ports, wait_until

BRIDGE = os.environ.get("TIGERCHAT_MATRIX", str(ROOT / "services/target/release/tigerchat-matrix"))


def command(*arguments, code=0, binary=BRIDGE):
    """Standard output or, if a failure is expected, all output."""
    done = subprocess.run(
        [binary, *map(str, arguments)], capture_output=True, text=True, timeout=2 * PATIENCE, check=False
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr * (code != 0)


class Bridge(Node):
    """It has a node's `metric`, `reload` and `wait`."""

    binary = BRIDGE

    def __init__(self, folder):
        self.folder, self.config, self.log = folder, folder / "config.toml", folder / "bridge.log"
        self.port = free_ports(2, offset=4709)
        self.admin_port = self.port + 1

    def spawn(self):
        with self.log.open("a") as log:
            variables = {"TIGERCHAT_LISTEN_ADMIN": f"127.0.0.1:{self.admin_port}"}
            self.process = subprocess.Popen([self.binary, "run", "--config", self.config], stderr=log, env=variables)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def run(self, *arguments, code=0):
        return command(*arguments, "--config", self.config, code=code, binary=self.binary)

    def links(self):
        return {it["room"]: it for it in json.loads(self.run("status", "--json"))["links"]}

    def link(self, room, *flags):
        """The id of the Matrix room."""
        return re.search(r"\((!.*)\)", self.run("link", room, *flags))[1]


class Bridged(Fragile):
    """`homeserver` has not been started yet."""

    def __init__(self, folder, homeserver, names="a", size="dev"):
        Site.__init__(self, folder / "cluster", names=names, settings={"tls.plaintext": "always"}, size=size)
        self.homeserver, self.bridge = homeserver, Bridge(folder / "bridge")
        flags = [f"--edge=wss://127.0.0.1:{node.port}" for node in self.nodes.values()]
        flags += [f"--ca={self['a'].ca}", f"--listen=127.0.0.1:{self.bridge.port}"]
        table = command(
            "init", self.bridge.folder, f"--homeserver={homeserver.url}", f"--server-name={homeserver.name}", *flags
        )
        self.edit_all(lambda text: text + table)
        homeserver.settings["app_service_config_files"] = [str(self.bridge.folder / "registration.yaml")]
        self.token, self.bot = self["a"].mint("backend", "--server"), f"@tc-bridge:{homeserver.name}"

    def begin(self):
        self.enter_context(self.homeserver.spawn())
        self.start()
        self.homeserver.wait()
        self.bridge.spawn()
        self.enter_context(self.bridge)
        self.bridge.wait()
        self.backend = Chat(self["a"].socket_url(), self.token)
        return self

    def ok(self, method, user=None, /, **parameters):
        """A command of the backend, which acts as `user` if there is one."""

        def answer():
            self.backend.last_id += 1
            self.backend.socket.send(json.dumps({"id": self.backend.last_id, "as": user, method: parameters}))
            while (frame := self.backend.receive()).get("id") != self.backend.last_id:
                pass
            return not frame.get("error", {}).get("temporary") and frame

        reply = wait_until(f"{method} is answered", answer)
        assert method in reply, reply
        return reply[method]

    def entries(self, room, **options):
        entries, position = [], 1
        while True:
            page = self.ok("history", room=room, limit=200, **{"from": position}, **options)
            entries += page["messages"]
            if not page["newer"]:
                return entries
            position = int(page.get("to") or entries[-1]["seq"]) + 1

    def find(self, room, text):
        """The first entry with this text in its body, once there is one."""

        def found():
            return next(
                (it for it in self.entries(room) if text in json.dumps(it.get("body"), ensure_ascii=False)), None
            )

        return wait_until(f"TigerChat has {text}", found)

    def roles(self, room):
        return {it["user"]: it["role"] for it in self.ok("members", room=room)["members"]}
