"""What the SDKs' timelines and inboxes show at the end of a rehearsal."""

from dataclasses import dataclass


@dataclass(frozen=True)
class ViewMessage:
    seq: int | None
    author: str
    # The marker of the latest edit, if there is one. None for an erased message.
    marker: str | None
    # `pending`, `sent` or `failed`.
    status: str


@dataclass(frozen=True)
class View:
    """A user's timeline of a room, which has been open since the application started, paged back to its start."""

    tenant: str
    user: str
    sdk: str
    room: str
    # `ready`, `loading` or `failed`.
    status: str
    messages: list[ViewMessage]
    # The room's `head` in the user's inbox, or None if the inbox lacks the room.
    inbox_head: int | None
