"""The errors that users get, and which of them an operator's step explains."""

import enum
import re
import time
from dataclasses import dataclass, field

from rehearsal.install import CHECKOUT
from rehearsal.record import ExcusedError, Loss, OperatorStep, Problem, Record

REGISTRY = "".join(page.read_text() for page in CHECKOUT.glob("docs/reference/*errors.md"))
NAMES = {int(code): name for code, name in re.findall(r"^\| (\d+) \| `(\w+)` \|", REGISTRY, re.MULTILINE)}
TEMPORARY = set(re.findall(r"^\| \d+ \| `(\w+)` \| yes \|", REGISTRY, re.MULTILINE))
# Errors for a membership, a message or an upload that a promotion has lost.
AFTER_LOSS = {"not_member", "position_ahead", "position_retracted", "attachment_unknown"}
# The longest pause of an SDK between two attempts to connect.
BACKOFF_SECONDS = 10
# Nobody repeats the lost addition of a guest, who is then refused until the visit ends.
VISIT_SECONDS_MAX = 80


class Excuse(enum.Enum):
    NONE = enum.auto()
    ANY_STEP = enum.auto()
    LOSS = enum.auto()


class SdkError(Exception):
    """The failure of a driver's command. The code 0 means that the error is not the server's."""

    def __init__(self, command: str, line: dict) -> None:
        self.code = int(line.get("code") or 0)
        self.name: str = line.get("name") or NAMES.get(self.code, "client_error")
        super().__init__(f"{command}: {self.name}: {line.get('message', '')}")

    def is_block_in(self, room: str) -> bool:
        """Any write to a direct room can meet a block. `quarrel` tests when a block begins and ends."""
        return self.name == "blocked" and room.startswith("@")

    @property
    def is_temporary(self) -> bool:
        return self.code == 0 or self.name in TEMPORARY

    @property
    def excuse(self) -> Excuse:
        if self.is_temporary:
            return Excuse.ANY_STEP
        return Excuse.LOSS if self.name in AFTER_LOSS else Excuse.NONE


@dataclass(frozen=True)
class Surprise:
    """An outcome that a healthy cluster would not give. It is judged at the end, when all steps are recorded."""

    source: str
    error: str
    excuse: Excuse
    began: float
    ended: float = field(default_factory=time.time)

    def is_excused(self, record: Record) -> bool:
        if self.excuse is Excuse.LOSS:
            return any(self.overlaps(loss.cut, loss.time + VISIT_SECONDS_MAX) for loss in record.all(Loss))
        if self.excuse is Excuse.ANY_STEP:
            return any(self.overlaps(step.began, step.time + BACKOFF_SECONDS) for step in record.all(OperatorStep))
        return False

    def overlaps(self, start: float, end: float) -> bool:
        return start <= self.ended and self.began <= end

    def as_fact(self, record: Record) -> ExcusedError | Problem:
        kind = ExcusedError if self.is_excused(record) else Problem
        return kind(time=self.ended, source=self.source, error=self.error)
