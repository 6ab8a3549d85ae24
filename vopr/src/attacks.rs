//! How often the outsider tried each attack on signed links. An attack that never happened was not tested.

use std::collections::BTreeMap;
use std::fmt;

use io_sim::FrameCounts;
use io_sim::nemesis::link_attacks::Attack;
use serde::{Deserialize, Serialize};

use crate::coverage::snake;

/// Counts by the name of the attack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Attacks(BTreeMap<String, Tried>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Tried {
    runs: u64,
    frames: u64,
}

impl Attacks {
    pub(crate) fn of_run(counts: &FrameCounts) -> Self {
        let tried = Attack::ALL.iter().filter(|attack| counts.attacks(**attack) > 0);
        Self(
            tried
                .map(|attack| (name_of(*attack), Tried { runs: 1, frames: counts.attacks(*attack) }))
                .collect(),
        )
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (name, more) in &other.0 {
            let tried = self.0.entry(name.clone()).or_default();
            tried.runs += more.runs;
            tried.frames += more.frames;
        }
    }

    /// One sentence for each attack that no run tried.
    pub(crate) fn missing(&self) -> impl Iterator<Item = String> {
        let names = Attack::ALL.iter().map(|attack| name_of(*attack));
        names
            .filter(|name| !self.0.contains_key(name))
            .map(|name| format!("the attack {name} was never tried"))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The counts of a run that tried each attack once.
    #[cfg(test)]
    pub(crate) fn each_once() -> Self {
        Self(Attack::ALL.iter().map(|attack| (name_of(*attack), Tried { runs: 1, frames: 1 })).collect())
    }
}

fn name_of(attack: Attack) -> String {
    snake(&format!("{attack:?}"))
}

impl fmt::Display for Attacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<34}{:>8}{:>12}", "attack on a signed link", "runs", "frames")?;
        for name in Attack::ALL.iter().map(|attack| name_of(*attack)) {
            let Tried { runs, frames } = self.0.get(&name).copied().unwrap_or_default();
            writeln!(f, "{name:<34}{runs:>8}{frames:>12}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attacks_are_counted_by_run_and_frame_and_those_never_tried_are_missing() {
        let mut counts = FrameCounts::default();
        (0..3).for_each(|_| counts.count_attack(Attack::Reflect));
        let mut attacks = Attacks::of_run(&counts);
        assert_eq!(attacks.missing().count(), Attack::ALL.len() - 1);
        assert_eq!(attacks.missing().next().unwrap(), "the attack forged_unsigned was never tried");
        attacks.merge(&Attacks::each_once());
        assert_eq!(attacks.missing().count(), 0);
        assert!(attacks.to_string().contains(&format!("{:<34}{:>8}{:>12}\n", "reflect", 2, 4)));
    }
}
