"""The users of the peer cluster, for whom its backend acts."""

from rehearsal.record import Attempt, Room
from rehearsal.users.activities import Activities
from rehearsal.users.special.author import CHAT_SECONDS, Author, text_of

NAMES = ("pat", "pia")


class PeerUser(Author):
    """Its receipts name positions in the peer's copy of a room, so they stay out of the record."""

    sdk = "peer"

    def __init__(self, activities: Activities, tenant: str, name: str) -> None:
        super().__init__(activities, tenant, name)
        self.backend = activities.stage.peer_backend
        self.seqs: dict[str, str] = {}

    def call(self, method: str, **parameters: object) -> dict:
        return self.backend.call(self.tenant, method, self.name, **parameters)

    def join(self, room: str) -> None:
        """The room's home adds the user, because a peer of shard release 3 cannot."""

        def has_arrived() -> bool:
            page = self.backend.ask(self.tenant, "members", room=room).get("members", {})
            return any(member["user"] == self.name for member in page.get("members", []))

        self.activities.stage.call(self.tenant, "member_set", room=room, user=self.name)
        self.activities.wait(f"{self} in the peer's copy of {room}", has_arrived)
        self.rooms.append(room)

    def send_text(self, attempt: Attempt) -> dict:
        fields = {"room": attempt.room, "body": {"text": text_of(attempt)}, "idempotency_key": f"{attempt.time}"}
        if attempt.edits:
            self.call("edit", seq=self.seqs[attempt.edits], **fields)
        else:
            self.seqs[attempt.marker] = self.call("publish", **fields)["seq"]
        return {}

    def send_erasure(self, message: Attempt) -> dict:
        self.call("erase", room=message.room, seq=self.seqs[message.marker], idempotency_key=f"erase {message.time}")
        return {}


def join_global_rooms(activities: Activities) -> None:
    for room in activities.record.all(Room, kind="global"):
        for name in NAMES:
            user = PeerUser(activities, room.tenant, name)
            user.join(room.room)
            activities.repeat(str(user), CHAT_SECONDS, user.chat)
