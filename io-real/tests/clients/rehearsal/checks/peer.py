"""The rules for the peer cluster's copies of global rooms."""

from collections.abc import Iterator

from rehearsal.checks.findings import Finding, compare, require
from rehearsal.expected import Expected, path_of
from rehearsal.observe.observed import Entry, Observed
from rehearsal.record import Record

PLACE = "the peer"


def served_by_peer(observed: Observed) -> set[str]:
    return {entry.marker for entries in observed.peer.values() for entry in entries if entry.marker}


def merged(entries: list[Entry]) -> list[str]:
    """What all copies have in common, in the merged order."""
    origins = {entry.seq: entry.origin for entry in entries}
    return sorted(f"{it.origin}: {it.kind} by {it.author} to {origins.get(it.parent)}: {it.marker}" for it in entries)


def copies_are_equal(record: Record, observed: Observed) -> Iterator[Finding]:
    for path, entries in observed.peer.items():
        yield from compare(PLACE, path, merged(observed.history[path]), merged(entries))


def acknowledged_texts_are_kept(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    due = [it for it in expected.texts.values() if it.must_exist]
    due = [it for it in due if expected.rooms[path_of(it.attempt)].kind == "global"]
    yield from require(any(text.attempt.sdk == "peer" for text in due), PLACE, "text of its users")

    served = served_by_peer(observed)
    for text in due:
        if text.attempt.marker not in served:
            yield Finding(PLACE, f"{text} is missing")


def erased_text_is_not_served(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    for marker in sorted(expected.gone() & served_by_peer(observed)):
        yield Finding(PLACE, f"the erased text {expected.text_of(marker)} is served")


DELIVERY = (copies_are_equal, acknowledged_texts_are_kept)
ERASURE = (erased_text_is_not_served,)
