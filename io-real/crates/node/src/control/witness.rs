//! Sends the head of the audit log to the other replicas, which record it in theirs. Cutting off the tail of one log then
//! takes changing all of them.

use std::time::Duration;

use litemap::LiteMap;
use tigerchat_runtime::channel::{self, Receiver, RecvTimeoutError};
use tigerchat_runtime::thread;

use super::Control;
use super::client::{Remote, each};
use super::protocol::Request;
use crate::audit::line::Head;
use crate::config::replica_ids::ReplicaIds;

/// The least time between two rounds, so that a burst of lines costs the other nodes few flushes.
const PAUSE: Duration = Duration::from_millis(200);
/// The least time for each node that took a head. When all nodes log at once, as after a failure, the heads that each
/// must verify and flush in a second then do not grow with the cluster.
const PAUSE_PER_WITNESS: Duration = Duration::from_millis(50);
/// When a node that did not take the head is tried again.
const RETRY: Duration = Duration::from_secs(2);
/// How long a stopping node waits for the others to take its last head.
const LAST: Duration = Duration::from_millis(300);

impl Control {
    pub(super) fn witnesses(&self) -> Vec<Remote> {
        let current = self.current();
        let own = &current.config.node.name;
        current.remotes(&|node| node.replica.is_some() && node.name != *own)
    }

    pub(super) fn send_heads(&self, new_heads: &Receiver<()>) {
        let mut held: LiteMap<String, Head> = LiteMap::new();
        while new_heads.recv_timeout(RETRY) != Err(RecvTimeoutError::Disconnected) {
            let Some(head) = self.audit.state().head else { continue };
            let mut behind = self.witnesses();
            behind.retain(|witness| held.get(&witness.name) != Some(&head));
            let request = Request::Witness(head.clone());
            let answers = each(&mut behind, |witness| witness.ask::<ReplicaIds>(&request).is_ok());
            let taken = answers.iter().filter(|holds| **holds).count() as u32;
            for (witness, _) in behind.into_iter().zip(answers).filter(|(_, holds)| *holds) {
                held.insert(witness.name, head.clone());
            }
            std::thread::sleep(PAUSE.max(PAUSE_PER_WITNESS * taken));
        }
    }

    pub(super) fn send_last_head(&self) {
        let Some(head) = self.audit.state().head else { return };
        let mut witnesses = self.witnesses();
        let request = Request::Witness(head);

        let (done, finished) = channel::unbounded();
        thread::spawn(move || {
            done.send(each(&mut witnesses, |witness| witness.ask::<ReplicaIds>(&request).is_ok()))
        });
        let _ = finished.recv_timeout(LAST);
    }
}
