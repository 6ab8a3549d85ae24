//! The thread that fetches what a node has missed: replica ids, operator actions, known keys, and its own removal.
//!
//! It asks every replica's node once, and then one in turn, so the cost for a node does not grow with the cluster.

use std::time::Duration;

use litemap::LiteMap;
use tigerchat_core::directory::health::Fact;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::net::error::LinkError;

use super::client::{Remote, each};
use super::copies::CopyRequest;
use super::protocol::Request;
use super::{Control, locked};
use crate::audit::actions::Cursor;
use crate::config::known_keys::KnownKeys;
use crate::config::replica_ids::ReplicaIds;

const PAUSE: Duration = Duration::from_secs(1);

/// What another node has supplied.
#[derive(Clone, Default)]
struct Supplied {
    actions: Cursor,
    keys: KnownKeys,
}

/// What this node presents to others. Their refusals say nothing about another key or generation.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Presented {
    key: PublicKey,
    generation: u64,
}

impl Control {
    fn presented(&self) -> Presented {
        let credentials = &self.current().credentials;
        Presented { key: credentials.signer.public(), generation: credentials.generation() }
    }

    pub(super) fn catch_up(&self) {
        let (mut supplied, mut opening) = (LiteMap::<String, Supplied>::new(), None);
        let (mut is_scanned, mut withdrawn_by) = (false, Vec::new());
        for round in 0..=usize::MAX {
            if self.keeps_copies() {
                if let Ok(Some(directory)) = self.directory() {
                    self.update_keys(&|keys| keys.add_directory(&directory));
                }
                // A file that was opened again may have lost lines.
                let current = locked(&self.copies.actions).summary().ok().map(|(opening, _)| opening);
                if std::mem::replace(&mut opening, current) != current {
                    supplied.clear();
                }
            }
            let presented = self.presented();
            let mut asked = self.witnesses();
            supplied.retain(|name, _| asked.iter().any(|remote| remote.name == *name));
            let next = round.checked_rem(asked.len()).map(|at| asked[at].name.clone());
            asked
                .retain(|remote| Some(&remote.name) == next.as_ref() || !supplied.contains_key(&remote.name));
            let answers = each(&mut asked, |remote| {
                let before = supplied.get(&remote.name).cloned().unwrap_or_default();
                (remote.name.clone(), self.catch_up_with(remote, before))
            });
            // A connection that the other node does not keep counts toward a limit that edges of one name share.
            drop(asked);
            for (name, answer) in answers {
                match answer {
                    Ok(answer) => {
                        withdrawn_by.retain(|(node, _)| *node != name);
                        supplied.insert(name, answer);
                    }
                    Err(LinkError::Withdrawn) if withdrawn_by.iter().all(|(node, _)| *node != name) => {
                        withdrawn_by.push((name, presented));
                    }
                    Err(_) => {}
                }
            }
            // A rotation or a promotion may have finished since.
            withdrawn_by.retain(|(_, refused)| *refused == self.presented());
            self.report_withdrawal(withdrawn_by.first().map(|(node, _)| node.as_str()));
            let reports: Vec<&KnownKeys> = supplied.values().map(|it| &it.keys).collect();
            let needed = self.current().config.confirmations();
            self.update_keys(&|keys| keys.add_confirmed(&reports, needed));
            is_scanned = is_scanned || self.scan_own_log().is_ok();
            self.send_copies("");
            std::thread::sleep(PAUSE);
        }
    }

    /// Nodes that were removed while they were down can still have a quorum of the replicas from before a recovery.
    fn report_withdrawal(&self, by: Option<&str>) {
        let before = locked(&self.report).facts.insert("key", Vec::from_iter(by.map(|_| Fact::KeyWithdrawn)));
        if let Some(peer) = by.filter(|_| before.is_none_or(|facts| facts.is_empty())) {
            let cause = numbered(ErrorCode::PeerDistrustsUs, &LinkError::Withdrawn);
            tracing::warn!(peer, "this node serves no clients: {cause}");
        }
    }

    fn catch_up_with(&self, remote: &mut Remote, mut supplied: Supplied) -> Result<Supplied, LinkError> {
        // `tigerctl replace` misses a node that is cut off, and all but one of the edges that share a name.
        if let Err(error) = self.assign(&remote.ask::<ReplicaIds>(&Request::ReplicaIds)?) {
            tracing::warn!("{error}");
        }
        if self.keeps_copies() {
            supplied.keys = remote.ask(&Request::Copies(CopyRequest::Keys)).unwrap_or(supplied.keys);
            remote.fetch_actions(&mut supplied.actions, &self.copies.actions)?;
        }
        Ok(supplied)
    }
}
