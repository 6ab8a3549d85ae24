"""The rules that compare history with what the users received during the run."""

from collections import defaultdict
from collections.abc import Iterator

from rehearsal.checks.findings import Finding, require
from rehearsal.checks.history import can_be, entry_at
from rehearsal.expected import Expected, path_of
from rehearsal.observe.observed import Observed
from rehearsal.record import Discontinuity, Record, Shown

PLACE = "subscriptions"


def is_in_history(shown: Shown, expected: Expected, observed: Observed) -> bool:
    entry = entry_at(observed, path_of(shown), shown.seq)
    if text := expected.text_of(shown.marker):
        return can_be(entry, text)
    return entry is not None and entry.marker == shown.marker


def was_lost(shown: Shown, expected: Expected) -> bool:
    if text := expected.text_of(shown.marker):
        return expected.was_lost_at(text, shown.seq)
    return any(entry.marker is None for entry in expected.lost_at(path_of(shown), shown.seq))


def received_entries_are_kept(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    for shown in record.all(Shown):
        path = path_of(shown)
        if shown.seq is None or expected.rooms[path].kind == "encrypted":
            continue

        if not is_in_history(shown, expected, observed) and not was_lost(shown, expected):
            entry = entry_at(observed, path, shown.seq)
            yield Finding(PLACE, f"{shown.user} got {shown.marker} at {shown.seq} of {path}, where history has {entry}")


def subscriptions_are_continuous(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    subscriptions = defaultdict(list)
    for fact in record.both(Shown, Discontinuity):
        if fact.subscription:
            subscriptions[f"{fact.subscription} of {fact.user} to {path_of(fact)}"].append(fact)

    yield from require(subscriptions, PLACE, "entry that a subscriber has received")
    for name, facts in subscriptions.items():
        yield from (Finding(PLACE, f"{name} {fault}") for fault in faults_of(facts, expected, observed))


def faults_of(facts: list[Shown | Discontinuity], expected: Expected, observed: Observed) -> Iterator[str]:
    next_seq = None
    # The lost entries that the subscriber still holds.
    stale: list[int] = []

    for fact in facts:
        if isinstance(fact, Discontinuity):
            if fact.reason != "retracted" or not expected.lost_entries[path_of(fact)]:
                yield f"has a discontinuity that no loss explains: {fact.reason}"
            elif next_seq and fact.first > next_seq:
                yield f"continues at {fact.first} in place of {next_seq}"
            next_seq = fact.first
            stale = [seq for seq in stale if seq < (fact.first or 0)]
            continue

        if next_seq not in (None, fact.seq):
            yield f"got entry {fact.seq} in place of {next_seq}"
        next_seq = fact.seq + 1

        if was_lost(fact, expected):
            if not is_in_history(fact, expected, observed):
                stale.append(fact.seq)
        elif stale:
            yield f"got entry {fact.seq} without a retraction of the lost entries {stale}"
            stale = []


RULES = (received_entries_are_kept, subscriptions_are_continuous)
