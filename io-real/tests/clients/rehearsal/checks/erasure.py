"""The rules that look for erased text."""

import typing
from collections.abc import Iterator

from rehearsal.checks.findings import Finding, require
from rehearsal.expected import REMOTE, Expected
from rehearsal.observe.observed import Observed, StoreKind
from rehearsal.record import Record, Shown

# A scan of a running store can miss a text that moves meanwhile.
FOUND_SHARE_MIN = 0.9
# For so long after its erasure, a text may still arrive. It can wait for 80 s in the socket of a sleeping device.
GRACE_SECONDS = 120
# An erasure in Matrix or at the peer first has to cross, behind any backlog of the bridge or the relay.
REMOTE_GRACE_SECONDS = 300


def erased_text_is_not_served(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    gone = expected.gone() - expected.encrypted()
    yield from require(gone & expected.texts.keys(), "history", "erased text")
    yield from require(gone & expected.files.keys(), "files", "erased file")

    places = {
        "history": observed.served(),
        "views": {message.marker for view in observed.views for message in view.messages},
        "the change stream": {entry.marker for entries in observed.changes.values() for entry in entries},
        "search": {hit.marker for hits in observed.search.values() for hit in hits},
        "files": {marker for marker, file in expected.files.items() if observed.downloads.get(marker) == file.sha256},
    }
    for place, markers in places.items():
        for marker in sorted(gone & markers):
            yield Finding(place, f"the erased {describe(marker, expected)} is served")


def erased_text_is_not_shown_later(record: Record, observed: Observed) -> Iterator[Finding]:
    """A Matrix user's read has no `seq`. It is served by the homeserver, which the rules for Matrix judge."""
    expected = Expected(record)
    for shown in record.all(Shown):
        if shown.seq is not None and is_overdue(shown.marker, shown.time, expected):
            yield Finding("subscriptions", f"{shown.user} got {describe_late(shown.marker, shown.time, expected)}")


def erased_text_is_not_posted_later(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    for deliveries in observed.webhooks.values():
        for delivery in deliveries:
            marker = delivery.entry.marker
            if is_overdue(marker, delivery.time, expected):
                yield Finding("webhooks", f"the receiver got {describe_late(marker, delivery.time, expected)}")


def is_overdue(marker: str | None, time: float, expected: Expected) -> bool:
    """Whether the text or file was erased so long before `time` that it may no longer arrive."""
    text = expected.text_of(marker)
    if not text or text.erased_at is None:
        return False

    grace = REMOTE_GRACE_SECONDS if text.attempt.sdk in REMOTE else GRACE_SECONDS
    due = text.erased_at + grace
    for loss in expected.losses:
        # The promotion may have lost the erasure, which the rejoin then repeats (docs/operating/lost-changes.md).
        if loss.cut < due:
            due = max(due, loss.time + grace)
    return time > due


def describe_late(marker: str, time: float, expected: Expected) -> str:
    seconds = time - expected.text_of(marker).erased_at
    return f"the erased {describe(marker, expected)} {seconds:.0f} s after its erasure"


def erased_text_is_not_stored(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    gone = expected.gone()
    for store in observed.stores:
        for marker in sorted(gone & store.markers.keys()):
            yield Finding(store.name, f"the erased {describe(marker, expected)} is in {store.markers[marker]}")


def erased_encrypted_files_are_removed(record: Record, observed: Observed) -> Iterator[Finding]:
    """No scan can read the marker of an encrypted file, so its object is recognized by its name."""
    expected = Expected(record)
    names = set(observed.objects)
    yield from require(
        any(file.id in names for file in expected.files.values()), "the bucket", "object of a known file"
    )

    for file in expected.erased_encrypted_files():
        if file.id in names:
            yield Finding("the bucket", f"the erased {describe(file.marker, expected)} is the object {file.id}")


def describe(marker: str, expected: Expected) -> str:
    return f"{'file of' if marker in expected.files else 'text'} {expected.text_of(marker)}"


def scans_find_live_text(record: Record, observed: Observed) -> Iterator[Finding]:
    """A scan proves the absence of erased text only if it finds the text that is not erased."""
    expected = Expected(record)
    served = observed.served()
    global_rooms = [entries for path, entries in observed.history.items() if expected.rooms[path].kind == "global"]
    live_by_kind = {
        "node": served,
        "peer": {entry.marker for entries in global_rooms for entry in entries if entry.marker},
        "index": {message.marker for path in observed.history for message in observed.searchable(path)},
        "bucket": {marker for marker, file in expected.files.items() if file.message in served},
    }

    for kind in typing.get_args(StoreKind):
        yield from require(any(store.kind == kind for store in observed.stores), "stores", f"scan of the {kind}")

    for store in observed.stores:
        live = live_by_kind.get(store.kind, set())
        found = live & store.markers.keys()
        if len(found) < FOUND_SHARE_MIN * len(live):
            yield Finding(store.name, f"the scan has found only {len(found)} of {len(live)} texts that are not erased")
        if store.undecrypted_sectors:
            yield Finding(store.name, f"the scan could not decrypt {store.undecrypted_sectors} sectors")


RULES = (
    erased_text_is_not_served,
    erased_text_is_not_shown_later,
    erased_text_is_not_posted_later,
    erased_text_is_not_stored,
    erased_encrypted_files_are_removed,
    scans_find_live_text,
)
