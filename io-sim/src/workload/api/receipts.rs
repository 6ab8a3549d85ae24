//! The replicas' keys for receipts, and the receipts that the model's clients get.

use serde_json::Value;
use tigerchat_core::sha256::Sha256;
use tigerchat_core::types::{ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::receipt::{ReceiptKey, Statement};

use super::{number, text};
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::teams::TeamEvent;
use crate::workload::tenants::qualified;
use crate::world::World;
use crate::world::network::Place;

/// A stand-in for Ed25519, which would cost more than the rest of a run.
#[derive(Debug)]
pub(crate) struct HashKey(pub(crate) ReplicaId);

impl ReceiptKey for HashKey {
    fn public_key(&self) -> [u8; 32] {
        Digest::of(&self.0.0.to_le_bytes()).0
    }

    fn sign(&self, message: &[u8]) -> [u8; 64] {
        let tag = Sha256::of_parts([&self.public_key(), message]);
        std::array::from_fn(|at| tag[at % tag.len()])
    }
}

pub(super) fn bytes<const N: usize>(digits: &Value) -> [u8; N] {
    std::array::from_fn(|at| {
        u8::from_str_radix(&text(digits)[2 * at..][..2], 16).expect("hexadecimal digits")
    })
}

impl World<'_> {
    /// Notes the size of a replica's configuration, of which a receipt needs a majority.
    pub(crate) fn count_voters(&mut self, place: Place) {
        let replica = self.users.api.as_ref().and_then(|_| self.replica(place));
        if let Some(voters @ 1..) = replica.map(|replica| replica.members().voters().count()) {
            self.api().fewest_voters = self.api().fewest_voters.min(voters);
        }
    }

    /// Reports a receipt with the replicas whose signatures are valid.
    pub(super) fn observe_receipt(&mut self, tenant: TenantId, receipt: &Value) {
        let (room, epoch, seq) = (text(&receipt["room"]), number(&receipt["epoch"]), number(&receipt["seq"]));
        let chain = Digest(bytes(&receipt["chain"]));
        let shard = ShardId(number(&receipt["shard"]).try_into().expect("a shard's id"));
        let message =
            Statement { cluster: self.config.cluster, shard, tenant, room, epoch, seq, chain }.signed_bytes();
        let signer = |signature: &Value| {
            let replica = u16::try_from(number(&signature["replica"])).ok()?;
            (HashKey(ReplicaId(replica)).sign(&message) == bytes(&signature["signature"])).then_some(replica)
        };
        let signers = receipt["signatures"].as_array().into_iter().flatten().filter_map(signer).collect();
        let (room, voters) = (qualified(tenant, room), self.api().fewest_voters);
        self.observe_client(ClientEvent::Team(TeamEvent::Receipt {
            room,
            epoch,
            seq,
            chain,
            signers,
            voters,
        }));
    }
}
