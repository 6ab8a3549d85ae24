"""Faults that are planted in the running deployment, to show that each check can fail.

Each fault returns the failures that it must cause. The `message` of such a failure is a part of the real message.
"""

import contextlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from typing import Any, Self

import yaml

from rehearsal import planted_special
from rehearsal.checks import Failure
from rehearsal.observe.crossings import flush_global_room
from rehearsal.observe.stored import object_paths
from rehearsal.record import Ack, Attempt, Erasure, File, Outage, Record, Room, marker_in
from rehearsal.stage import Stage
from servers import wait_until
from stores import describe, put

TENANT = "default"
ROOM = "planted"
AUTHOR = "planter"
IN_ROOM: dict[str, Any] = {"tenant": TENANT, "room": ROOM}

NODE_DOWN = "TigerChatNodeDown"
# Twice the time after which that alert fires on the stage.
OUTAGE_SECONDS = 24
LEAKING_PROGRAM = """
import sys, time
kept = []
while True:
    kept += [open(sys.argv[1], "ab", buffering=0), b"x" * 800_000]
    kept[-2].write(kept[-1])
    time.sleep(1)
"""


class Planted(contextlib.ExitStack):
    """Enter it before the users start, and call `plant` when they have settled."""

    def __init__(self, names: Iterable[str], stage: Stage, record: Record) -> None:
        super().__init__()
        self.names = sorted(names, key=list(FAULTS).index)
        self.stage = stage
        self.record = record
        self.due: dict[str, list[Failure]] = {}

    def __enter__(self) -> Self:
        # A leak needs time to show.
        if "leak" in self.names:
            self.due["leak"] = leak(self)
        return self

    def plant_among_users(self) -> None:
        """Plants the faults that need the users to be active."""
        for name in self.names:
            if name in planted_special.FAULTS:
                self.due[name] = FAULTS[name](self)

    def plant(self) -> None:
        # The leak has been sampled for long enough.
        self.close()

        if self.names:
            self.stage.call(TENANT, "room_create", room=ROOM, members=[AUTHOR])
            self.record.add(Room(**IN_ROOM, kind="private", members=[AUTHOR]))

        for name in self.names:
            if name not in self.due and name not in planted_special.FAULTS:
                self.due[name] = FAULTS[name](self)

    def missed(self, failures: list[Failure]) -> list[str]:
        """The names of the faults that have not caused all of their failures."""

        def is_reported(due: Failure) -> bool:
            return any(it.check == due.check and it.place == due.place and due.message in it.message for it in failures)

        return [name for name in self.names if name not in self.due or not all(map(is_reported, self.due[name]))]

    def attempt(self) -> str:
        return self.record.add(Attempt(**IN_ROOM, marker=self.record.new_marker(), user=AUTHOR, sdk="http")).marker

    def send(self, marker: str, **fields: object) -> Ack:
        receipt = self.stage.call(TENANT, "publish", AUTHOR, room=ROOM, body={"text": marker}, **fields)
        return self.record.add(Ack(**IN_ROOM, marker=marker, seq=int(receipt["seq"])))

    def send_file(self) -> File:
        marker = self.record.new_marker()
        description = describe(marker.encode(), "text/plain")
        grant = self.stage.call(TENANT, "upload", AUTHOR, room=ROOM, **description)
        assert put(grant, marker.encode()) == 200

        message = self.send(self.attempt(), attachments=[grant["attachment"]]).marker
        identity = {"id": grant["attachment"], "sha256": description["sha256"]}
        return self.record.add(File(**IN_ROOM, **identity, marker=marker, message=message, user=AUTHOR))


def missing_message(planted: Planted) -> list[Failure]:
    """An acknowledged message is erased without the record's knowledge."""
    ack = planted.send(planted.attempt())
    planted.stage.call(TENANT, "erase", room=ROOM, seq=ack.seq)
    return [Failure("delivery", "history", ack.marker)]


def repeated_message(planted: Planted) -> list[Failure]:
    """A message is sent again with another idempotency key."""
    ack = planted.send(planted.attempt())
    planted.stage.call(TENANT, "publish", AUTHOR, room=ROOM, body={"text": ack.marker})
    return [Failure("delivery", "history", ack.marker)]


def reordered_messages(planted: Planted) -> list[Failure]:
    """A user's second message overtakes the first."""
    first = planted.attempt()
    second = planted.attempt()
    planted.send(second)
    planted.send(first)
    return [Failure("delivery", "history", second)]


