"""The outcome of one claim about a run."""

import re
import textwrap
from dataclasses import dataclass

EXAMPLES = 5
# The frames of a traceback, which would leave no space for its error.
STACK = re.compile(r"Traceback \(most recent call last\):\n(  .*\n)*")


def brief(error: str) -> str:
    return textwrap.shorten(STACK.sub("", error), 400)


@dataclass(frozen=True)
class Verdict:
    claim: str
    violations: list[str]

    @property
    def holds(self) -> bool:
        return not self.violations

    @property
    def outcome(self) -> str:
        return "passed" if self.holds else "FAILED"

    @property
    def examples(self) -> list[str]:
        lines = [brief(violation) for violation in self.violations[:EXAMPLES]]
        omitted = len(self.violations) - len(lines)
        return [*lines, f"and {omitted} more"] if omitted else lines
