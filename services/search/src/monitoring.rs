//! The service's readiness and metrics.

use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;
use tigerchat_service::admin::Monitored;

use crate::tenant::Tenant;

const SECONDS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];

/// The searches of one tenant.
#[derive(Debug)]
pub(crate) struct Searches {
    durations: Histogram,
    failures: Counter,
    pub(crate) partial: Counter,
}

impl Default for Searches {
    fn default() -> Self {
        Self { durations: Histogram::new(SECONDS), failures: Counter::default(), partial: Counter::default() }
    }
}

impl Searches {
    pub(crate) fn count(&self, duration: Duration, has_failed: bool) {
        self.durations.observe(duration.as_secs_f64());
        self.failures.inc_by(has_failed.into());
    }
}

#[derive(Debug)]
pub(crate) struct Monitor<'a>(pub(crate) &'a [Tenant<'a>]);

impl Monitored for Monitor<'_> {
    fn problem(&self) -> Option<String> {
        let line = |it: &Tenant<'_>| Some(format!("{}: {}", it.name, it.problem()?));
        self.0.iter().filter_map(line).reduce(|lines, line| lines + "\n" + &line)
    }

    fn metrics(&self) -> Registry {
        let mut registry = Registry::with_prefix("tigerchat_search");
        let tenants = Vec::from_iter(self.0.iter().map(|it| ([("tenant", it.name.to_owned())], it)));
        for (name, help, value) in GAUGES {
            let samples =
                tenants.iter().map(|(labels, it)| (labels.clone(), ConstGauge::new(value(it) as i64)));
            registry.register(name, help, Samples(samples.collect()));
        }
        for (name, help, counter) in COUNTERS {
            let samples = tenants.iter().map(|(labels, it)| (labels.clone(), counter(it)));
            registry.register(name, help, Samples(samples.collect()));
        }
        let samples = tenants.iter().map(|(labels, it)| (labels.clone(), it.searches.durations.clone()));
        registry.register("duration_seconds", "The time that searches took", Samples(samples.collect()));
        registry
    }
}

/// A metric's name, help and value.
type Metric<T> = (&'static str, &'static str, fn(&Tenant<'_>) -> T);

const GAUGES: [Metric<u64>; 4] = [
    ("up", "Whether the index is built and the cluster answers", |it| it.problem().is_none().into()),
    ("lag_seconds", "For how long the index has been behind the cluster", |it| it.follower.lag().as_secs()),
    ("messages", "Messages in the index", |it| it.follower.snapshot().map_or(0, |it| it.messages())),
    ("messages_to_purge", "Removed or replaced texts whose terms are still in the files", |it| {
        it.follower.snapshot().map_or(0, |it| it.removed())
    }),
];
const COUNTERS: [Metric<Counter>; 3] = [
    ("failures", "Searches that the service could not answer", |it| it.searches.failures.clone()),
    ("partial_results", "Searches that were answered without a shard", |it| it.searches.partial.clone()),
    ("rebuilds", "Times that the index was started from nothing", |it| it.follower.rebuilds.clone()),
];

/// One metric of all tenants. A `Family` would own the values, and these belong to the tenants.
#[derive(Debug)]
struct Samples<M>(Vec<([(&'static str, String); 1], M)>);

impl<M: EncodeMetric + TypedMetric> EncodeMetric for Samples<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}
