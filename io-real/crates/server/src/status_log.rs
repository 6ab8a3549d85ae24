//! Logs changes in a node's state: leadership, quorum, clocks, disk damage, state transfer and key rotation.

use std::time::{Duration, Instant};

use litemap::LiteMap;
use tigerchat_core::chat::Chat;
use tigerchat_core::io::FileId;
use tigerchat_core::node::Node;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::{Replica, Status};
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_node::metrics::quorum_contact;
use tracing::{error, info, warn};

/// How often the state is compared with what was logged.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// How often the progress of a state transfer is logged.
const TRANSFER_EVERY: Duration = Duration::from_secs(5);
/// The same for a rotation of the data file's key, which may take days.
const ROTATION_EVERY: Duration = Duration::from_secs(3_600);
/// Clocks are compared over the first few pings, so a disagreement must last this long to be logged.
const CLOCK_GRACE: Duration = Duration::from_secs(2);

/// The state as it was last logged.
#[derive(Debug, Default)]
pub struct StatusLog {
    /// How often replicas ping each other.
    ping: Duration,
    checked: Option<Instant>,
    replicas: LiteMap<FileId, ReplicaLog>,
}

#[derive(Debug, Default)]
struct ReplicaLog {
    view: Option<u64>,
    clocks_differ_since: Option<Instant>,
    clocks_differ: bool,
    lacks_quorum: bool,
    abdications: [u64; Abdication::ALL.len()],
    damaged: u64,
    /// The replicas that bootstrap waits for.
    missing: Vec<ReplicaId>,
    transfer: Progress,
    rotation: Progress,
}

/// Sets `known` and returns whether that changed it.
fn changed<T: PartialEq + Clone>(known: &mut T, now: &T) -> bool {
    std::mem::replace(known, now.clone()) != *now
}

impl StatusLog {
    pub fn new(ping: Duration) -> Self {
        Self { ping, ..Self::default() }
    }

    /// Call it after each turn.
    pub fn check(&mut self, node: &Node) {
        if self.checked.is_some_and(|at| at.elapsed() < CHECK_EVERY) {
            return;
        }
        self.checked = Some(Instant::now());
        self.replicas.retain(|file, _| node.replica(*file).is_some());
        for (file, replica) in node.replicas() {
            let span = node
                .has_directory()
                .then(|| tracing::error_span!("replica", shard = replica.config().shard.0));
            let (_entered, log) = (span.map(tracing::Span::entered), self.replicas.entry(file).or_default());
            log.check_leadership(replica);
            log.check_peers(replica, self.ping, node.has_directory());
            log.check_storage(replica);
        }
    }
}

impl ReplicaLog {
    fn check_leadership(&mut self, replica: &Replica<Chat>) {
        let counts = self.abdications.iter_mut().zip(replica.abdications());
        for (reason, (known, count)) in Abdication::ALL.into_iter().zip(counts) {
            if changed(known, count) {
                warn!("the primary abdicated: {reason}");
            }
        }
        let state = replica.observe();
        if state.status == Status::Normal
            && !replica.is_mirror()
            && changed(&mut self.view, &Some(state.view))
        {
            let role = if state.is_primary { "the primary" } else { "a backup" };
            info!(view = state.view, primary = state.primary.0, "this replica is {role}");
        }
    }

    fn check_peers(&mut self, replica: &Replica<Chat>, ping: Duration, has_directory: bool) {
        let (reached, needed) = quorum_contact(replica, ping);
        match changed(&mut self.lacks_quorum, &(self.view.is_some() && reached < needed)) {
            true if self.lacks_quorum => error!(reached, needed, "no quorum: nothing can be written"),
            true => info!(reached, needed, "the quorum is back"),
            false => {}
        }
        let differ = self.view.is_some() && !self.lacks_quorum && !replica.clocks_agree();
        self.clocks_differ_since = differ.then(|| self.clocks_differ_since.unwrap_or_else(Instant::now));
        let lasts = self.clocks_differ_since.is_some_and(|since| since.elapsed() >= CLOCK_GRACE);
        match changed(&mut self.clocks_differ, &lasts) {
            true if lasts => warn!("the replicas' clocks disagree: check time synchronization on all nodes"),
            true if !self.lacks_quorum => info!("the replicas' clocks agree again"),
            _ => {}
        }
        if changed(&mut self.missing, &replica.waits_to_begin_for()) && !self.missing.is_empty() {
            let replicas: Vec<u16> = self.missing.iter().map(|id| id.0).collect();
            if has_directory {
                return info!(
                    ?replicas,
                    "the data file is new: bootstrap waits until all first replicas run"
                );
            }
            info!(
                ?replicas,
                "the data file is new: bootstrap waits until all first replicas run. If the shard has served before, this disk was \
                 lost and its replica must be replaced (docs/operating/membership.md)"
            );
        }
    }

    fn check_storage(&mut self, replica: &Replica<Chat>) {
        if changed(&mut self.damaged, &replica.scrubbed().rotten) {
            warn!(
                damaged = self.damaged,
                "scrubbing found damaged data, which peers repair: replace the disk if this continues"
            );
        }
        match self.transfer.update(replica.transfer(), TRANSFER_EVERY) {
            Some(Some(progress)) => info!("state transfer: {progress}"),
            Some(None) => info!(op = replica.observe().checkpoint, "state transfer finished"),
            None => {}
        }
        match self.rotation.update(replica.rotation(), ROTATION_EVERY) {
            Some(Some(progress)) => info!("re-encrypting the data file: {progress}"),
            Some(None) => info!("re-encryption finished: the old key no longer decrypts anything"),
            None => {}
        }
    }
}

/// When the progress of a long task was last logged, while the task runs.
#[derive(Debug, Default)]
struct Progress(Option<Instant>);

impl Progress {
    /// Returns the task's state if it is to be logged: when the task starts, at intervals, and once as `None` when it ends.
    fn update<T>(&mut self, state: Option<T>, every: Duration) -> Option<Option<T>> {
        let is_due = match &state {
            Some(_) => self.0.is_none_or(|logged| logged.elapsed() >= every),
            None => self.0.is_some(),
        };
        is_due.then(|| {
            self.0 = state.as_ref().map(|_| Instant::now());
            state
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_logged_at_the_start_at_intervals_and_at_the_end() {
        let mut progress = Progress::default();
        assert_eq!(progress.update(None::<u8>, ROTATION_EVERY), None);
        assert_eq!(progress.update(Some(3), ROTATION_EVERY), Some(Some(3)));
        assert_eq!(progress.update(Some(4), ROTATION_EVERY), None, "too soon");
        assert_eq!(progress.update(Some(5), Duration::ZERO), Some(Some(5)));
        assert_eq!(progress.update(None::<u8>, ROTATION_EVERY), Some(None));
        assert_eq!(progress.update(None::<u8>, ROTATION_EVERY), None);
    }
}
