"""The rules for devices, Matrix and the peer pass a faultless run, and report each fault that is planted in it."""

import re
from dataclasses import replace

import pytest

from rehearsal import record as facts
from rehearsal.checks import CHECKS, access
from rehearsal.checks.small_run import RULES, TENANT, SmallRun
from rehearsal.observe.observed import DeviceStore, MatrixEvent

SPECIAL_RULES = {rule for check in CHECKS.values() for rule in check.rules} - RULES
LINKED = f"{TENANT}/linked"
GLOBAL = f"{TENANT}/global"


class SpecialRun(SmallRun):
    def __init__(self) -> None:
        super().__init__()
        self.link_room()
        self.encrypt_room()
        self.send("remote", room="global", sdk="peer")
        self.peer = list(self.observed.history[GLOBAL])
        self.observed.peer[GLOBAL] = self.peer

    def link_room(self) -> None:
        self.add(facts.Link, room="linked", matrix_room="!id", reader_token="")
        self.events = self.observed.matrix.setdefault(LINKED, [])
        for marker, sdk in {"in-1": "matrix", "in-2": "matrix", "out-1": "js", "out-2": "js"}.items():
            self.send(marker, room="linked", sdk=sdk)
            self.events.append(MatrixEvent(f"${marker}", marker))

        self.add(facts.File, room="linked", marker="out-file", message="out-1", user="ada", id="1", sha256="digest")
        self.observed.matrix_files["out-file"] = "a file"
        self.add(facts.Erasure, room="linked", marker="js-linked")
        self.add(facts.Shown, room="linked", user="@mia", seq=None, marker="out-1")

    def encrypt_room(self) -> None:
        self.add(facts.Room, room="secret", kind="encrypted", members=["ada", "bob"])
        for marker, is_member in {"during": False, "after": True}.items():
            self.add(facts.Membership, room="secret", user="bob", is_member=is_member, began=self.now + 1)
            self.send(marker, room="secret")

        self.attempt("regretted", room="secret")
        self.add(facts.Erasure, room="secret", marker="regretted")
        self.view = self.add(facts.DeviceView, room="secret", device="ada-phone", texts=["during", "after"], files=[])
        self.device = ["after"]
        self.observed.devices.append(DeviceStore("bob-phone", "bob", self.device))

    def edit_secret(self) -> None:
        self.attempt("corrected", room="secret", edits="after")
        self.add(facts.Ack, room="secret", marker="corrected")


FAULTS = {
    "delivery: Matrix: out-2 .* is missing": lambda run: run.events.pop(),
    "delivery: Matrix: in-1 .* is repeated": lambda run: run.events.append(run.events[0]),
    "delivery: Matrix: .* should edit None": lambda run: run.events.append(replace(run.events.pop(), edits="in-1")),
    "delivery: Matrix: the order of the texts from Matrix": lambda run: run.events.reverse(),
    "delivery: Matrix: the order of the texts from TigerChat": lambda run: run.events.reverse(),
    "delivery: the homeserver's files": lambda run: run.observed.matrix_files.clear(),
    "erasure: Matrix: the erased text in-1": lambda run: run.add(facts.Erasure, marker="in-1"),
    "erasure: the homeserver's files": lambda run: run.add(facts.Erasure, marker="out-1"),
    "access: Matrix: nobody has sent": lambda run: run.events.append(MatrixEvent("$stray", "kept")),
    "delivery: the peer: remote .* is missing": lambda run: run.peer.pop(),
    f"delivery: the peer: {GLOBAL}: expected": lambda run: run.peer.append(run.peer[0]),
    "erasure: the peer": lambda run: run.add(facts.Erasure, marker="remote"),
    "delivery: devices: after .* is missing": lambda run: run.view.texts.pop(),
    "delivery: devices: corrected .* is missing": SpecialRun.edit_secret,
    "delivery: devices: the messages .* expected 1, found 2": lambda run: run.view.texts.reverse(),
    "delivery: devices: the messages .* expected the end": lambda run: run.view.texts.append("after"),
    "delivery: devices: the files": lambda run: run.view.files.append("kept-file"),
    "erasure: devices: the erased text regretted": lambda run: run.device.append("regretted"),
    "access: devices: bob-phone has decrypted during": lambda run: run.device.append("during"),
}


def test_a_faultless_run_passes():
    assert SpecialRun().failures(SPECIAL_RULES) == []


@pytest.mark.parametrize("pattern", FAULTS)
def test_a_fault_is_reported(pattern):
    run = SpecialRun()
    FAULTS[pattern](run)

    failures = run.failures(SPECIAL_RULES)
    assert any(re.match(pattern, failure) for failure in failures), failures


def test_an_older_homeserver_excuses_only_the_events_that_it_lacks():
    run = SpecialRun()
    del run.events[-2:]
    run.add(facts.HomeserverLoss, began=0, events=["$out-2"], markers=["out-2"])
    assert run.failures(SPECIAL_RULES) == [f"delivery: Matrix: out-1 by ada (js) in {LINKED} is missing"]


@pytest.mark.parametrize(
    ("reader", "sdk", "seconds", "step", "is_excused"),
    [
        ("@vic", "matrix", 0, "backup", True),
        ("@vic", "matrix", 30, "backup", False),
        ("@vic", "matrix", 30, "older-bridge", True),
        ("@vic", "matrix", 60, "older-bridge", False),
        ("@vic", "js", 0, "older-bridge", False),
        ("bob", "matrix", 0, "older-bridge", False),
    ],
)
def test_a_removed_matrix_user_may_read_only_matrix_texts_until_the_kick_is_due(reader, sdk, seconds, step, is_excused):
    run = SmallRun()
    run.add(facts.OperatorStep, name=step, began=run.now, time=run.now + 40)
    run.add(facts.Membership, room="linked", user=reader, is_member=False, began=run.now)

    run.now += seconds
    run.send("late", room="linked", sdk=sdk)
    run.add(facts.Shown, room="linked", user=reader, seq=None, marker="late")

    assert (run.failures([access.users_received_only_their_rooms]) == []) == is_excused
    assert access.reads_before_kicks(run.record) == is_excused
