//! The relay's readiness and metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tigerchat_relay_core::Stats;
use tigerchat_service::admin::Monitored;

use crate::direction::Direction;

struct Sample {
    labels: [(&'static str, String); 3],
    is_up: bool,
    stats: Stats,
}

/// A metric's name, help and value.
type Metric = (&'static str, &'static str, fn(&Sample) -> u64);

const GAUGES: [Metric; 5] = [
    ("up", "Whether both regions are connected and the rooms are listed", |it| it.is_up.into()),
    ("rooms", "Rooms that the relay follows", |it| it.stats.rooms),
    ("rooms_behind", "Rooms with entries left to carry or confirm", |it| it.stats.behind),
    ("rooms_blocked", "Rooms that a region keeps refusing", |it| it.stats.blocked),
    ("lag_seconds", "The longest time for which a room has been behind", |it| it.stats.lag.as_secs()),
];
const COUNTERS: [Metric; 3] = [
    ("entries", "Entries that were new to the destination", |it| it.stats.imported),
    ("refusals", "Commands that a region refused", |it| it.stats.refusals),
    ("gaps", "Times that entries had expired which the destination lacked", |it| it.stats.gaps),
];

#[derive(Debug)]
pub(crate) struct Monitor<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) directions: &'a [Direction],
}

impl Monitor<'_> {
    fn sample(&self, direction: &Direction) -> Sample {
        let [source, destination] = direction.names().map(String::from);
        let labels = [("tenant", self.tenant.into()), ("source", source), ("destination", destination)];
        Sample { labels, is_up: direction.problem().is_none(), stats: direction.stats() }
    }
}

impl Monitored for Monitor<'_> {
    fn problem(&self) -> Option<String> {
        let line = |it: &Direction| Some(format!("{}: {}", it.names().join(" to "), it.problem()?));
        self.directions.iter().filter_map(line).reduce(|lines, line| lines + "\n" + &line)
    }

    fn metrics(&self) -> Registry {
        let samples: Vec<_> = self.directions.iter().map(|direction| self.sample(direction)).collect();
        let mut registry = Registry::with_prefix("tigerchat_relay");
        for (name, help, value) in GAUGES {
            let family = Family::<_, Gauge>::default();
            for sample in &samples {
                family.get_or_create(&sample.labels).set(value(sample) as i64);
            }
            registry.register(name, help, family);
        }
        for (name, help, value) in COUNTERS {
            let family = Family::<_, Counter>::default();
            for sample in &samples {
                family.get_or_create(&sample.labels).inc_by(value(sample));
            }
            registry.register(name, help, family);
        }
        registry
    }
}
