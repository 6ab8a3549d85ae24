"""What a rule of a check reports."""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class Finding:
    # The part of the deployment that is wrong, such as `history` or `node a`.
    place: str
    message: str


def require(evidence: object, place: str, what: str) -> Iterator[Finding]:
    """Keeps a rule from passing because it had nothing to judge."""
    if not evidence:
        yield Finding(place, f"nothing to judge: no {what}")


def compare(place: str, subject: str, expected: Sequence, found: Sequence) -> Iterator[Finding]:
    """Reports the first difference."""
    for wanted, item in itertools.zip_longest(expected, found, fillvalue="the end"):
        if wanted != item:
            yield Finding(place, f"{subject}: expected {wanted}, found {item} ({len(found)} of {len(expected)} items)")
            return
