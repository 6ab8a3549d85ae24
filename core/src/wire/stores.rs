//! The ties between a cluster and its object store: a shard's record, the markers in the store, and the list of a shard's
//! attachments. Layouts are in `docs/reference/attachments-format.md`.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::attachments::{AttachmentChange, AttachmentId, AttachmentQuery};
use super::codec::{Malformed, Put, Reader};
use super::entry::Digest;
use super::hex;
use super::rooms::{Action, RoomCommand};
use super::rules::Rules;
use crate::pool::Full;
use crate::types::{ClusterId, TenantId};

/// The prefix of all markers.
pub const MARKERS: &str = "tigerchat/";
/// With a cluster's id, the marker that shows that the cluster uses the store.
pub const CLUSTER_MARKERS: &str = "tigerchat/clusters/";
/// With an [`Origin`], the marker that names the owner of that origin's objects.
pub const OWNER_MARKERS: &str = "tigerchat/owners/";
/// The prefix of each [`abandoned_marker`].
pub const ABANDONED_MARKERS: &str = "tigerchat/abandoned/";
/// The prefix of each [`witness_marker`].
pub const WITNESS_MARKERS: &str = "tigerchat/edges/";

/// The marker that an edge writes into its store.
#[must_use]
pub fn witness_marker(witness: u64) -> String {
    format!("{WITNESS_MARKERS}{witness:016x}")
}

/// The marker that shows that a fork has replaced the history in which clients saw `cluster` under the id `history`.
#[must_use]
pub fn abandoned_marker(cluster: ClusterId, history: ClusterId) -> String {
    format!("{ABANDONED_MARKERS}{cluster}-{history}")
}

/// The low bits of the original id of the cluster that took an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin(pub u16);

impl Origin {
    #[must_use]
    pub fn of(cluster: ClusterId) -> Self {
        Self(cluster.0 as u16)
    }

    #[must_use]
    pub fn marker(self) -> String {
        format!("{OWNER_MARKERS}{:04x}", self.0)
    }

    /// Whether `cluster` may remove this origin's objects. `marker` is the content of its marker, if the store has one.
    #[must_use]
    pub fn is_owned_by(self, cluster: ClusterId, marker: Option<&str>) -> bool {
        match marker {
            Some(owner) => owner == cluster.to_string(),
            None => self == Self::of(cluster),
        }
    }
}

/// The store in an edge's configuration. Neither number is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    /// Names the edge's marker. Another edge that can read this marker has the same store, or a copy of it.
    pub witness: u64,
    /// A digest of the bucket and the prefix.
    pub location: u32,
}

impl StoreIdentity {
    #[must_use]
    pub fn new(cluster: ClusterId, node: &str, endpoint: &str, location: &str) -> Self {
        let digest = |text: &str| {
            u64::from_le_bytes(*Digest::of(text.as_bytes()).0.first_chunk().expect("32 bytes")) | 1
        };
        Self {
            witness: digest(&format!("{cluster} {node} {endpoint} {location}")),
            location: digest(location) as u32,
        }
    }
}

/// The digests of the locations under which edges may change a shard's objects. Zero stands for none.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Locations {
    pub first: U32,
    /// The replicated bucket of a standby region, if it has another name.
    pub replica: U32,
}

impl Locations {
    #[must_use]
    pub fn allow(&self, store: StoreIdentity) -> bool {
        self.first.get() == 0 || [self.first.get(), self.replica.get()].contains(&store.location)
    }
}

/// The store that has a shard's objects. It is all zeros until one is recorded.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct StoreRecord {
    pub witness: U64,
    pub locations: Locations,
}

impl StoreRecord {
    #[must_use]
    pub fn of(store: StoreIdentity) -> Self {
        let locations = Locations { first: store.location.into(), replica: 0.into() };
        Self { witness: store.witness.into(), locations }
    }

    #[must_use]
    pub fn is_set(&self) -> bool {
        self.witness.get() != 0
    }
}

/// Replaces a shard's record, if it is still `old`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct RecordChange {
    pub old: StoreRecord,
    pub new: StoreRecord,
}

impl RecordChange {
    #[must_use]
    pub fn command(&self) -> RoomCommand<'_> {
        AttachmentChange::Record(self).of_shard()
    }

    #[must_use]
    pub fn of(action: &Action<'_>) -> Option<Self> {
        match *action {
            Action::Attachment(_, AttachmentChange::Record(change)) => Some(*change),
            _ => None,
        }
    }
}

