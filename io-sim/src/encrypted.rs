//! The devices of an encrypted room as an application. See `docs/internals/testing/encrypted-runs.md`.

use std::collections::BTreeMap;

use tigerchat_e2ee_scenarios::{ModelCrypto, Scenario};

use crate::application::{Application, Network, Violation};

pub(crate) fn devices(keys: u64, seed: u64) -> Box<dyn Application> {
    Box::new(Scenario::new(ModelCrypto::new(keys), seed >> 40))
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
}
