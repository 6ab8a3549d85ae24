//! Tells whoever started a replica how it stands, a line for each change: who leads, why a lead was given up, clocks
//! that disagree, how far the transfer of a state is, or the change of a key.

use std::fmt::Display;
use std::io::Write as _;
use std::time::{Duration, Instant};

use tigerchat_core::node::Node;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::maintenance::scrub::Scrubbed;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::vsr::view::abdication::Abdication;

/// A change is told so soon.
const LOOK: Duration = Duration::from_millis(200);

/// Whoever said nothing for so long is not heard.
const SILENT: Duration = Duration::from_secs(2);

/// How far a transfer is, is told so often.
const PROGRESS: Duration = Duration::from_secs(5);

/// The same of a change of the data file's key, which may take days.
const ROTATION: Duration = Duration::from_secs(3_600);

/// Where this goes may be as full as the disk: that is no reason to end, as it would be with `eprintln!`. A line is written in
/// one piece, because several processes may share it.
macro_rules! tell {
    ($($words:tt)*) => {{
        let line = format!("{}\n", format_args!($($words)*));
        let _ = std::io::stderr().write_all(line.as_bytes());
    }};
}

/// What was told last.
#[derive(Debug)]
pub struct Standing {
    looked: Instant,
    view: Option<u64>,
    clocks_agree: bool,
    /// Too few replicas are heard.
    is_alone: bool,
    abdications: [u64; Abdication::ALL.len()],
    scrubbed: Scrubbed,
    /// Whom a new shard waits for.
    missing: Vec<ReplicaId>,
    /// When a transfer's progress was told; none while there is no transfer.
    transfer: Option<Instant>,
    /// The same of a change of the data file's key.
    rotation: Option<Instant>,
}

impl Default for Standing {
    fn default() -> Self {
        Self {
            looked: Instant::now(),
            view: None,
            clocks_agree: false,
            is_alone: false,
            abdications: Default::default(),
            scrubbed: Scrubbed::default(),
            missing: Vec::new(),
            transfer: None,
            rotation: None,
        }
    }
}

impl Standing {
    /// To be called after each turn.
    pub fn look(&mut self, node: &Node) {
        if self.looked.elapsed() < LOOK {
            return;
        }
        self.looked = Instant::now();
        for (_, replica) in node.replicas() {
            let now = replica.observe();
            for (why, (known, count)) in
                Abdication::ALL.into_iter().zip(self.abdications.iter_mut().zip(replica.abdications()))
            {
                if *known < *count {
                    tell!("gave up the lead: {why}");
                }
                *known = *count;
            }
            if now.status == Status::Normal && self.view != Some(now.view) {
                self.view = Some(now.view);
                let leader = if now.is_primary {
                    "this replica leads".to_string()
                } else {
                    format!("replica {} leads", now.primary.0)
                };
                tell!("view {}: {leader}", now.view);
            }
            let (heard, needed) = replica.quorum_heard(SILENT);
            let is_alone = self.view.is_some() && heard < needed;
            if is_alone != std::mem::replace(&mut self.is_alone, is_alone) {
                if is_alone {
                    tell!(
                        "hears too few replicas ({heard} of the {needed} that are needed, itself included): nothing is written"
                    );
                } else {
                    tell!("hears enough replicas again");
                }
            }
            // Clocks of which nothing is heard say nothing.
            let agree = replica.clocks_agree() || is_alone;
            if agree != self.clocks_agree {
                self.clocks_agree = agree;
                let clocks = if agree { "agree" } else { "do not agree: look at the clocks of all replicas" };
                tell!("the replicas' clocks {clocks}");
            }
            self.look_at_disk(replica.scrubbed());
            if let Some(news) = self.birth_news(replica.waits_to_begin_for()) {
                tell!("{news}");
            }
            if let Some(news) = self.transfer_news(replica.transfer(), now.checkpoint) {
                tell!("{news}");
            }
            if let Some(news) = self.rotation_news(replica.rotation()) {
                tell!("{news}");
            }
        }
    }

