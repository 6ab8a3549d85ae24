//! The `receipts` checker (I58). A receipt has valid signatures of a majority of distinct replicas, and names a committed entry
//! with its true chain value.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::teams::TeamEvent;
use io_sim::workload::notices::Notice;
use tigerchat_core::wire::entry::Digest;

use crate::checkers::{Checker, violated};

const NAME: &str = "receipts";

/// What receipts are compared with.
#[derive(Debug, Default)]
pub struct Receipts {
    /// The chain values of entries, by room, epoch and sequence.
    chains: BTreeMap<(String, u64, u64), Digest>,
    /// After a fork, a sequence can name an entry in each history. Only the model knows which one a receipt is from.
    is_forked: bool,
}

impl Checker for Receipts {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let (entry, chain) = match event {
            ClientEvent::Team(TeamEvent::Chained { room, epoch, seq, chain }) => {
                ((room.clone(), *epoch, *seq), chain)
            }
            ClientEvent::Team(TeamEvent::Receipt { room, epoch, seq, chain, signers, voters }) => {
                if signers.iter().collect::<BTreeSet<_>>().len() <= voters / 2 {
                    return violated(
                        NAME,
                        format!("entry {seq} of {room} is signed only by {signers:?}, of {voters} voters"),
                    );
                }
                ((room.clone(), *epoch, *seq), chain)
            }
            ClientEvent::Notice(Notice::Forked(_)) => {
                self.is_forked = true;
                return Ok(());
            }
            _ => return Ok(()),
        };
        if self.is_forked || self.chains.entry(entry.clone()).or_insert(*chain) == chain {
            return Ok(());
        }
        violated(NAME, format!("a receipt for entry {entry:?} has a chain value that the entry does not"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(chain: Digest, signers: &[u16]) -> String {
        let (mut checker, room, signers) = (Receipts::default(), String::from("team0"), signers.into());
        let stored = TeamEvent::Chained { room: room.clone(), epoch: 1, seq: 2, chain: Digest::ZERO };
        let events = [stored, TeamEvent::Receipt { room, epoch: 1, seq: 2, chain, signers, voters: 3 }];
        let result =
            events.into_iter().try_for_each(|event| checker.observe_client(&ClientEvent::Team(event)));
        result.err().map(|found| found.what).unwrap_or_default()
    }

    #[test]
    fn a_receipt_needs_distinct_signers_and_the_true_value() {
        assert_eq!(verdict(Digest::ZERO, &[2, 0]), "");
        assert!(verdict(Digest::ZERO, &[2, 2]).contains("signed only"));
        assert!(verdict(Digest::of(b"other"), &[2, 0]).contains("chain value"));
    }
}
