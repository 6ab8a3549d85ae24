//! The signing of receipts.
//!
//! Invariant: a replica signs only what it has read from its own executed state, which holds only committed ops (I58).

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::errors::ErrorCode;
use crate::machine::Machine;
use crate::vsr::replica::Replica;
use crate::wire::chat::{AnswerHead, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::receipt::{Attestation, ReceiptKey, Statement};
use crate::wire::rooms::{Asker, RoomQuery};

impl<M: Machine> Replica<M> {
    /// Sets or replaces the key that signs receipts. Without one, they are refused.
    pub fn set_receipt_key(&mut self, key: Option<Arc<dyn ReceiptKey>>) {
        self.reads.receipt_key = key;
    }

    /// The answer to a query for a receipt, from the machine's page with its entry. `None` for any other query, and
    /// for a refusal.
    pub(super) fn attest(&self, query: &[u8], page: &[u8]) -> Option<Vec<u8>> {
        let Ok(RoomQuery::Receipt { .. }) = RoomQuery::decode(Asker::split(query).1) else { return None };
        let (mut page, mut answer) = (Reader::new(page), Vec::new());
        let head = AnswerHead::decode(&mut page).ok().filter(|head| head.error.is_none())?;
        let attestation = match (RoomEvent::decode(&mut page), &self.reads.receipt_key) {
            (_, None) => Err(ErrorCode::Unsupported),
            (Ok(RoomEvent::Message(entry)), Some(key)) => {
                let (cluster, shard, replica) = (self.config.cluster, self.config.shard, self.config.replica);
                let (tenant, room, epoch, seq, chain) =
                    (entry.tenant, entry.room, head.epoch, entry.seq, entry.chain);
                let signature =
                    key.sign(&Statement { cluster, shard, tenant, room, epoch, seq, chain }.signed_bytes());
                let voters = if self.members.is_voter(replica) { self.members.quorums().replicas } else { 0 };
                Ok(Attestation { replica, voters, seq, chain, key: key.public_key(), signature })
            }
            _ => Err(ErrorCode::PositionAhead),
        };
        let written = AnswerHead { error: attestation.err(), ..head }.encode(&mut answer);
        written
            .and_then(|()| attestation.iter().try_for_each(|it| it.encode(&mut answer)))
            .expect("a Vec is never full");
        Some(answer)
    }
}
