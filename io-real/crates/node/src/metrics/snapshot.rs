//! Metrics at one moment, and their encoding in the Prometheus text format.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tigerchat_core::metrics::{BOUNDS_MICROS, Histogram};
use tigerchat_core::types::ShardId;

pub(super) type Label<'a> = (&'static str, &'a dyn Display);

#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    families: LiteMap<&'static str, Family>,
    /// The names of the nodes that this one has a link with.
    pub linked: Vec<String>,
    /// The data file of each replica.
    pub files: Vec<(ShardId, PathBuf)>,
    /// The snapshots of other loops, until [`Self::merge_loops`].
    pub loops: Vec<Arc<Snapshot>>,
}

#[derive(Clone, Debug)]
struct Family {
    help: &'static str,
    /// Never empty, and all of one variant.
    samples: Vec<(Vec<(&'static str, String)>, Value)>,
}

#[derive(Clone, Debug)]
pub enum Value {
    Integer(u64),
    Seconds(f64),
    Histogram(Box<Histogram>),
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Integer(value)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Integer(value.into())
    }
}

impl From<Duration> for Value {
    fn from(value: Duration) -> Self {
        Self::Seconds(value.as_secs_f64())
    }
}

impl From<&Histogram> for Value {
    fn from(value: &Histogram) -> Self {
        Self::Histogram(Box::new(*value))
    }
}

impl Snapshot {
    /// Adds a sample. `name` lacks the prefix `tigerchat_`, and ends in `_total` for a counter.
    pub fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: &[Label<'_>],
        value: impl Into<Value>,
    ) {
        self.push(name, help, labels, value.into());
    }

    /// Not generic, which keeps the binary small.
    fn push(&mut self, name: &'static str, help: &'static str, labels: &[Label<'_>], value: Value) {
        let labels = labels.iter().map(|(key, value)| (*key, value.to_string())).collect();
        self.families
            .entry(name)
            .or_insert(Family { help, samples: Vec::new() })
            .samples
            .push((labels, value));
    }

    /// Adds the samples of the other loops.
    pub(crate) fn merge_loops(&mut self) {
        for other in std::mem::take(&mut self.loops) {
            self.files.extend_from_slice(&other.files);
            for (name, Family { help, samples }) in &other.families {
                let family = self.families.entry(name).or_insert(Family { help, samples: Vec::new() });
                family.samples.extend_from_slice(samples);
            }
        }
    }

    /// Adds the families of `other` that this one lacks.
    pub fn fill_from(&mut self, other: Self) {
        for (name, family) in other.families {
            self.families.entry(name).or_insert(family);
        }
    }
}

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, Family { help, samples }) in &self.families {
            let (name, kind) = match (name.strip_suffix("_total"), &samples[0].1) {
                (Some(name), _) => (name, MetricType::Counter),
                (None, Value::Histogram(_)) => (*name, MetricType::Histogram),
                (None, _) => (*name, MetricType::Gauge),
            };
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            // During a move, a node may have two replicas of one shard. A series must appear only once.
            let mut seen = BTreeSet::new();
            for (labels, value) in samples.iter().filter(|(labels, _)| seen.insert(labels)) {
                value.encode(&mut family.encode_family(labels)?, matches!(kind, MetricType::Counter))?;
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, encoder: &mut MetricEncoder<'_>, is_counter: bool) -> fmt::Result {
        match self {
            Self::Integer(value) if is_counter => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Self::Seconds(value) if is_counter => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Self::Integer(value) => encoder.encode_gauge(value),
            Self::Seconds(value) => encoder.encode_gauge(value),
            Self::Histogram(histogram) => {
                let bounds = BOUNDS_MICROS.iter().map(|micros| *micros as f64 / 1e6).chain([f64::INFINITY]);
                let buckets: Vec<(f64, u64)> = bounds.zip(histogram.counts).collect();
                let (sum, count) = (histogram.sum.as_secs_f64(), histogram.counts.iter().sum());
                encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
            }
        }
    }
}

pub fn encode(snapshot: Snapshot) -> String {
    let (mut registry, mut text) = (Registry::with_prefix("tigerchat"), String::new());
    registry.register_collector(Box::new(snapshot));
    prometheus_text::encode(&mut text, &registry).expect("a string takes any text");
    text
}
