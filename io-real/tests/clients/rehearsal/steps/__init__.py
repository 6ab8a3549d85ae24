"""The operator's steps, and their seeded order."""

from random import Random

from rehearsal.steps.step import Step

STEPS: list[Step] = []


def plan(seed: int, only: list[str] | None = None) -> list[Step]:
    """The steps that `only` names, or all: the upgrade first, and the others shuffled."""
    steps = [step for step in STEPS if only is None or step.name in only]
    Random(seed).shuffle(steps)
    return sorted(steps, key=lambda step: step.name != "upgrade")
