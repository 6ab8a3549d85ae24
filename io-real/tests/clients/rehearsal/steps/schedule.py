"""The pace of the operator's work."""

import time
import traceback
from random import Random

from rehearsal.record import OperatorStep, Record
from rehearsal.stage import Stage
from rehearsal.steps.step import Step

# Even after an overrun, the users get this time to recover before the next step.
PAUSE_SECONDS_MIN = 3
# The users write for so long before the first step, so that an upgrade has data to keep.
LEAD_SECONDS = 15


def operate(stage: Stage, record: Record, steps: list[Step], seed: int, duration: float) -> None:
    """Gives each step an equal share of `duration`. The steps after one that overruns begin late, and all are run."""
    first = time.monotonic() + LEAD_SECONDS
    for index, step in enumerate(steps):
        due = first + (duration - LEAD_SECONDS) * index / len(steps)
        time.sleep(max(PAUSE_SECONDS_MIN, due - time.monotonic()))

        print(f"step {index + 1} of {len(steps)}: {step.name}", flush=True)
        done = record.add(attempt(stage, record, step, seed))
        outcome = f"failed\n{done.error}" if done.error else "done"
        print(f"{step.name}, after {done.time - done.began:.0f} s: {outcome}", flush=True)


def attempt(stage: Stage, record: Record, step: Step, seed: int) -> OperatorStep:
    began = time.time()
    try:
        step.run(stage, record, Random(f"{seed} {step.name}"))
    except Exception:
        return OperatorStep(name=step.name, began=began, error=traceback.format_exc())
    return OperatorStep(name=step.name, began=began)
