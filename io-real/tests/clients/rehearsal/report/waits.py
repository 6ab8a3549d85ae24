"""The times for which users waited to send, and the steps during which they waited."""

from dataclasses import dataclass

from rehearsal.expected import REMOTE
from rehearsal.record import Ack, Attempt, Fact, OperatorStep, Record, Room


@dataclass(frozen=True)
class Wait:
    began: float
    ended: float
    sdk: str
    is_probe: bool

    @property
    def seconds(self) -> float:
        return self.ended - self.began

    def overlap(self, step: OperatorStep) -> float:
        return min(self.ended, step.time) - max(self.began, step.began)


def waits_in(record: Record) -> list[Wait]:
    """The time from each attempt of an online user to its acknowledgement.

    Nothing forbids a probe, so a failed probe waits for the next acknowledgement in its room. Without any, it waits
    until the end of the record. Other texts count only if they were acknowledged.
    """
    attempts = [it for it in record.all(Attempt, is_offline=False) if it.sdk not in REMOTE]
    probes = {(room.tenant, room.room) for room in record.all(Room, kind="probe")}
    acknowledged = {ack.marker: ack.time for ack in reversed(record.all(Ack))}
    end = max((fact.time for fact in record.all(Fact)), default=0)

    waits = []
    next_ack = dict.fromkeys(probes, end)
    for attempt in reversed(attempts):
        room = (attempt.tenant, attempt.room)
        if attempt.marker in acknowledged:
            next_ack[room] = acknowledged[attempt.marker]
        elif room not in probes:
            continue
        waits.append(Wait(attempt.time, next_ack[room], attempt.sdk, is_probe=room in probes))
    return waits[::-1]


def waits_by_step(record: Record) -> dict[OperatorStep | None, list[Wait]]:
    """Assigns each wait in full to the step that it overlaps most, or to None if it overlaps no step."""
    steps = record.all(OperatorStep)
    assigned: dict[OperatorStep | None, list[Wait]] = {step: [] for step in [*steps, None]}
    for wait in waits_in(record):
        overlapped = [step for step in steps if wait.overlap(step) > 0]
        assigned[max(overlapped, key=wait.overlap, default=None)].append(wait)
    return assigned
