//! Receipts: a replica's signed statement that a room's committed entry has a chain value. The layouts are in
//! `docs/reference/rooms-format.md`.

use alloc::format;
use alloc::vec::Vec;
use core::fmt::Debug;

use super::codec::{Malformed, Put, Reader};
use super::entry::Digest;
use crate::pool::Full;
use crate::types::{ClusterId, ReplicaId, ShardId, TenantId};

/// The key with which a replica signs statements. The IO layer supplies the algorithm.
pub trait ReceiptKey: Debug + Send + Sync {
    fn public_key(&self) -> [u8; 32];
    fn sign(&self, message: &[u8]) -> [u8; 64];
}

/// The chain value covers the entry and all before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statement<'a> {
    pub cluster: ClusterId,
    pub shard: ShardId,
    pub tenant: TenantId,
    pub room: &'a str,
    pub epoch: u64,
    pub seq: u64,
    pub chain: Digest,
}

impl Statement<'_> {
    /// The prefix keeps the signature from being valid for anything else that a node signs.
    #[must_use]
    pub fn signed_bytes(&self) -> Vec<u8> {
        let Self { cluster, shard: ShardId(shard), tenant: TenantId(tenant), room, epoch, seq, chain } = self;
        format!("tigerchat.v1.receipt\0{cluster} {shard} {tenant} {room} {epoch} {seq} {chain}\n")
            .into_bytes()
    }
}

/// What follows the head in a replica's answer. The head has the room's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attestation {
    pub(crate) replica: ReplicaId,
    /// The shard's number of voters, or zero if this replica is not one.
    pub(crate) voters: u8,
    pub(crate) seq: u64,
    pub(crate) chain: Digest,
    pub(crate) key: [u8; 32],
    pub(crate) signature: [u8; 64],
}

impl Attestation {
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put(&self.replica.0.to_le_bytes())?;
        out.put_u8(self.voters)?;
        out.put_u64(self.seq)?;
        [&self.chain.0[..], &self.key, &self.signature].into_iter().try_for_each(|bytes| out.put(bytes))
    }

    pub(crate) fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (replica, voters, seq) =
            (ReplicaId(u16::from_le_bytes(fields.array()?)), fields.u8()?, fields.u64()?);
        Ok(Self {
            replica,
            voters,
            seq,
            chain: Digest(fields.array()?),
            key: fields.array()?,
            signature: fields.array()?,
        })
    }
}
