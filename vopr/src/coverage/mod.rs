//! Message coverage: which network fault hit which message type.

pub(crate) mod meetings;

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use tigerchat_core::wire::frame::Command;

use self::meetings::Meetings;
use crate::attacks::Attacks;
use crate::cluster::activity::Clusters;
use crate::exceptions::Exceptions;
use crate::model_coverage::ModelCoverage;
use crate::situations::Situations;
use crate::swarm::saved::{Counts, padded};

/// The possible outcomes for a message, in column order.
pub const FATES: [&str; 8] =
    ["sent", "dropped", "duplicated", "delayed", "replayed", "corrupted", "truncated", "overflowed"];

/// Commands that no run sends, with the reason. Sending one fails the swarm, because the reason is then
/// wrong.
pub const NEVER_SENT: &[(Command, &str)] =
    &[(Command::RequestReply, "a lost reply is resent when the request is retried")];

/// Commands that few runs send, with the swarm size from which their faults are required.
pub const SELDOM_SENT: &[(Command, usize)] = &[
    (Command::RequestHeaders, 10_000),
    (Command::Headers, 10_000),
    (Command::Eviction, 10_000),
    (Command::Members, 10_000),
    (Command::Signal, 30_000),
];

/// The swarm size from which an empty cell is a failure.
pub const JUDGED_FROM: usize = 1_000;

/// Counts by message type and outcome, the attacks on signed links, the situations reached, and the
/// activity of cluster runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Coverage {
    counts: BTreeMap<String, [u64; FATES.len()]>,
    /// The JSON report has these under a key of their own.
    #[serde(skip)]
    pub(crate) attacks: Attacks,
    #[serde(skip)]
    pub(crate) situations: Situations,
    #[serde(skip)]
    pub(crate) clusters: Clusters,
    #[serde(skip)]
    pub(crate) global: crate::global::Totals,
    #[serde(skip)]
    pub(crate) encrypted: crate::encrypted::Totals,
    #[serde(skip)]
    pub(crate) matrix: crate::matrix::Totals,
    #[serde(skip)]
    pub(crate) model: ModelCoverage,
    #[serde(skip)]
    pub(crate) meetings: Meetings,
    #[serde(skip)]
    pub(crate) exceptions: Exceptions,
}

impl Coverage {
    /// Adds the counts of one message type, in the order of [`FATES`].
    pub fn add(&mut self, message: &str, fates: [u64; FATES.len()]) {
        if !self.counts.contains_key(message) {
            self.counts.insert(message.into(), [0; FATES.len()]);
        }
        let known = self.counts.get_mut(message).expect("inserted above");
        known.iter_mut().zip(fates).for_each(|(known, more)| *known += more);
    }

    pub fn merge(&mut self, other: &Self) {
        other.counts.iter().for_each(|(message, fates)| self.add(message, *fates));
        self.attacks.merge(&other.attacks);
        self.situations.merge(&other.situations);
        self.model.merge(&other.model);
        self.meetings.merge(&other.meetings);
        self.exceptions.merge(&other.exceptions);
        self.clusters.merge(&other.clusters);
        self.global.merge(&other.global);
        self.encrypted.merge(&other.encrypted);
        self.matrix.merge(&other.matrix);
    }

    /// The coverage failures of a swarm of `seeds` seeds: faults that never hit a message type, and messages
    /// that were sent although [`NEVER_SENT`] lists them.
    #[must_use]
    pub fn missing(&self, seeds: usize) -> Vec<String> {
        if seeds < JUDGED_FROM {
            return Vec::new();
        }
        let judged = |command: Command| {
            let rare = SELDOM_SENT.iter().find(|(rare, _)| *rare == command);
            let are_faults_judged = rare.is_none_or(|(_, from)| seeds >= *from);
            if are_faults_judged { FATES.len() } else { 1 }
        };
        Command::ALL.into_iter().flat_map(|command| self.missing_of(command, judged(command))).collect()
    }

    /// Checks only the first `judged` outcomes.
    fn missing_of(&self, command: Command, judged: usize) -> Vec<String> {
        let message = name_of(command);
        let fates = self.counts.get(&message).copied().unwrap_or_default();
        match reason(command) {
            Some(why) if fates[0] > 0 => {
                vec![format!("{message} was sent {} times; it is listed as never sent: {why}", fates[0])]
            }
            Some(_) => Vec::new(),
            None => {
                let missing = FATES.iter().zip(fates).take(judged).filter(|(_, count)| *count == 0);
                missing.map(|(fate, _)| format!("{message} was never {fate}")).collect()
            }
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }
}

fn reason(command: Command) -> Option<&'static str> {
    NEVER_SENT.iter().find(|(never, _)| *never == command).map(|(_, why)| *why)
}

