"""A user who is added to a private room and removed from it, again and again."""

import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from rehearsal.record import Membership
from rehearsal.users.activities import Activities
from rehearsal.users.errors import SdkError
from rehearsal.users.user import position_of

# The average length of a visit, and of an absence.
VISIT_SECONDS = 20


@dataclass
class Visitor:
    activities: Activities
    tenant: str
    room: str
    user: str
    # Records what the user can read, unless their device reads by itself.
    read: Callable[[], None] = lambda: None

    def start(self) -> None:
        self.activities.repeat(f"the visits of {self.user}", VISIT_SECONDS, self.visit)

    def visit(self, random: Random) -> None:
        self.read()
        self.set_membership(is_member=True)
        for _ in range(2):
            self.activities.pause(random.uniform(0, VISIT_SECONDS))
            self.activities.attempt(self.user, self.read)
        self.set_membership(is_member=False)

    def set_membership(self, *, is_member: bool) -> None:
        began = time.time()
        method = "member_set" if is_member else "member_remove"
        subject: dict[str, Any] = {"room": self.room, "user": self.user}
        reply = self.activities.stage.ask(self.tenant, method, **subject, idempotency_key=uuid.uuid4().hex)
        if "error" in reply:
            raise SdkError(f"{method} {self.room}", reply["error"])

        change: dict[str, Any] = {"is_member": is_member, "began": began, **position_of(reply[method])}
        self.activities.record.add(Membership(tenant=self.tenant, **subject, **change))
