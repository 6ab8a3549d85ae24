"""The other sides of linked and global rooms."""

import time
import uuid
from collections.abc import Callable

from homeservers import User
from rehearsal.observe.observed import MatrixEvent
from rehearsal.record import Link, Room, marker_in
from rehearsal.stage import Stage
from rehearsal.stage.backend import Backend

CROSSING_SECONDS = 120
POLL_SECONDS = 0.5
RECENT = 100


def wait(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + CROSSING_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"not yet: {what}"
        time.sleep(POLL_SECONDS)


def reader_of(stage: Stage, link: Link) -> User:
    return User(stage.homeserver.url, None, link.reader_token)


def flush_link(stage: Stage, link: Link) -> None:
    """Sends a last message each way. Each direction keeps its order, so all earlier messages have then crossed."""
    reader = reader_of(stage, link)

    def has_entry(text: str) -> bool:
        return text in str(stage.call(link.tenant, "history", room=link.room, limit=RECENT))

    def has_event(text: str) -> bool:
        return text in str(reader.ok("GET", ["rooms", link.matrix_room, "messages"], dir="b", limit=RECENT))

    inbound = uuid.uuid4().hex
    reader.say(link.matrix_room, inbound)
    wait(f"a last message from Matrix is in {link.room}", lambda: has_entry(inbound))

    outbound = uuid.uuid4().hex
    stage.call(link.tenant, "publish", room=link.room, body={"text": outbound})
    wait(f"a last message of {link.room} is in Matrix", lambda: has_event(outbound))


def flush_global_room(stage: Stage, room: Room) -> None:
    def lags(backend: Backend) -> bool:
        info = backend.call(room.tenant, "room_info", room=room.room, consistency="linearizable")
        return any(peer["lag"] for peer in info["peers"])

    wait(f"the relays have carried {room.room}", lambda: not lags(stage.backend) and not lags(stage.peer_backend))


def read_matrix(stage: Stage, link: Link) -> list[MatrixEvent]:
    """The events that have a text."""
    events = reader_of(stage, link).events(link.matrix_room)
    markers = {event["event_id"]: marker_in(event["content"]) for event in events}

    texts = []
    for event in events:
        if marker := markers[event["event_id"]]:
            relation = event["content"].get("m.relates_to", {})
            edits = markers.get(relation["event_id"]) if relation.get("rel_type") == "m.replace" else None
            texts.append(MatrixEvent(event["event_id"], marker, edits))
    return texts
