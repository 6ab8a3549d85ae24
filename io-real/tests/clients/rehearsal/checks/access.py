"""The rules that compare what was read with the readers' rights."""

import math
from collections import defaultdict
from collections.abc import Iterator

from rehearsal.checks.findings import Finding, require
from rehearsal.expected import Expected, Text, path_of
from rehearsal.observe.observed import Observed
from rehearsal.record import (
    Attempt,
    Block,
    Deletion,
    Failed,
    ForbiddenRead,
    Loss,
    Membership,
    OperatorStep,
    Record,
    Room,
    Shown,
)

# The kinds of rooms whose texts may be in a store. The other stores serve all rooms.
ROOM_KINDS_BY_STORE = {"peer": ("global",), "bridge": (), "logs": ()}
# The time in which a working bridge must kick a removed Matrix user, and the steps during which it cannot work.
KICK_SECONDS = 10
STEPS_WITHOUT_BRIDGE = ("upgrade", "lost-region", "older-bridge", "older-homeserver")
# Only the revocation of its tokens keeps a deleted user from an open room, and an edge that lags learns of it later.
REVOCATION_SECONDS = 30

Change = Membership | Deletion


class Rights:
    def __init__(self, record: Record) -> None:
        self.losses = record.all(Loss)
        self.bridge_stops = [step for step in record.all(OperatorStep) if step.name in STEPS_WITHOUT_BRIDGE]
        self.changes: dict[str, list[Change]] = defaultdict(list)
        for change in record.both(Membership, Deletion):
            self.changes[change.user].append(change)

    def last_change(self, room: Room, user: str, time: float) -> Change | None:
        """The latest change of the user's right to the room that had begun by `time`."""
        changes = [it for it in self.changes[user] if it.tenant == room.tenant and it.began <= time]
        deletions = [it for it in changes if isinstance(it, Deletion)]
        memberships = [it for it in changes if isinstance(it, Membership) and it.room == room.room]

        # A deletion changes nothing for a user who has no right to the room.
        membership = memberships[-1] if memberships and not room.is_open else None
        return deletions[0] if deletions and grants(room, user, membership) else membership

    def loss_of(self, change: Change | None) -> Loss | None:
        """The loss that may have suspended the change until its rejoin (docs/operating/lost-changes.md)."""
        return next((it for it in self.losses if change and it.cut < change.time and change.began < it.promoted), None)

    def allow(self, room: Room, shown: Shown, text: Text | None) -> bool:
        change = self.last_change(room, shown.user, shown.time)
        if grants(room, shown.user, change):
            return True
        if not change:
            return False

        # An entry from before the removal may arrive after it.
        if loss := self.loss_of(change):
            return not text or text.attempt.time < max(loss.time, change.time)
        if isinstance(change, Membership) and change.seq and shown.seq:
            return shown.seq <= change.seq
        if isinstance(change, Deletion) and room.is_open:
            return not text or text.attempt.time < change.time + REVOCATION_SECONDS
        return not text or text.attempt.time < change.time

    def precedes_kick(self, room: Room, shown: Shown, text: Text | None) -> bool:
        """Until the kick, a removed user "can still read what other Matrix users write" (docs/clients/matrix.md)."""
        removal = self.last_change(room, shown.user, shown.time)
        if not (removal and text and text.attempt.sdk == "matrix" and shown.user.startswith("@")):
            return False

        due = removal.time + KICK_SECONDS
        for step in self.bridge_stops:
            if step.began < due:
                due = max(due, step.time + KICK_SECONDS)
        return text.attempt.time < due


def reads_before_kicks(record: Record) -> int:
    """The number of reads that only `precedes_kick` allows."""
    expected = Expected(record)
    rights = Rights(record)

    def is_excused(shown: Shown) -> bool:
        room = expected.rooms[path_of(shown)]
        text = expected.text_of(shown.marker)
        return not rights.allow(room, shown, text) and rights.precedes_kick(room, shown, text)

    return sum(map(is_excused, record.all(Shown)))


def grants(room: Room, user: str, last_change: Change | None) -> bool:
    if last_change:
        return isinstance(last_change, Membership) and last_change.is_member
    return room.is_open or user in room.members


