"""The rules that compare history with what the senders were told."""

from collections import Counter
from collections.abc import Iterator

from rehearsal.checks.findings import Finding, compare, require
from rehearsal.expected import EDIT, MESSAGE, REMOTE, Expected, Text, path_of
from rehearsal.observe.observed import Entry, Observed
from rehearsal.record import Ack, Attempt, Record

PLACE = "history"
SDKS = ("js", "go", "rust")
ROOM_KINDS = ("direct", "private", "large", "global", "linked")


def entry_at(observed: Observed, path: str, seq: int) -> Entry | None:
    entries = observed.history.get(path, [])
    return entries[seq - 1] if seq <= len(entries) else None


def can_be(entry: Entry | None, text: Text) -> bool:
    """Whether the entry has this text, or had it until its erasure."""
    if not entry or entry.kind not in (MESSAGE, EDIT):
        return False
    if entry.is_erased:
        return text.may_be_erased and (text.seq in (None, entry.seq) or text.may_repeat)
    return entry.marker == text.attempt.marker


def users_have_written(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    attempts = [text.attempt for text in expected.texts.values() if text.must_exist]
    kinds = {expected.rooms[path_of(attempt)].kind for attempt in attempts}

    for sdk in SDKS:
        yield from require(any(attempt.sdk == sdk for attempt in attempts), PLACE, f"text from the SDK {sdk}")
    for kind in ROOM_KINDS:
        yield from require(kind in kinds, PLACE, f"text in a {kind} room")
    yield from require(any(attempt.edits for attempt in attempts), PLACE, "edit")


def acknowledged_texts_are_kept(record: Record, observed: Observed) -> Iterator[Finding]:
    served = observed.served()
    for marker, text in Expected(record).texts.items():
        if text.is_encrypted:
            continue

        if text.must_exist and marker not in served:
            yield Finding(PLACE, f"{text} is missing")
        elif text.seq and not can_be(entry := entry_at(observed, path_of(text.attempt), text.seq), text):
            yield Finding(PLACE, f"{text} was acknowledged at {text.seq}, where history has {entry}")


def entries_were_sent_once(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    for path, entries in observed.history.items():
        yield from compare(PLACE, f"the positions of {path}", range(1, len(entries) + 1), [it.seq for it in entries])

        counts: Counter[str] = Counter()
        for entry in (entry for entry in entries if entry.marker):
            counts[entry.marker] += 1
            text = expected.texts.get(entry.marker)
            if not text or path_of(text.attempt) != path:
                yield Finding(PLACE, f"nobody has sent {entry} to {path}")
            elif counts[entry.marker] > (2 if text.may_repeat else 1):
                yield Finding(PLACE, f"{text} is repeated at {entry.seq}")
            elif fault := fault_of(entry, text, observed):
                yield Finding(PLACE, f"{text} {fault}: {entry}")


def fault_of(entry: Entry, text: Text, observed: Observed) -> str | None:
    attempt = text.attempt
    if text.is_refused and not text.may_repeat:
        return "was refused, but is stored"
    if entry.author != attempt.user:
        return "has another author"

    edited = entry_at(observed, path_of(attempt), entry.parent).marker if entry.kind == EDIT else None
    return f"should edit {attempt.edits}, but edits {edited}" if edited != attempt.edits else None


def lasting_positions(expected: Expected, observed: Observed) -> dict[str, int]:
    """The `seq` of each acknowledged text that no loss has moved."""
    found = {entry.marker: entry.seq for entries in observed.history.values() for entry in entries}
    positions = {}
    for marker, text in expected.texts.items():
        is_comparable = text.ack and not (text.is_lost or text.may_repeat or text.is_encrypted)
        if is_comparable and (seq := text.seq or found.get(marker)):
            positions[marker] = seq
    return positions


def texts_keep_their_order(record: Record, observed: Observed) -> Iterator[Finding]:
    """A message follows its author's earlier messages, and all that the cluster had acknowledged when it was sent."""
    expected = Expected(record)
    positions = lasting_positions(expected, observed)
    acknowledged: Counter[str] = Counter()
    sent: Counter[str] = Counter()

    for fact in record.both(Attempt, Ack):
        if fact.marker not in positions:
            continue
        text = expected.texts[fact.marker]
        seq = positions[fact.marker]
        path = path_of(fact)

        if isinstance(fact, Ack):
            if text.attempt.sdk not in REMOTE:
                acknowledged[path] = max(acknowledged[path], seq)
            continue

        earlier = acknowledged[path]
        # A message may overtake an edit (docs/clients/edits.md).
        if not fact.edits:
            sender = f"{fact.user} on {fact.sdk} in {path}"
            earlier = max(earlier, sent[sender])
            sent[sender] = seq
        if seq <= earlier:
            yield Finding(PLACE, f"{text} is reordered: it is at {seq}, and was sent after the text at {earlier}")


RULES = (users_have_written, acknowledged_texts_are_kept, entries_were_sent_once, texts_keep_their_order)
