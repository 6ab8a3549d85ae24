"""The comparison of the record with what was observed. Each check also fails if it had nothing to judge."""

import traceback
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from rehearsal.checks import access, alerts, copies, encrypted, erasure, history, matrix, peer, resources, subscriptions
from rehearsal.checks.findings import Finding
from rehearsal.observe.observed import Observed
from rehearsal.record import Record

Rule = Callable[[Record, Observed], Iterable[Finding]]


@dataclass(frozen=True)
class Check:
    claim: str
    rules: tuple[Rule, ...]


@dataclass(frozen=True)
class Failure:
    check: str
    place: str
    message: str

    def __str__(self) -> str:
        return f"{self.check}: {self.place}: {self.message}"


CHECKS = {
    "delivery": Check(
        "Nothing that was acknowledged is missing, repeated or reordered, beyond an accepted loss",
        (*history.RULES, *subscriptions.RULES, *copies.RULES, *encrypted.DELIVERY, *matrix.DELIVERY, *peer.DELIVERY),
    ),
    "erasure": Check(
        "No erased text is left in any live store",
        (*erasure.RULES, *encrypted.ERASURE, *matrix.ERASURE, *peer.ERASURE),
    ),
    "access": Check("Nobody has read what they may not", (*access.RULES, *encrypted.ACCESS, *matrix.ACCESS)),
    "alerts": Check("Each lasting outage raised an alert, and none fires at the end", alerts.RULES),
    "resources": Check("Memory, descriptors and disk space level off", resources.RULES),
}


def check(record: Record, observed: Observed) -> list[Failure]:
    failures = []
    for name, it in CHECKS.items():
        for rule in it.rules:
            try:
                failures += [Failure(name, finding.place, finding.message) for finding in rule(record, observed)]
            except Exception:
                # The other rules' results are still needed to explain the run.
                failures.append(Failure(name, rule.__name__, traceback.format_exc(limit=-3)))
    return failures
