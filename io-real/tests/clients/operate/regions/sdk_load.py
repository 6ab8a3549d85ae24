"""A client of each SDK, through its conformance driver. Each publishes to a room of its own, and follows it."""

import json
import os
import subprocess
import threading

from checks import copy_of
from cluster import ROOT
from driver import Driver

from servers import wait_until


def build_drivers(folder):
    """It may need the network."""
    subprocess.run(
        "npm ci --ignore-scripts --silent && npm run --silent build", shell=True, cwd=ROOT / "sdk/js", check=True
    )
    subprocess.run(["go", "build", "-o", folder / "driver", "./internal/driver"], cwd=ROOT / "sdk/go", check=True)
    if not (rust := os.environ.get("TIGERCHAT_RUST_DRIVER")):
        subprocess.run(
            ["cargo", "build", "--locked", "--profile", "test", "--workspace", "--example", "conformance"],
            cwd=ROOT,
            check=True,
        )
        rust = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/conformance"
    return [["node", ROOT / "sdk/js/test/conformance-driver.js"], [folder / "driver"], [rust]]


class SdkClient(threading.Thread):
    def __init__(self, site, command, room):
        super().__init__(daemon=True)
        self.site, self.room, self.sent, self.stopping = site, room, {}, threading.Event()
        site.call("a", "room_open", room=room)
        self.driver, token = site.enter_context(Driver(command, room)), site["a"].mint(room)
        site.callback(self.stopping.set)
        self.driver.tokens = lambda: token
        # It stays with the first region, so that it has entries to lose.
        self.driver.send("connect", edges=[site[name].socket_url() for name in "abc"], verify=True)
        self.driver.subscribe(room)
        self.start()

    def run(self):
        while not self.stopping.wait(0.03):
            if len(self.sent) - len(self.driver.outcomes) < 8:
                self.sent |= self.driver.publish(self.room, [len(self.sent)])

    def advances(self):
        count = len(self.sent)
        wait_until(f"{self.room} is served", lambda: len(self.driver.outcomes) > count + 3)

    def finish(self, lost):
        """Only what `rejoin` has reported is missing, and the subscriber has retracted it."""
        self.advances()
        self.stopping.set()
        self.join()
        acknowledged = {(int(self.driver.result(number)["seq"]), body) for number, body in self.sent.items()}
        history = self.site.history(self.room)
        reported = {(it["seq"], json.loads(it["body"])) for it in lost if it["room"] == self.room}
        assert set(history) < acknowledged and acknowledged - set(history) <= reported
        self.driver.wait_for_entry(self.room, len(history))
        assert [(int(it["seq"]), it["body"]) for it in copy_of(self.driver, self.room)] == history
