"""The operator's steps, and their seeded order."""

from random import Random

from rehearsal.steps import backup, disks, nodes, regions, rotations, services, splits, upgrade
from rehearsal.steps.schedule import operate
from rehearsal.steps.step import Step

__all__ = ["STEPS", "Step", "operate", "plan"]

STEPS = [
    Step("upgrade", upgrade.upgrade),
    Step("drain", nodes.drain),
    Step("lost-disk", disks.lose_disk),
    Step("full-disk", disks.fill_disk),
    Step("keys", rotations.rotate_keys),
    Step("certificates", rotations.renew_certificates),
    Step("split", splits.split),
    Step("backup", backup.back_up_and_restore),
    Step("switch", regions.switch),
    Step("lost-region", regions.lose_region),
    Step("older-index", services.restore_index),
    Step("older-bridge", services.restore_bridge),
    Step("older-homeserver", services.restore_homeserver),
]


def plan(seed: int, only: list[str] | None = None) -> list[Step]:
    """The steps that `only` names, or all: the upgrade first, and the others shuffled."""
    # Shuffling all steps lets a selection keep the order that it had in the full run.
    shuffled = Random(seed).sample(STEPS, len(STEPS))
    steps = [step for step in shuffled if only is None or step.name in only]
    return sorted(steps, key=lambda step: step.name != "upgrade")
