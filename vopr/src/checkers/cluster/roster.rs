//! The `cluster-roster` checker (I64): the log has only the older kinds of change while a node holds the release. A key
//! that is no longer listed stays known and is withdrawn, and a tenant's keys that an operator has set stay so.

use std::sync::Arc;

use io_sim::cluster::record::Record;
use tigerchat_core::directory::{Directory, NodeState};

use super::{Checker, DIRECTORY, Run, require};

/// The highest code of a change that release 0.1.1 applies.
const OLD_CODES: u8 = 11;

#[derive(Debug, Default)]
pub(super) struct Roster {
    previous: Arc<Directory>,
    highest_code: u8,
}

fn listed(directory: &Directory) -> Vec<(&String, &[u8; 32])> {
    let nodes = directory.nodes.values().map(|node| (&node.name, &node.keys));
    let all = nodes.chain(directory.roster.peers.values().map(|peer| (&peer.name, &peer.keys)));
    all.flat_map(|(name, keys)| keys.iter().map(move |key| (name, key))).collect()
}

fn check_step(old: &Directory, new: &Directory) -> Result<(), String> {
    for (name, key) in listed(old) {
        let is_known = new.roster.known.iter().any(|known| (&known.name, &known.key) == (name, key));
        require(is_known, || format!("a key of {name} is no longer known"))?;
        require(listed(new).contains(&(name, key)) != new.roster.withdrawn.contains(key), || {
            format!("a key of {name} must be either listed or withdrawn")
        })?;
    }
    old.roster.tenants.iter().filter(|(_, keys)| !keys.is_copy).try_for_each(|(id, _)| {
        require(new.roster.tenants.get(id).is_some_and(|keys| !keys.is_copy), || {
            format!("a copy has replaced the keys of tenant {}", id.0)
        })
    })
}

impl Checker for Roster {
    fn name(&self) -> &'static str {
        "cluster-roster"
    }

    fn on_restore(&mut self) {
        *self = Self::default();
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Cached { log, .. } => {
                let mut rest = &log[..];
                while let Some((length, after @ [code, ..])) = rest.split_first_chunk() {
                    self.highest_code = self.highest_code.max(*code);
                    rest = after.get(u32::from_le_bytes(*length) as usize..).unwrap_or_default();
                }
                Ok(())
            }
            Record::ReleaseHeld(node) => {
                let has_left = run.directory.nodes.get(node).is_some_and(|it| it.state == NodeState::Removed);
                require(has_left || self.highest_code <= OLD_CODES, || {
                    format!("node {} holds the release, but the log has change {}", node.0, self.highest_code)
                })
            }
            // The new group may lack the last changes of the old one.
            Record::Branched(branch) if branch.fork.shard == DIRECTORY => {
                self.previous = Arc::default();
                Ok(())
            }
            Record::Directory(new) => {
                let old = std::mem::replace(&mut self.previous, Arc::clone(new));
                check_step(&old, new)
            }
            _ => Ok(()),
        }
    }
}
