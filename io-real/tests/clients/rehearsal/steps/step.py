"""One procedure of the operator."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from rehearsal.record import Record
from rehearsal.stage import Stage


@dataclass(frozen=True)
class Step:
    """A procedure of the manual. It works in either region, and leaves the stage healthy or raises."""

    name: str
    run: Callable[[Stage, Record, Random], None]