/// The name of an attachment's object.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
pub struct ObjectName {
    /// Zero in a global room.
    tenant: U32,
    pub(crate) id: AttachmentId,
}

impl ObjectName {
    pub(crate) fn new(tenant: TenantId, id: AttachmentId) -> Self {
        Self { tenant: if id.is_global() { 0 } else { tenant.0 }.into(), id }
    }

    /// `None` unless an edge could have signed exactly this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (tenant, digits) = text.split_once('/')?;
        let mut id = AttachmentId::default();
        hex::decode_into(digits, id.as_mut_bytes())?;

        let name = Self::new(TenantId(tenant.parse().unwrap_or(0)), id);
        (name.id.object(TenantId(name.tenant.get())) == text).then_some(name)
    }

    /// The object that a command gives back to its message.
    #[must_use]
    pub fn reclaimed_by(action: &Action<'_>) -> Option<Self> {
        match *action {
            Action::Attachment(subject, AttachmentChange::Reclaim(it)) => {
                Some(Self::new(subject.tenant, it.id))
            }
            _ => None,
        }
    }

    #[must_use]
    pub fn origin(&self) -> Origin {
        Origin(self.id.origin.get())
    }

    pub(crate) fn is_global(&self) -> bool {
        self.id.is_global()
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id.object(TenantId(self.tenant.get())))
    }
}

/// An attachment that a shard knows. With neither flag, it has ended.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct ListedAttachment {
    pub(crate) name: ObjectName,
    pub(crate) is_served: u8,
    pub(crate) is_unused: u8,
}

/// A shard's copy of a global room.
pub(crate) struct ListedCopy<'a> {
    pub(crate) tenant: TenantId,
    pub(crate) room: &'a str,
    pub(crate) epoch: u64,
    /// This region's index in the room.
    pub(crate) region: u8,
    /// It has caught up with every attached peer.
    pub(crate) has_all_entries: bool,
    /// The scopes that the ids of its attachments can have.
    pub(crate) scopes: &'a [u8],
}

impl<'a> ListedCopy<'a> {
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u32(self.tenant.0)?;
        out.put_short(self.room.as_bytes())?;
        out.put_u64(self.epoch)?;
        out.put(&[self.region, self.has_all_entries.into()])?;
        out.put_long(self.scopes)
    }

    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            tenant: TenantId(fields.u32()?),
            room: fields.short_str()?,
            epoch: fields.u64()?,
            region: fields.u8()?,
            has_all_entries: fields.u8()? != 0,
            scopes: fields.long()?,
        })
    }
}

/// A page of the list of a shard's attachments. An attachment may be listed twice.
#[derive(Clone, Copy, Debug)]
pub struct AttachmentPage<'a> {
    /// The cursor of the next page, which is empty after the last.
    pub next: &'a [u8],
    pub record: StoreRecord,
    pub attachments: &'a [ListedAttachment],
}

impl<'a> AttachmentPage<'a> {
    /// Whether a shard of this release lists its attachments, and takes a [`RecordChange`].
    #[must_use]
    pub fn is_in_release(release: u32) -> bool {
        Rules::of(release).recorded_stores
    }

    /// The query for the page at `cursor`, which is empty at first.
    #[must_use]
    pub fn query(cursor: &[u8]) -> Vec<u8> {
        let mut query = Vec::new();
        AttachmentQuery::List { cursor }.encode(&mut query).expect("a Vec is never full");
        query
    }

    /// Whether a query lists a shard's attachments, or the global rooms that they may belong to.
    #[must_use]
    pub fn is_query(query: &[u8]) -> bool {
        matches!(
            AttachmentQuery::decode(query),
            Ok(AttachmentQuery::List { .. } | AttachmentQuery::Copies { .. })
        )
    }

    pub fn decode(items: &'a [u8]) -> Result<Self, Malformed> {
        let mut items = Reader::new(items);
        Ok(Self {
            next: items.long()?,
            record: StoreRecord::read_from_bytes(items.long()?).map_err(|_| Malformed)?,
            attachments: <[ListedAttachment]>::ref_from_bytes(items.long()?).map_err(|_| Malformed)?,
        })
    }
}
