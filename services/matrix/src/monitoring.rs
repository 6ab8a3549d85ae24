//! The bridge's readiness and metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tigerchat_matrix_core::{Direction, LinkStatus, Owed};
use tigerchat_service::admin::Monitored;

use crate::service::Service;

/// A metric's name, help and value.
type Metric = (&'static str, &'static str, fn(&LinkStatus) -> u64);

const OF_LINKS: [Metric; 4] = [
    ("link_blocked", "Whether the link is blocked", |it| it.error.is_some().into()),
    ("link_lag_seconds", "For how long the link has had work left", |it| it.lag_ms / 1000),
    ("link_entries_behind", "Entries that wait for Matrix", |it| it.entries_behind),
    ("link_events_behind", "Events that wait for TigerChat", |it| it.events_behind),
];

fn counter(value: u64) -> Counter {
    let counter = Counter::default();
    counter.inc_by(value);
    counter
}

fn gauge(value: u64) -> Gauge {
    let gauge = Gauge::default();
    gauge.set(value as i64);
    gauge
}

fn by_kind(owed: &Owed) -> Family<[(&'static str, &'static str); 1], Gauge> {
    let family = Family::<_, Gauge>::default();
    for (kind, count) in [
        ("redactions", owed.redactions.values().sum()),
        ("users", owed.users),
        ("files", owed.files),
        ("gaps", owed.gaps.len() as u64),
    ] {
        family.get_or_create(&[("kind", kind)]).set(count as i64);
    }
    family
}

impl Monitored for Service<'_> {
    /// One blocked link does not make the bridge unready.
    fn problem(&self) -> Option<String> {
        self.problems().into_iter().reduce(|lines, line| lines + "\n" + &line)
    }

    fn metrics(&self) -> Registry {
        let tenant = [("tenant".into(), self.config.tenant.clone().into())];
        let mut registry = Registry::with_prefix_and_labels("tigerchat_matrix", tenant.into_iter());
        let (links, totals) = (self.links(), self.totals());
        registry.register(
            "up",
            "Whether the cluster and the homeserver both answer",
            gauge(self.problems().is_empty().into()),
        );
        registry.register("links", "Linked rooms", gauge(links.len() as u64));
        registry.register("owed", "Removals that are due in Matrix", by_kind(&self.owed()));
        for (name, help, value) in OF_LINKS {
            let family = Family::<_, Gauge>::default();
            for link in &links {
                family.get_or_create(&[("room", link.room.clone())]).set(value(link) as i64);
            }
            registry.register(name, help, family);
        }
        for (name, help, values) in [
            ("carried", "Messages, edits and reactions that have crossed", totals.carried),
            ("refusals", "Entries and events that the other side has refused", totals.refused),
        ] {
            let family = Family::<_, Counter>::default();
            for (direction, value) in Direction::BOTH.into_iter().zip(values) {
                family.get_or_create(&[("direction", direction.name())]).inc_by(value);
            }
            registry.register(name, help, family);
        }
        registry.register(
            "malformed",
            "Events and transactions that could not be read",
            counter(totals.malformed),
        );
        registry.register(
            "unauthorized",
            "Requests without the right hs_token",
            counter(self.unauthorized.get()),
        );
        registry.register(
            "gaps",
            "Times that entries had expired before they were sent",
            counter(totals.gaps),
        );
        registry
    }
}