    /// What there is to say of a shard that was never in service.
    fn birth_news(&mut self, missing: Vec<ReplicaId>) -> Option<String> {
        if missing == self.missing {
            return None;
        }
        self.missing = missing;
        let ids: Vec<String> = self.missing.iter().map(|id| id.0.to_string()).collect();
        (!ids.is_empty()).then(|| {
            format!(
                "this data file is new: its shard begins when all its replicas run, and waits for {} (was a disk lost? If the \
                 shard ever served, replace the replica; else format all files anew: docs/operations.md)",
                ids.join(", ")
            )
        })
    }

    /// What there is to say of a transfer.
    fn transfer_news(&mut self, transfer: Option<impl Display>, checkpoint: u64) -> Option<String> {
        Some(match news(&mut self.transfer, transfer, PROGRESS)? {
            Some(transfer) => format!("takes over the state of another replica: {transfer}"),
            None => format!("has the state of op {checkpoint} now, and reads what follows from the logs"),
        })
    }

    /// What there is to say of a change of the data file's key.
    fn rotation_news(&mut self, rotation: Option<impl Display>) -> Option<String> {
        Some(match news(&mut self.rotation, rotation, ROTATION)? {
            Some(rotation) => format!("seals its data file anew under another key: {rotation}"),
            None => "all of its data file is under its new key: the old one opens nothing any more".into(),
        })
    }

    fn look_at_disk(&mut self, now: Scrubbed) {
        let before = std::mem::replace(&mut self.scrubbed, now);
        if now.rotten > before.rotten {
            tell!(
                "the disk lost or damaged {} of the blocks, entries and superblock copies that were read so far: other \
                 replicas repair them; replace the disk if this goes on",
                now.rotten
            );
        }
    }
}

/// Of something that takes long: how far it is, as it begins and now and then; nothing, once, when it has ended. `told` is
/// when that was told last, as long as it goes on.
fn news<T>(told: &mut Option<Instant>, now: Option<T>, every: Duration) -> Option<Option<T>> {
    let is_due = match &now {
        Some(_) => told.is_none_or(|told| told.elapsed() >= every),
        None => told.is_some(),
    };
    is_due.then(|| {
        *told = now.as_ref().map(|_| Instant::now());
        now
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whom_a_new_shard_waits_for_is_told_once_for_each_change() {
        let mut standing = Standing::default();
        assert_eq!(standing.birth_news(Vec::new()), None);
        let told = standing.birth_news(vec![ReplicaId(1), ReplicaId(2)]).expect("two are missing");
        assert!(told.contains("waits for 1, 2 "), "{told}");
        assert!(told.contains("If the shard ever served, replace the replica; else format all files anew"));
        assert_eq!(standing.birth_news(vec![ReplicaId(1), ReplicaId(2)]), None);
        assert!(standing.birth_news(vec![ReplicaId(2)]).is_some());
        assert_eq!(standing.birth_news(Vec::new()), None);
    }

    #[test]
    fn a_change_of_the_key_is_told_when_it_begins_and_when_it_ends() {
        let mut standing = Standing::default();
        assert_eq!(standing.rotation_news(None::<&str>), None);
        assert!(standing.rotation_news(Some("3 %")).expect("it began").ends_with("3 %"));
        assert_eq!(standing.rotation_news(Some("4 %")), None, "too soon");
        assert!(
            standing.rotation_news(None::<&str>).expect("it ended").contains("the old one opens nothing")
        );
        assert_eq!(standing.rotation_news(None::<&str>), None);
    }

    #[test]
    fn a_transfer_is_told_when_it_begins_now_and_then_and_when_it_ends() {
        let mut standing = Standing::default();
        assert_eq!(standing.transfer_news(None::<&str>, 8), None);
        let begun = standing.transfer_news(Some("op 9 from replica 1"), 0).expect("it began");
        assert!(begun.ends_with("op 9 from replica 1"), "{begun}");
        assert_eq!(standing.transfer_news(Some("op 9 from replica 1: block 1 of 2"), 0), None, "too soon");
        standing.transfer = Instant::now().checked_sub(PROGRESS);
        assert!(standing.transfer_news(Some("op 9"), 0).is_some());
        assert!(standing.transfer_news(None::<&str>, 9).expect("it ended").contains("op 9"));
        assert_eq!(standing.transfer_news(None::<&str>, 9), None);
    }
}
