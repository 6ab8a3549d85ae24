//! The features that only some runs use in their global rooms.
//!
//! Invariant: each has its own random stream, so a run without it is unchanged.

use std::fmt::Debug;

use serde_json::Value;

use super::Relays;
use super::clients::Call;
use crate::observe::global::{Audit, REGIONS};
use crate::world::random::{Ppm, Random};

/// The share of runs that have any one extension.
const SHARE: Ppm = 250_000;

pub(super) trait Extension: Debug {
    /// Takes part in a burst of calls.
    fn act(&mut self, relays: &mut Relays);

    /// Runs in every tick.
    fn run(&mut self, _: &mut Relays) {}

    /// Learns that the run's own cluster is about to lose its next writes.
    fn on_coming_loss(&mut self) {}

    /// Learns that a call without a room has succeeded in a region.
    fn on_success(&mut self, _region: usize, _: &Call) {}

    /// The further reads that it needs, once all copies have been read.
    fn probes(&self, _: &Relays, _: &[Audit]) -> Vec<Probe> {
        Vec::new()
    }

    /// Judges the regions at rest. After an error the audit begins again, so only an error that lasts fails the run.
    fn check(&mut self, relays: &mut Relays, audits: &[Audit], probes: &[Probe]) -> Result<(), String>;
}

/// A read by the operator.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    pub(super) region: usize,
    pub(super) acting_as: Option<&'static str>,
    pub(super) method: &'static str,
    pub(super) request: Value,
    /// The frame of its answer, or null.
    pub(super) answer: Value,
}

impl Probe {
    pub(super) fn new(region: usize, method: &'static str, request: Value) -> Self {
        Self { region, acting_as: None, method, request, answer: Value::Null }
    }

    pub(super) fn awaits(&self, region: usize, call: &Call) -> bool {
        self.answer.is_null()
            && self.region == region
            && self.method == call.method
            && self.request == call.request
    }

    pub(super) fn describe(&self) -> String {
        format!("{} {} in {} gets {}", self.method, self.request, REGIONS[self.region], self.answer)
    }
}

/// The random stream of an extension, if the run has that extension.
pub(super) fn sample(seed: u64, name: &str) -> Option<Random> {
    let mut random = Random::new(seed, name, 0);
    random.chance(SHARE).then_some(random)
}

impl Relays {
    pub(super) fn for_each_extension(&mut self, mut action: impl FnMut(&mut dyn Extension, &mut Self)) {
        let mut extensions = std::mem::take(&mut self.extensions);
        for extension in &mut extensions {
            action(extension.as_mut(), self);
        }
        self.extensions = extensions;
    }

    /// Whether a region has been restored, or any of its shards has forked.
    pub(super) fn has_lost_history(&self, region: usize) -> bool {
        match self.peers.get(&region) {
            Some(peer) => peer.is_restored(),
            None => self.own_copies.borrow().has_forked(),
        }
    }
}
