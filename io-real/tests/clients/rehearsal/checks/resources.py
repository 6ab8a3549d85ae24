"""The rules for memory, descriptors and disk space.

A step restarts processes and adds files, so growth is judged in the *steady period*: from the end of the last step until
the users stop. What the steps themselves leave behind shows in a comparison of that period with the start of the run.
"""

import itertools
import statistics
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace

from rehearsal.checks.findings import Finding, require
from rehearsal.observe.observed import Observed
from rehearsal.record import Attempt, OperatorStep, Record, ResourceSample

MIB = 1 << 20
# The steady period is judged in this many parts. A leak grows from each to the next, unlike a single allocation.
PARTS = 3
PART_SAMPLES_MIN = 4
# A split adds a shard, and a switch makes replicas of mirrors.
OVERALL_FACTOR = 2
# A node's first switch raises its memory once. Further switches level off.
SWITCH_BYTES = 64 * MIB


@dataclass(frozen=True)
class Allowance:
    # Between two parts of the steady period.
    noise: int
    # In addition, because history grows and fills the caches.
    per_minute: int
    # Over the entire run, in addition to `OVERALL_FACTOR`.
    overall: int


ALLOWANCES = {
    "memory": Allowance(noise=4 * MIB, per_minute=3 * MIB, overall=64 * MIB),
    "descriptors": Allowance(noise=4, per_minute=0, overall=64),
    # Each data file grows in steps of 4 MiB.
    "disk": Allowance(noise=8 * MIB, per_minute=2 * MIB, overall=64 * MIB),
}


def resources_level_off(record: Record, observed: Observed) -> Iterator[Finding]:
    times = [attempt.time for attempt in record.all(Attempt)] or [0]
    steady_from = max([times[0], *(step.time for step in record.all(OperatorStep))])

    for resource, allowance in ALLOWANCES.items():
        if resource == "memory" and record.all(OperatorStep, name="switch"):
            allowance = replace(allowance, overall=allowance.overall + SWITCH_BYTES)

        series = defaultdict(list)
        for sample in record.all(ResourceSample, resource=resource):
            if times[0] <= sample.time <= times[-1]:
                series[sample.name].append(sample)

        yield from require(series, resource, "sample")
        for name, samples in series.items():
            if fault := fault_of(samples, steady_from, allowance):
                yield Finding(resource, f"{name}: {fault}")


def fault_of(samples: list[ResourceSample], steady_from: float, allowance: Allowance) -> str | None:
    steady = [sample for sample in samples if sample.time >= steady_from]
    length = len(steady) // PARTS
    if length < PART_SAMPLES_MIN:
        return f"nothing to judge: only {len(steady)} samples after the last step"
    if steady[0].pid != steady[-1].pid:
        return "nothing to judge: the process has restarted after the last step"

    levels = [floor_of(steady[part * length : (part + 1) * length]) for part in range(PARTS)]
    minutes = (steady[length].time - steady[0].time) / 60
    growth_max = allowance.noise + allowance.per_minute * minutes
    if all(later - earlier > growth_max for earlier, later in itertools.pairwise(levels)):
        return f"keeps growing: {levels} at intervals of {60 * minutes:.0f} s"

    first = statistics.median_low(sample.value for sample in samples[:length])
    run_minutes = (samples[-1].time - samples[0].time) / 60
    if levels[-1] > OVERALL_FACTOR * first + allowance.overall + allowance.per_minute * run_minutes:
        return f"has grown from {first} to {levels[-1]} during the run"
    return None


def floor_of(samples: list[ResourceSample]) -> int:
    """Buffers and connections come and go, but only a leak raises the lowest value."""
    return min(sample.value for sample in samples)


RULES = (resources_level_off,)
