"""The rules for the Matrix side of linked rooms. The rules for history cover the texts that come from Matrix."""

from collections import Counter
from collections.abc import Iterator

from rehearsal.checks.findings import Finding, compare, require
from rehearsal.expected import Expected, path_of
from rehearsal.expected_in_matrix import ExpectedInMatrix
from rehearsal.observe.observed import Observed
from rehearsal.record import Record, Shown

PLACE = "Matrix"
MEDIA = "the homeserver's files"


def acknowledged_texts_are_kept(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = ExpectedInMatrix(record)
    due = {marker: text for marker, text in expected.texts.items() if expected.is_due(text)}
    sdks = {text.attempt.sdk for text in due.values()}
    yield from require("matrix" in sdks, PLACE, "text from Matrix")
    yield from require(sdks - {"matrix"}, PLACE, "text from TigerChat")

    events = {event.marker: event for events in observed.matrix.values() for event in events}
    for marker, text in due.items():
        if marker not in events:
            yield Finding(PLACE, f"{text} is missing")
        elif events[marker].edits != text.attempt.edits:
            yield Finding(PLACE, f"{text} should edit {text.attempt.edits}: {events[marker]}")

    for marker, file in expected.files.items():
        if file.message in due and marker not in observed.matrix_files:
            yield Finding(MEDIA, f"the file of {due[file.message]} is missing")


def texts_have_crossed_once(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = ExpectedInMatrix(record)
    for events in observed.matrix.values():
        for marker, count in Counter(event.marker for event in events).items():
            # A lost entry stays in Matrix, and its sender may have retried it in the new region.
            if count > 1 + (marker in expected.lost_by_cluster):
                yield Finding(PLACE, f"{expected.text_of(marker)} is repeated")


def each_side_keeps_the_order_of_the_other(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = ExpectedInMatrix(record)
    from_matrix = {marker for marker, text in expected.texts.items() if text.attempt.sdk == "matrix"}

    for path, events in observed.matrix.items():
        in_history = [entry.marker for entry in observed.history[path]]
        in_matrix = [event.marker for event in events]
        common = (set(in_history) & set(in_matrix)) - expected.lost_by_cluster

        for source, markers in {"Matrix": common & from_matrix, "TigerChat": common - from_matrix}.items():
            orders = ([marker for marker in side if marker in markers] for side in (in_history, in_matrix))
            yield from compare(PLACE, f"the order of the texts from {source} in {path}", *orders)


def erased_text_is_removed(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = ExpectedInMatrix(record)
    removed = expected.removed()
    yield from require(removed, PLACE, "erased text")

    for events in observed.matrix.values():
        for event in events:
            if event.marker in removed:
                yield Finding(PLACE, f"the erased text {expected.text_of(event.marker)} is in {event.id}")

    for marker in sorted(removed & observed.matrix_files.keys()):
        yield Finding(MEDIA, f"the erased file of {expected.text_of(marker)} is in {observed.matrix_files[marker]}")


def rooms_have_only_their_texts(record: Record, observed: Observed) -> Iterator[Finding]:
    """What Matrix shows to each user is judged like any other read."""
    expected = Expected(record)
    yield from require(any(it.user.startswith("@") for it in record.all(Shown)), PLACE, "read by a Matrix user")

    for path, events in observed.matrix.items():
        for event in events:
            text = expected.text_of(event.marker)
            if not text or path_of(text.attempt) != path:
                yield Finding(PLACE, f"nobody has sent {event} to {path}")


DELIVERY = (acknowledged_texts_are_kept, texts_have_crossed_once, each_side_keeps_the_order_of_the_other)
ERASURE = (erased_text_is_removed,)
ACCESS = (rooms_have_only_their_texts,)
