"""The rules for the shipped alerts."""

from collections.abc import Iterator

from rehearsal.checks.findings import Finding, require
from rehearsal.observe.observed import Observed
from rehearsal.record import AlertSample, Outage, Record

PLACE = "Prometheus"
# The time that a scrape, an evaluation and a sample take together.
DELAY_SECONDS = 5


def outages_raise_alerts(record: Record, observed: Observed) -> Iterator[Finding]:
    yield from require(record.all(Outage), PLACE, "lasting outage")

    for outage in record.all(Outage):
        samples = [it for it in record.all(AlertSample) if outage.began <= it.time <= outage.time + DELAY_SECONDS]
        fired = {name for sample in samples for name in sample.firing}
        if fired.isdisjoint(outage.alerts):
            subject = f"{outage.name} ({outage.time - outage.began:.0f} s)"
            yield Finding(PLACE, f"{subject} raised none of {outage.alerts}; these fired: {sorted(fired)}")


def no_alert_is_left(record: Record, observed: Observed) -> Iterator[Finding]:
    yield from require(observed.alerts is not None, PLACE, "answer at the end")

    for alert in observed.alerts or []:
        yield Finding(PLACE, f"an alert is still {alert}")


RULES = (outages_raise_alerts, no_alert_is_left)
