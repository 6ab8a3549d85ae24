//! The spreading of a scenario's actions over the cluster's faults.

/// The actions that wait for the end of the cluster's faults, and thus of its operations.
const ACTIONS_RESERVED: u32 = 8;
/// The actions between two long pauses. They follow each other closely, so that they race.
const BURST: u32 = 6;
const PAUSE_MAX_MS: u64 = 2_000;

/// How long the cluster's faults will last. The default is a cluster without faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    faults_left_ms: Option<u64>,
}

impl Pace {
    #[must_use]
    pub fn with_faults_for(estimate_ms: u64) -> Self {
        Self { faults_left_ms: Some(estimate_ms) }
    }

    #[must_use]
    pub fn has_faults(self) -> bool {
        self.faults_left_ms.is_some()
    }

    #[must_use]
    pub fn holds_back(self, actions_left: u32) -> bool {
        self.has_faults() && actions_left <= ACTIONS_RESERVED
    }

    /// What to add to the next pause of a scenario whose actions are otherwise `mean_ms` apart.
    #[must_use]
    pub fn delay(self, actions_left: u32, mean_ms: u64) -> u64 {
        if actions_left == 0 || !actions_left.is_multiple_of(BURST) {
            return 0;
        }

        let spare = self.faults_left_ms.unwrap_or(0).saturating_sub(u64::from(actions_left) * mean_ms);
        (spare / u64::from(actions_left / BURST)).min(PAUSE_MAX_MS)
    }
}
