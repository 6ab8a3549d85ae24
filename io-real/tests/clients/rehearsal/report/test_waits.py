"""The measure of how long users could not send."""

import pytest

from rehearsal.record import Ack, Attempt, OperatorStep, Record, Room
from rehearsal.report.waits import waits_by_step, waits_in


@pytest.fixture
def record():
    record = Record()
    record.add(Room(time=0, tenant="acme", room="probe", kind="probe", members=["ada"]))
    return record


def send(record, began, acknowledged=None, room="probe", sdk="go", is_offline=False):
    text = {"tenant": "acme", "room": room, "marker": record.new_marker()}
    record.add(Attempt(time=began, user="ada", sdk=sdk, is_offline=is_offline, **text))
    if acknowledged:
        record.add(Ack(time=acknowledged, **text))


def seconds(waits):
    return [wait.seconds for wait in waits]


def test_failed_probes_wait_until_one_succeeds_in_their_room(record):
    send(record, 10)
    send(record, 11, 13, room="staff")
    send(record, 15)
    send(record, 20, 21)

    assert seconds(waits_in(record)) == [11, 2, 6, 1]


def test_a_probe_that_never_succeeds_waits_until_the_end(record):
    send(record, 10)
    record.add(OperatorStep(name="drain", began=5, time=70))

    assert seconds(waits_in(record)) == [60]


def test_offline_remote_and_blocked_users_do_not_count(record):
    send(record, 10, 50, room="staff", is_offline=True)
    send(record, 10, 50, room="linked", sdk="matrix")
    send(record, 10, room="direct")

    assert waits_in(record) == []


def test_a_wait_counts_in_full_for_the_step_that_it_overlaps_most(record):
    drain = record.add(OperatorStep(name="drain", began=10, time=20))
    split = record.add(OperatorStep(name="split", began=21, time=30))
    send(record, 1, 2)
    send(record, 9, 22)

    found = {step: seconds(waits) for step, waits in waits_by_step(record).items()}
    assert found == {drain: [13], split: [], None: [1]}