def users_received_only_their_rooms(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    rights = Rights(record)
    yield from require(record.all(Membership, is_member=False), "subscriptions", "removal of a member")

    for shown in record.all(Shown):
        path = path_of(shown)
        room = expected.rooms[path]
        text = expected.text_of(shown.marker)
        if text and path_of(text.attempt) != path:
            yield Finding("subscriptions", f"{shown.user} got {text} as an entry of {path}")
        elif not rights.allow(room, shown, text) and not rights.precedes_kick(room, shown, text):
            entry = shown.seq or shown.marker
            yield Finding("subscriptions", f"{shown.user} got entry {entry} of {path} without the right to it")


def a_deletion_was_put_to_the_test(record: Record, observed: Observed) -> Iterator[Finding]:
    """Without such a text, `users_received_only_their_rooms` cannot fail for a deleted user."""
    rooms = Expected(record).rooms
    rights = Rights(record)
    last_sent = {path_of(attempt): attempt.time for attempt in record.all(Attempt)}

    def is_followed_by_text(shown: Shown) -> bool:
        room = rooms[path_of(shown)]
        change = rights.last_change(room, shown.user, last_sent.get(path_of(shown), 0))
        return not room.is_open and isinstance(change, Deletion) and change.time < last_sent[path_of(shown)]

    is_tested = any(map(is_followed_by_text, record.all(Shown)))
    yield from require(is_tested, "subscriptions", "text in a private room after the deletion of a subscriber")


def forbidden_reads_were_refused(record: Record, observed: Observed) -> Iterator[Finding]:
    rooms = Expected(record).rooms
    rights = Rights(record)
    yield from require(record.all(ForbiddenRead), "reads", "attempt to read without the right")

    for read in record.all(ForbiddenRead, error=None):
        loss = rights.loss_of(rights.last_change(rooms[path_of(read)], read.user, read.began))
        if not (loss and loss.promoted < read.time and read.began < loss.time):
            yield Finding("reads", f"{read.user} has read {path_of(read)} with {read.method}")


def only_members_can_read_at_the_end(record: Record, observed: Observed) -> Iterator[Finding]:
    rooms = Expected(record).rooms
    rights = Rights(record)

    for method in ("history", "search"):
        outcomes = {read.has_succeeded for read in observed.reads if read.method == method}
        yield from require(True in outcomes, method, "read that has succeeded")
        yield from require(False in outcomes, method, "read that was refused")

    for read in observed.reads:
        room = rooms[read.path]
        if read.has_succeeded and not grants(room, read.user, rights.last_change(room, read.user, math.inf)):
            yield Finding(read.method, f"{read.user} can read {read.path}, and is not a member")


def searches_find_only_readable_rooms(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    rights = Rights(record)
    yield from require(observed.hits, "search", "hit of a search in all rooms")

    for hit in observed.hits:
        text = expected.text_of(hit.marker)
        # The record lacks the room that fills a disk, whose messages have no markers.
        room = expected.rooms.get(hit.path)
        if text and path_of(text.attempt) != hit.path:
            yield Finding("search", f"{hit.user} has found {text} as a message of {hit.path}")
        elif room and not room.is_open and not grants(room, hit.user, rights.last_change(room, hit.user, math.inf)):
            yield Finding("search", f"{hit.user} has found a message of {hit.path}, and is not a member")


def stores_have_only_their_rooms(record: Record, observed: Observed) -> Iterator[Finding]:
    expected = Expected(record)
    for store in observed.stores:
        kinds = ROOM_KINDS_BY_STORE.get(store.kind)
        for marker, file in store.markers.items():
            if text := expected.text_of(marker):
                kind = expected.rooms[path_of(text.attempt)].kind
                if text.is_encrypted or (kinds is not None and kind not in kinds):
                    yield Finding(store.name, f"{text} can be read in {file}")


def a_block_was_put_to_the_test(record: Record, observed: Observed) -> Iterator[Finding]:
    """The users report each write that gets past a block, which shows nothing in a run without one."""
    blocked_rooms = {path_of(block) for block in record.all(Block, is_blocked=True)}
    is_tested = any(path_of(refusal) in blocked_rooms for refusal in record.all(Failed, error="blocked"))
    yield from require(is_tested, "blocks", "write that a block has refused")


RULES = (
    users_received_only_their_rooms,
    a_deletion_was_put_to_the_test,
    a_block_was_put_to_the_test,
    forbidden_reads_were_refused,
    only_members_can_read_at_the_end,
    searches_find_only_readable_rooms,
    stores_have_only_their_rooms,
)
