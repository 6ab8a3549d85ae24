"""A `tigerchat dev` as a region of global rooms. No relay runs, so a test decides when entries arrive."""

import contextlib
import re
import subprocess

from cluster import BINARY, Access, wait_until


class Region(Access, contextlib.AbstractContextManager):
    def __init__(self, name, peer):
        flags = ["--ephemeral", "--port=0", "--line-port=0", f"--global-region={name}", f"--global-peer={peer}"]
        self.name, self.port = name, None
        self.process = subprocess.Popen([BINARY, "dev", "--log-level=error", *flags], stdout=subprocess.PIPE, text=True)

    def __exit__(self, *error):
        self.process.terminate()
        self.process.communicate()

    def wait(self):
        addresses = (re.search(r"http://[\w.]+:(\d+)", line) for line in self.process.stdout)
        self.port = int(next(filter(None, addresses))[1])
        # On a loaded machine, `dev` prints its address before the shard's last upgrade.
        wait_until("the shard is upgraded", lambda: "attention" in self.call("status")["features"])

    def rpc_port(self):
        return self.port

    def backend_token(self):
        return "demo-relay:backend"

    def carry(self, room, peer):
        """Gives the peer all entries that it lacks."""
        after = {}
        while batch := self.call("export", room=room, to=peer.name, **after).get("batch"):
            after = {"after": peer.call("import", room=room, batch=batch)["position"]}
        self.call("confirm", room=room, to=peer.name, position=after["after"])
