"""Clusters that share global rooms, and their relays."""

import contextlib
import os
import re
import subprocess
import tomllib

from accidents import Fragile
from servers import PATIENCE, ROOT, Node, get, wait_until

RELAY = os.environ.get("TIGERCHAT_RELAY", str(ROOT / "services/target/release/tigerchat-relay"))


def command(*arguments, code=0, binary=RELAY):
    """Standard output or, if a failure is expected, all output."""
    done = subprocess.run([binary, *map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr * (code != 0)


class Region(Fragile):
    """`inside` enters its network namespace."""

    def __init__(self, folder, name, peers, inside=contextlib.nullcontext, names="a", **options):
        super().__init__(folder, names=names, settings={"tls.plaintext": "always"}, **options)
        self.name, self.inside = name, inside
        table = f"\n[global_rooms]\nregion = {name!r}\npeers = {peers!r}\n"
        self.edit_all(lambda text: text if "global_rooms" in tomllib.loads(text) else text + table)
        self.token = self["a"].mint("backend", "--server")

    def spawn(self, name):
        with self.inside():
            super().spawn(name)

    def ok(self, method, node="a", **parameters):
        reply = self.call(node, method, self.token, **parameters)
        assert method in reply, reply
        return reply[method]

    def await_room(self, room):
        wait_until(f"{self.name} has {room}", lambda: "room_info" in self.call("a", "room_info", self.token, room=room))

    def lag(self, room, node="a"):
        return sum(peer["lag"] for peer in self.ok("room_info", node, room=room)["peers"])

    def merged(self, room, **options):
        entries, position = [], {}
        while page := self.ok("history", room=room, order="merged", limit=200, **options, **position)["messages"]:
            entries, position = page + entries, {"before": page[0]["seq"]}
        return entries


def init(folder, own, regions, *flags):
    """Sets a relay up as the manual does, with TLS. Returns its configuration file."""
    for region in regions:
        flags += (f"--ca={region.name}={region['a'].ca}",)
        flags += tuple(f"--url={region.name}=wss://{node.host}:{node.port}" for node in region.nodes.values())
    table = command("init", folder, "--region", own.name, *flags)
    for region in regions:
        region.edit_all(lambda text: text + table)
    return folder / "relay.toml"


class Relay(Node):
    """It has a node's `metric`, `reload` and `wait`."""

    def __init__(self, config, host="127.0.0.1", **variables):
        self.log = config.with_name(f"{len(list(config.parent.glob('*.log')))}.log")
        with self.log.open("w") as log:
            variables |= {"TIGERCHAT_LISTEN_ADMIN": f"{host}:0"}
            self.process = subprocess.Popen([RELAY, "run", "--config", config], stderr=log, env=variables)

    def __exit__(self, *error):
        super().__exit__(*error)
        if error[0]:
            print(self.log, self.log.read_text()[-3000:], sep="\n")

    def logs(self, pattern):
        return wait_until(f"the relay logs {pattern}", lambda: re.search(pattern, self.log.read_text()))

    def url(self, path):
        return "http://" + self.logs(r"admin\W+([\d.:]+)")[1] + path

    def admin(self, path):
        return get(self.url(path))
