"""The rules for the timelines and the stores of the devices in encrypted rooms."""

import math
from collections.abc import Iterator

from rehearsal.checks.access import Rights
from rehearsal.checks.findings import Finding, compare, require
from rehearsal.expected import MESSAGE, Expected, Text, path_of
from rehearsal.observe.observed import Observed
from rehearsal.record import DeviceView, Record, Shown

PLACE = "devices"


def message_of(text: Text) -> str:
    return text.attempt.edits or text.attempt.marker


def timelines_have_the_acknowledged_texts(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    due = [text for text in expected.texts.values() if text.is_encrypted and text.must_exist]
    yield from require(due and record.all(DeviceView), PLACE, "timeline with a text")

    for view in record.all(DeviceView):
        shown = {message_of(text): text for text in map(expected.texts.get, view.texts) if text}
        for text in (it for it in due if path_of(it.attempt) == path_of(view)):
            current = shown.get(message_of(text))
            # A later edit replaces the text.
            if not current or current.attempt.time < text.attempt.time:
                yield Finding(PLACE, f"{text} is missing on {view.device}")

        files = [file.marker for message in shown for file in expected.files.values() if file.message == message]
        yield from compare(PLACE, f"the files of {path_of(view)} on {view.device}", files, view.files)


def timelines_follow_history(record: Record, observed: Observed) -> Iterator[Finding]:
    """Each message of history is shown once, with a text whose message was acknowledged at that position."""
    expected = Expected(record)
    for view in record.all(DeviceView):
        path = path_of(view)
        seqs = [entry.seq for entry in observed.history[path] if entry.kind == MESSAGE and not entry.is_erased]

        positions = []
        for marker in view.texts:
            text = expected.texts.get(marker)
            ack = expected.texts[message_of(text)].ack if text and path_of(text.attempt) == path else None
            positions.append(ack.seq if ack else marker)
        yield from compare(PLACE, f"the messages of {path} on {view.device}", seqs, positions)


def erased_text_is_not_stored(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    # A device hides a lost text, and "erasures cannot reach a hidden text" (docs/clients/encryption/store.md).
    gone = {marker for marker in expected.gone() & expected.encrypted() if not expected.text_of(marker).is_lost}
    yield from require(gone, PLACE, "erased text")
    yield from require(any(store.markers for store in observed.devices), PLACE, "text in a store")

    for store in observed.devices:
        for marker in sorted(gone.intersection(store.markers)):
            yield Finding(PLACE, f"the erased text {expected.text_of(marker)} is on {store.device}")


def devices_have_only_what_was_meant_for_them(record: Record, observed: Observed) -> Iterator[Finding]:
    """Unlike in a plain room, a member may not read what was sent during their absence."""
    expected = Expected(record)
    rights = Rights(record)

    for store in observed.devices:
        for text in filter(None, map(expected.text_of, store.markers)):
            room = expected.rooms[path_of(text.attempt)]
            sent = text.ack.time if text.ack else math.inf
            shown = Shown(time=sent, tenant=room.tenant, room=room.room, user=store.user, seq=None, marker=None)
            if not rights.allow(room, shown, text):
                yield Finding(PLACE, f"{store.device} has decrypted {text}")


DELIVERY = (timelines_have_the_acknowledged_texts, timelines_follow_history)
ERASURE = (erased_text_is_not_stored,)
ACCESS = (devices_have_only_what_was_meant_for_them,)
