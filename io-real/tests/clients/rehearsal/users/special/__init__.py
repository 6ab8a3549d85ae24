"""The users of encrypted rooms, of Matrix and of the peer cluster."""

from concurrent.futures import ThreadPoolExecutor

from rehearsal.record import Record
from rehearsal.stage import Stage
from rehearsal.users.activities import Activities
from rehearsal.users.special.encrypted import EncryptedRooms
from rehearsal.users.special.linked import LinkedRooms
from rehearsal.users.special.peer import join_global_rooms


class SpecialUsers:
    """They start after `Users`, whose linked and global rooms they join, and settle before them."""

    def __init__(self, stage: Stage, record: Record, seed: int) -> None:
        self.activities = Activities(stage, record, seed)
        self.encrypted = EncryptedRooms(self.activities)
        self.linked = LinkedRooms(self.activities)

    def start(self) -> None:
        with ThreadPoolExecutor() as pool:
            pool.submit(self.activities.attempt, "the linked rooms", self.linked.start)
            pool.submit(self.activities.attempt, "the global rooms", lambda: join_global_rooms(self.activities))
            pool.submit(self.activities.attempt, "the encrypted rooms", self.encrypted.start)

    def settle(self) -> None:
        """Ends the activities, and records what the devices show."""
        self.activities.stop()
        self.activities.attempt("the encrypted rooms", self.encrypted.settle)
        self.activities.record_surprises()

    def close(self) -> None:
        self.activities.closed.set()
        self.activities.stopping.set()
        self.encrypted.close()
