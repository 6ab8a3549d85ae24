"""The rules for the shipped alerts."""

from collections.abc import Iterator

from rehearsal.checks.findings import Finding, require
from rehearsal.observe.observed import Observed
from rehearsal.record import AlertSample, Outage, Record
from rehearsal.report.waits import waits_by_step, waits_in

PLACE = "Prometheus"
# The time that a scrape, an evaluation and a sample take together.
DELAY_SECONDS = 5
# A probe that waits for longer has met an outage, whether or not a step has recorded one.
WAIT_SECONDS_MAX = 20
# The only step in which a shard loses its quorum.
OUTAGE_STEP = "lost-region"
# The alerts that can explain why a user cannot send.
SENDING_ALERTS = [
    "TigerChatUnavailable",
    "TigerChatClusterSilent",
    "TigerChatShardSilent",
    "TigerChatNoQuorum",
    "TigerChatNoPrimary",
    "TigerChatNodeDown",
    "TigerChatClientsRefused",
    "TigerChatDiskFull",
    "TigerChatDataFileFull",
]


def outages_raise_alerts(record: Record, observed: Observed) -> Iterator[Finding]:
    yield from require(record.all(Outage), PLACE, "lasting outage")

    for outage in record.all(Outage):
        yield from missing_alerts(record, outage)


def long_waits_raise_alerts(record: Record, observed: Observed) -> Iterator[Finding]:
    for wait in waits_in(record):
        if wait.is_probe and wait.seconds > WAIT_SECONDS_MAX:
            name = f"the wait of a probe ({wait.sdk}) from {wait.began:.0f}"
            yield from missing_alerts(
                record, Outage(name=name, began=wait.began, time=wait.ended, alerts=SENDING_ALERTS)
            )


def only_a_lost_region_stops_users(record: Record, observed: Observed) -> Iterator[Finding]:
    """A node that is down raises an alert in any case, so the alerts alone would excuse a failed failover."""
    for step, waits in waits_by_step(record).items():
        longest = max((wait.seconds for wait in waits if wait.is_probe), default=0)
        name = step.name if step else "no step"
        if longest > WAIT_SECONDS_MAX and name != OUTAGE_STEP:
            yield Finding("probes", f"a probe has waited for {longest:.0f} s during {name}")


def missing_alerts(record: Record, outage: Outage) -> Iterator[Finding]:
    samples = [it for it in record.all(AlertSample) if outage.began <= it.time <= outage.time + DELAY_SECONDS]
    subject = f"{outage.name} ({outage.time - outage.began:.0f} s)"

    fired = {name for sample in samples for name in sample.firing}
    if fired.isdisjoint(outage.alerts):
        yield Finding(PLACE, f"{subject} raised none of {outage.alerts}; these fired: {sorted(fired)}")
        return

    named = {it for sample in samples for name in outage.alerts for it in sample.instances.get(name, [])}
    for instance in outage.instances:
        if instance not in named:
            yield Finding(PLACE, f"{subject} raised no alert for {instance}; the alerts named {sorted(named)}")


def no_alert_is_left(record: Record, observed: Observed) -> Iterator[Finding]:
    yield from require(observed.alerts is not None, PLACE, "answer at the end")

    for alert in observed.alerts or []:
        yield Finding(PLACE, f"an alert is still {alert}")


RULES = (outages_raise_alerts, long_waits_raise_alerts, only_a_lost_region_stops_users, no_alert_is_left)