def dropped_webhook(planted: Planted) -> list[Failure]:
    """The receiver accepts an event, and forgets it."""
    ack = planted.send(planted.attempt())
    later = planted.send(planted.attempt())
    accepted = planted.stage.receiver.accepted

    def requests_with(marker: str) -> list:
        return [it for it in list(accepted) if it[1]["data"]["room"] == ROOM and marker_in(it[1]) == marker]

    wait_until("the later event has arrived", lambda: requests_with(later.marker))
    for request in requests_with(ack.marker):
        accepted.remove(request)
    return [Failure("delivery", "webhooks", f"{ROOM}: expected {ack.seq},")]


def missing_file(planted: Planted) -> list[Failure]:
    """The object of a message's file is deleted from the store."""
    file = planted.send_file()
    (path,) = [path for path in object_paths(planted.stage.bucket) if path.endswith(file.id)]
    planted.stage.store.request("DELETE", path, "--fail")
    return [Failure("delivery", "files", file.id)]


def skipped_erasure(planted: Planted) -> list[Failure]:
    """A user is told that a message with a file is erased, but the cluster never gets the command."""
    file = planted.send_file()
    planted.record.add(Erasure(**IN_ROOM, marker=file.message))

    places = ["history", "the change stream", "search", "files", "the search index", "the bucket"]
    places += [f"node {name}" for name in planted.stage.site.nodes]
    return [Failure("erasure", place, file.message) for place in places]


def stray_member(planted: Planted) -> list[Failure]:
    """A user is added to a private room without the record's knowledge."""
    planted.send(planted.attempt())
    planted.stage.call(TENANT, "member_set", room=ROOM, user="ada")
    return [Failure("access", method, f"ada can read {TENANT}/{ROOM}") for method in ("history", "search")]


def logged_text(planted: Planted) -> list[Failure]:
    """A message's text appears in a node's log."""
    ack = planted.send(planted.attempt())
    with planted.stage.active_nodes[0].log.open("a") as log:
        print(ack.marker, file=log)
    return [Failure("access", "the logs", ack.marker)]


def silenced_alert(planted: Planted) -> list[Failure]:
    """A relay hangs while Prometheus lacks the rule that would report it."""
    stage = planted.stage
    path = stage.folder / "prometheus/alerts.yml"
    complete = path.read_text()
    rules = yaml.safe_load(complete)
    for group in rules["groups"]:
        group["rules"] = [rule for rule in group["rules"] if rule["alert"] != NODE_DOWN]

    def load_rules(text: str) -> None:
        path.write_text(text)
        stage.prometheus.process.send_signal(signal.SIGHUP)

    load_rules(yaml.dump(rules))
    wait_until("the rule is gone", lambda: NODE_DOWN not in str(stage.prometheus.api("rules")))

    began = time.time()
    stage.relays["us"].process.send_signal(signal.SIGSTOP)
    time.sleep(OUTAGE_SECONDS)
    stage.relays["us"].process.send_signal(signal.SIGCONT)
    outage = planted.record.add(Outage(name="the planted outage", began=began, alerts=[NODE_DOWN]))

    load_rules(complete)
    return [Failure("alerts", "Prometheus", outage.name)]


def stopped_service(planted: Planted) -> list[Failure]:
    """One of the two relays stays down."""
    for room in planted.record.all(Room, kind="global"):
        flush_global_room(planted.stage, room)
    planted.stage.relays["us"].kill()
    return [Failure("alerts", "Prometheus", "relay-us")]


def leak(planted: Planted) -> list[Failure]:
    """A further process of the stage keeps memory and descriptors, and fills the bridge's data folder."""
    stage = planted.stage
    file = stage.data_folders()["bridge"] / "leak"
    process = subprocess.Popen([sys.executable, "-c", LEAKING_PROGRAM, file])
    planted.callback(file.unlink, missing_ok=True)
    planted.callback(process.wait)
    planted.callback(process.kill)

    processes = stage.processes
    stage.processes = lambda: processes() | {"leak": process.pid}  # type: ignore[method-assign]

    names = {"memory": "leak", "descriptors": "leak", "disk": "bridge"}
    return [Failure("resources", resource, f"{name}: keeps growing") for resource, name in names.items()]


# In the order in which they are planted.
FAULTS: dict[str, Callable[[Planted], list[Failure]]] = {
    "leak": leak,
    "missing-message": missing_message,
    "repeated-message": repeated_message,
    "reordered-messages": reordered_messages,
    "dropped-webhook": dropped_webhook,
    "missing-file": missing_file,
    "skipped-erasure": skipped_erasure,
    "stray-member": stray_member,
    "logged-text": logged_text,
    **planted_special.FAULTS,
    "silenced-alert": silenced_alert,
    "stopped-service": stopped_service,
}
