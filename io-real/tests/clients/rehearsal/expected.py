"""What the record alone says about each text: whether it must exist, may exist, or must be gone."""

from collections import defaultdict
from dataclasses import dataclass

from rehearsal.record import (
    Ack,
    Attempt,
    Deletion,
    Erasure,
    ErasureAttempt,
    Failed,
    File,
    HomeserverLoss,
    Loss,
    LostEntry,
    Record,
    Room,
    RoomFact,
    Streamed,
    StreamRestart,
)

# Kinds of entries.
MESSAGE = 1
ERASURE = 2
EDIT = 3
# No type of webhook event has this kind (docs/clients/webhooks.md).
HANDSHAKE = 7
# The values of `Attempt.sdk` for which another system has given the acknowledgement.
REMOTE = ("matrix", "peer")
# At `Loss.cut`, the step waits for the standby to copy the commits that the nodes report. A report can be a little old.
CUT_MARGIN_SECONDS = 5


def path_of(fact: RoomFact) -> str:
    """Identifies a room among those of all tenants."""
    return f"{fact.tenant}/{fact.room}"


@dataclass
class Text:
    """A message or an edit."""

    attempt: Attempt
    ack: Ack | None = None
    is_refused: bool = False
    is_encrypted: bool = False
    # The operator was shown the acknowledged entry as lost. A peer may have brought it back, at another position.
    is_lost: bool = False
    # "A write that was in flight when a shard lost its quorum can appear twice" (docs/clients/global-rooms.md).
    may_repeat: bool = False
    may_be_erased: bool = False
    # The time of the first acknowledged erasure or deletion that covers the text.
    erased_at: float | None = None

    @property
    def must_be_gone(self) -> bool:
        return self.erased_at is not None

    @property
    def must_exist(self) -> bool:
        return self.ack is not None and not self.is_lost and not self.may_be_erased

    @property
    def seq(self) -> int | None:
        """The position that the text must have, if the record knows it."""
        return self.ack.seq if self.ack and not self.is_lost else None

    def is_exposed_to(self, loss: Loss) -> bool:
        """Whether the old region may have had the text while the standby lacked it."""
        if self.attempt.time >= loss.promoted:
            return False
        # A text from another system can reach the cluster long after its acknowledgement.
        if not self.ack or self.attempt.sdk in REMOTE:
            return True
        return self.ack.time > loss.cut - CUT_MARGIN_SECONDS

    def __str__(self) -> str:
        return f"{self.attempt.marker} by {self.attempt.user} ({self.attempt.sdk}) in {path_of(self.attempt)}"


class Expected:
    def __init__(self, record: Record) -> None:
        self.rooms = {path_of(room): room for room in record.all(Room)}
        # By marker, in the order of the attempts.
        self.texts = {attempt.marker: Text(attempt) for attempt in record.all(Attempt)}
        self.files = {file.marker: file for file in record.all(File) if file.message in self.texts}
        self.losses = record.all(Loss)
        # The ids of the events that an older homeserver lacks, and the markers of their texts.
        self.lost_by_homeserver = {it for loss in record.all(HomeserverLoss) for it in loss.events + loss.markers}
        self.lost_entries: dict[str, list[LostEntry]] = defaultdict(list)

        for entry in record.all(LostEntry):
            self.lost_entries[path_of(entry)].append(entry)
        for ack in record.all(Ack):
            self.texts[ack.marker].ack = ack
        for failure in record.all(Failed, is_certain=True):
            self.texts[failure.marker].is_refused = True

        for text in self.texts.values():
            text.is_encrypted = self.rooms[path_of(text.attempt)].kind == "encrypted"
            self.apply_losses(text)
        self.apply_erasures(record)

    def apply_losses(self, text: Text) -> None:
        attempt = text.attempt
        is_listed = any(entry.marker == attempt.marker for entry in self.lost_entries[path_of(attempt)])

        # A peer's text is never lost, because the relay has to import it again.
        if attempt.sdk == "matrix":
            # "An edit or a reaction crosses only if its message has crossed" (docs/clients/matrix.md).
            lacks_message = attempt.edits is not None and self.texts[attempt.edits].is_lost
            text.is_lost = is_listed or lacks_message or attempt.marker in self.lost_by_homeserver
        elif attempt.sdk != "peer":
            text.is_lost = text.ack is not None and self.was_lost_at(text, text.ack.seq)
            text.may_repeat = is_listed and not text.is_lost and self.rooms[path_of(attempt)].kind == "global"

    def apply_erasures(self, record: Record) -> None:
        requested = {erasure.marker for erasure in record.all(ErasureAttempt)}
        # The homeserver may have lost a redaction before the bridge could read it.
        acknowledged = {it.marker: it.time for it in record.all(Erasure) if it.event not in self.lost_by_homeserver}
        deleted = {(it.tenant, it.user): it.time for it in record.all(Deletion, erases=True)}

        for text in self.texts.values():
            message = text.attempt.edits or text.attempt.marker
            deleted_at = deleted.get((text.attempt.tenant, text.attempt.user))
            text.may_be_erased = deleted_at is not None or message in requested or message in acknowledged

            # Each of two copies needs its own erasure.
            erased_at = None if self.texts[message].may_repeat else acknowledged.get(message)
            if not text.is_refused:
                text.erased_at = min((it for it in (deleted_at, erased_at) if it is not None), default=None)

    def lost_at(self, path: str, seq: int | None) -> list[LostEntry]:
        return [entry for entry in self.lost_entries[path] if entry.seq == seq]

    def was_lost_at(self, text: Text, seq: int | None) -> bool:
        """Whether the operator was shown this text, or an unreadable text that it can be, as lost at `seq`."""
        attempt = text.attempt
        if not any(text.is_exposed_to(loss) for loss in self.losses):
            return False

        entries = [entry for entry in self.lost_at(path_of(attempt), seq) if entry.kind in (MESSAGE, EDIT)]
        entries = [entry for entry in entries if entry.author == attempt.user or attempt.sdk in REMOTE]
        return any(entry.marker in (attempt.marker, None) for entry in entries)

    def text_of(self, marker: str | None) -> Text | None:
        """The text with this marker, or the message of the file with it."""
        return self.texts.get(self.files[marker].message if marker in self.files else marker)

    def gone(self) -> set[str]:
        """The markers of the texts and files that no store may have."""
        return {marker for marker in [*self.texts, *self.files] if self.text_of(marker).must_be_gone}

    def erased_encrypted_files(self) -> list[File]:
        markers = self.gone() & self.encrypted()
        return [file for file in self.files.values() if file.marker in markers]

    def encrypted(self) -> set[str]:
        """The markers of the texts and files that only devices may see."""
        return {marker for marker in [*self.texts, *self.files] if self.text_of(marker).is_encrypted}


def streamed_copies(record: Record) -> dict[str, list[list[Streamed]]]:
    """Each room's entries from the change stream: a list for each time that the stream was read from its start."""
    copies: dict[str, list[list[Streamed]]] = defaultdict(lambda: [[]])
    for fact in record.both(Streamed, StreamRestart):
        if isinstance(fact, Streamed):
            copies[path_of(fact)][-1].append(fact)
            continue

        for path, lists in copies.items():
            if path.startswith(f"{fact.tenant}/"):
                lists.append([])
    return copies
