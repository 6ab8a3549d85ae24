//! The devices of an encrypted room as an application. See `docs/internals/testing/encrypted-runs.md`.

use std::collections::BTreeMap;

use tigerchat_e2ee_scenarios::{ModelCrypto, Scenario};

use crate::application::{Application, Network, Pace, Violation};
use crate::world::random::Random;

pub(super) fn new(mut random: Random, has_older_stores: bool) -> Box<dyn Application> {
    let mut scenario = Scenario::new(ModelCrypto::new(random.u64()), random.u64() >> 40);
    if has_older_stores {
        scenario.enable_older_stores();
    }
    Box::new(scenario)
}

impl Application for Scenario<ModelCrypto> {
    fn tick(&mut self, cluster: &mut dyn Network, now: u64) -> Result<bool, Violation> {
        self.tick(cluster, now)
    }

    fn progress(&self) -> u32 {
        self.progress()
    }

    fn on_restore(&mut self) {
        self.on_restore();
    }

    fn counts(&self) -> &BTreeMap<&'static str, u64> {
        self.counts()
    }

    fn deadline(&self) -> u64 {
        self.deadline()
    }

    fn set_pace(&mut self, pace: Pace) {
        self.set_pace(pace);
    }

    fn deliveries(&self) -> u64 {
        self.counts().get("texts read").copied().unwrap_or(0)
    }

    fn take_exceptions(&mut self) -> Vec<&'static str> {
        self.take_exceptions()
    }
}
