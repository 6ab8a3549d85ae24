"""The errors that users get, and which of them an operator's step explains."""

import enum
import re
import time
from dataclasses import dataclass, field

from rehearsal.install import CHECKOUT
from rehearsal.record import Loss, OperatorStep, Problem, Record

REGISTRY = (CHECKOUT / "docs/reference/errors.md").read_text()
NAMES = {int(code): name for code, name in re.findall(r"^\| (\d+) \| `(\w+)` \|", REGISTRY, re.MULTILINE)}
TEMPORARY = set(re.findall(r"^\| \d+ \| `(\w+)` \| yes \|", REGISTRY, re.MULTILINE))
# Errors for a membership, a message or an upload that a promotion has lost.
AFTER_LOSS = {"not_member", "position_ahead", "position_retracted", "attachment_unknown"}
# The longest pause of an SDK between two attempts to connect.
BACKOFF_SECONDS = 10


class Excuse(enum.Enum):
    NONE = enum.auto()
    ANY_STEP = enum.auto()
    STEP_WITH_LOSS = enum.auto()


class SdkError(Exception):
    """The failure of a driver's command. The code 0 means that the error is not the server's."""

    def __init__(self, command: str, line: dict) -> None:
        self.code = int(line.get("code") or 0)
        self.name: str = line.get("name") or NAMES.get(self.code, "client_error")
        super().__init__(f"{command}: {self.name}: {line.get('message', '')}")

    @property
    def is_temporary(self) -> bool:
        return self.code == 0 or self.name in TEMPORARY

    @property
    def excuse(self) -> Excuse:
        if self.is_temporary:
            return Excuse.ANY_STEP
        return Excuse.STEP_WITH_LOSS if self.name in AFTER_LOSS else Excuse.NONE


@dataclass(frozen=True)
class Surprise:
    """An outcome that a healthy cluster would not give. It is judged at the end, when all steps are recorded."""

    source: str
    error: str
    excuse: Excuse
    began: float
    ended: float = field(default_factory=time.time)

    def is_excused(self, record: Record) -> bool:
        steps = record.all(OperatorStep)
        steps = [step for step in steps if step.began <= self.ended and self.began <= step.time + BACKOFF_SECONDS]

        if self.excuse is Excuse.STEP_WITH_LOSS:
            return any(step.began <= loss.time <= step.time for step in steps for loss in record.all(Loss))
        return self.excuse is Excuse.ANY_STEP and bool(steps)

    def as_problem(self) -> Problem:
        return Problem(time=self.ended, source=self.source, error=self.error)
