"""The rules that look for erased text."""

import typing
from collections.abc import Iterator

from rehearsal.checks.findings import Finding, require
from rehearsal.expected import Expected
from rehearsal.observe.observed import Observed, StoreKind
from rehearsal.record import Record

# A scan of a running store can miss a text that moves meanwhile.
FOUND_SHARE_MIN = 0.9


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


def erased_text_is_not_stored(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    gone = expected.gone()
    for store in observed.stores:
        for marker in sorted(gone & store.markers.keys()):
            yield Finding(store.name, f"the erased {describe(marker, expected)} is in {store.markers[marker]}")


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


RULES = (erased_text_is_not_served, erased_text_is_not_stored, scans_find_live_text)