/// The command's name as in the wire format reference, such as `prepare_ok`.
#[must_use]
pub fn name_of(command: Command) -> String {
    snake(&format!("{command:?}"))
}

/// Converts `CamelCase` to `snake_case`.
pub(crate) fn snake(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<20}", "message")?;
        FATES.iter().try_for_each(|fate| write!(f, "{fate:>12}"))?;
        writeln!(f)?;
        for command in Command::ALL {
            let message = name_of(command);
            write!(f, "{message:<20}")?;
            match (self.counts.get(&message), reason(command)) {
                (None, Some(why)) => write!(f, "{:>12}  never sent: {why}", "-")?,
                (fates, _) => {
                    for count in fates.copied().unwrap_or_default() {
                        if count == 0 { write!(f, "{:>12}", "-")? } else { write!(f, "{count:>12}")? }
                    }
                }
            }
            writeln!(f)?;
        }
        if self.attacks.is_empty() { Ok(()) } else { write!(f, "\n{}", self.attacks) }
    }
}

/// Only the counts of messages.
impl Counts for Coverage {
    fn to_counts(&self) -> Vec<u64> {
        let fates = |command| self.counts.get(&name_of(command)).copied().unwrap_or_default();
        Command::ALL.into_iter().flat_map(fates).collect()
    }

    fn from_counts(counts: &[u64]) -> Self {
        let rows = Command::ALL.into_iter().zip(counts.chunks(FATES.len()));
        let sent = rows.filter(|(_, fates)| fates.iter().any(|count| *count > 0));
        Self {
            counts: sent.map(|(command, fates)| (name_of(command), padded(fates))).collect(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Coverage {
        let mut coverage = Coverage::default();
        let sent = Command::ALL.into_iter().filter(|command| reason(*command).is_none());
        sent.for_each(|command| coverage.add(&name_of(command), [1; FATES.len()]));
        coverage
    }

    #[test]
    fn a_fault_that_never_met_a_message_is_missing() {
        let mut coverage = all();
        assert_eq!(coverage.missing(JUDGED_FROM), [""; 0]);
        coverage.counts.insert("prepare".into(), [5, 1, 1, 1, 0, 1, 1, 1]);
        assert_eq!(coverage.missing(JUDGED_FROM), ["prepare was never replayed"]);
        coverage.merge(&all());
        assert_eq!(coverage.missing(JUDGED_FROM), [""; 0]);
        assert!(coverage.to_string().contains("prepare                        6           2"));
    }

    #[test]
    fn a_message_that_was_never_sent_is_missing_with_all_its_faults() {
        let mut coverage = all();
        coverage.counts.remove("ping");
        assert_eq!(coverage.missing(JUDGED_FROM).len(), FATES.len());
        assert_eq!(coverage.missing(JUDGED_FROM)[0], "ping was never sent");
    }

    #[test]
    fn rare_commands_are_required_only_in_larger_swarms() {
        let mut coverage = all();
        for (command, from) in SELDOM_SENT {
            coverage.counts.remove(&name_of(*command));
            assert_eq!(coverage.missing(from - 1), [format!("{} was never sent", name_of(*command))]);
            assert_eq!(coverage.missing(*from).len(), FATES.len());
            coverage.merge(&all());
        }
        coverage.counts.remove("ping");
        assert_eq!(coverage.missing(JUDGED_FROM - 1), [""; 0]);
    }

    #[test]
    fn sending_a_command_listed_as_never_sent_is_reported() {
        for (command, why) in NEVER_SENT {
            let mut coverage = all();
            let message = name_of(*command);
            coverage.add(&message, [3, 0, 0, 0, 0, 0, 0, 0]);
            let sentence = format!("{message} was sent 3 times; it is listed as never sent: {why}");
            assert_eq!(coverage.missing(JUDGED_FROM), [sentence]);
            assert!(all().to_string().contains(why));
        }
    }

    #[test]
    fn commands_are_named_as_the_documentation_names_them() {
        assert_eq!(name_of(Command::PrepareOk), "prepare_ok");
        assert_eq!(name_of(Command::Ping), "ping");
    }
}
