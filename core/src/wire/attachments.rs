//! The commands and queries about attachments. Layouts are in `docs/reference/attachments-format.md`.

use alloc::format;
use alloc::string::String;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::codec::{Malformed, Put, Reader};
use super::global::EntryId;
use super::hex::{self, Hex};
use super::people::PersonId;
use super::rooms::{Action, Context, RoomCommand, Subject, fingerprint};
use super::stores::RecordChange;
use crate::errors::ErrorCode;
use crate::pool::Full;
use crate::types::TenantId;

/// Maximum attachments of a message.
pub(crate) const ATTACHMENTS_MAX: usize = 10;
/// Maximum uploads of a user on a shard that no message names yet.
pub(crate) const UNUSED_MAX: u64 = 1_000;
/// The bit of an id's `format` that marks a global room.
pub(crate) const GLOBAL: u8 = 0x80;

/// An id has all that is needed to find and serve its object, also in another region and after its room is gone.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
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
pub struct AttachmentId {
    /// The room's bucket, which decides the attachment's shard after a split.
    pub(crate) bucket: U16,
    /// The low bits of the cluster's original id.
    pub(crate) origin: U16,
    /// The number of the media type under which it is served, and [`GLOBAL`].
    pub(crate) format: u8,
    /// A digest of its room's identity.
    pub(crate) scope: [u8; 8],
    pub(crate) random: [u8; 11],
}

impl AttachmentId {
    /// The ids of an encoded list.
    pub(crate) fn all(list: &[u8]) -> &[Self] {
        <[Self]>::ref_from_bytes(list).unwrap_or_default()
    }

    #[inline(never)]
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut id = Self::default();
        hex::decode_into(text, id.as_mut_bytes()).map(|()| id)
    }

    /// A name that tells the files of one message apart. Those of all its files fit in the place of a user's name.
    pub(crate) fn short_name(&self) -> String {
        format!("{:x}", fingerprint(&format!("{}", Hex(self.as_bytes()))))
    }

    pub(crate) fn is_global(&self) -> bool {
        self.format & GLOBAL != 0
    }

    /// The name of its object. A tenant has another number in each region.
    #[inline(never)]
    pub(crate) fn object(&self, tenant: TenantId) -> String {
        let id = Hex(self.as_bytes());
        if self.is_global() { format!("global/{id}") } else { format!("{}/{id}", tenant.0) }
    }
}

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Upload {
    /// The shard completes it, and returns it in the place of the outcome's chain value.
    pub(crate) id: AttachmentId,
    pub(crate) size: U64,
    /// Only its edge reads it. For a forward, it begins with the id of the original.
    pub(crate) sha256: [u8; 32],
    /// For how many seconds a message may name it.
    pub(crate) keep_s: U32,
    /// The bytes that the tenant and the user may have on this shard.
    pub(crate) tenant_most: U64,
    pub(crate) user_most: U64,
}

impl Upload {
    /// The mark is in the id's scope, which a shard of any release overwrites.
    pub(crate) fn set_plain(&mut self, is_plain: bool) {
        self.id.scope[0] = is_plain.into();
    }

    /// Whether the client's request shows that the file is not encrypted.
    pub(crate) fn is_plain(&self) -> bool {
        self.id.scope[0] == 1
    }
}

/// An object whose upload a restore or a fork has lost, and its message, which has returned from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct Reclaim {
    pub(crate) id: AttachmentId,
    pub(crate) message: EntryId,
    pub(crate) size: U64,
}

impl Reclaim {
    /// The refusal for a message that was published without files. Another message may still have the file.
    pub(crate) const ONLY_QUOTED: ErrorCode = ErrorCode::ParentUnknown;
}

/// The edit that takes a file off the message `parent`.
///
/// The edit's body depends on when the edge has read the message. So the command's entry has [`Self::MARK`] and the file's
/// id as its body, by which a retry is recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRemoval<'a> {
    /// The room's epoch and head when the edge read the message.
    pub(crate) epoch: u64,
    pub(crate) head: u64,
    /// The fingerprint of the message's author.
    pub(crate) author: u64,
    /// That author's id.
    pub(crate) person: PersonId,
    /// The encoded id of the file, and then that of its preview if it has one.
    pub(crate) ids: &'a [u8],
    /// The message's current body without the file.
    pub(crate) body: &'a [u8],
}

impl<'a> FileRemoval<'a> {
    /// No JSON begins with it.
    pub(crate) const MARK: &'static [u8] = &[0];
    pub(crate) const IDS_MAX: usize = 2;

    #[cold]
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u64(self.epoch)?;
        out.put_u64(self.head)?;
        out.put_u64(self.author)?;
        out.put(&self.person)?;
        out.put_short(self.ids)?;
        out.put_long(self.body)
    }

    #[cold]
    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let epoch = fields.u64()?;
        let head = fields.u64()?;
        let author = fields.u64()?;
        let person = fields.array()?;
        let ids = fields.short()?;
        if !(1..=Self::IDS_MAX).contains(&AttachmentId::all(ids).len()) {
            return Err(Malformed);
        }

        Ok(Self { epoch, head, author, person, ids, body: fields.long()? })
    }
}

/// The limit that an upload exceeds. Its outcome has this in `seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UploadLimit {
    TenantBytes = 1,
    UserBytes = 2,
    Unused = 3,
    UnusedBytes = 4,
    /// Only an edge finds this one exceeded.
    UserTotal = 5,
}

/// The values of [`Garbage::removes`] besides zero. The second is for a file that nobody has erased, whose removal an edge
/// may postpone.
pub(crate) const REMOVE: u8 = 1;
pub(crate) const REMOVE_OR_POSTPONE: u8 = 2;

/// What a sweep has found. Each part is optional.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Garbage {
    pub(crate) tenant: U32,
    pub(crate) id: AttachmentId,
    /// Whether the object is to be removed, and then the attachment's rows.
    pub(crate) removes: u8,
    pub(crate) forgets: u8,
    /// The second at which its upload was due.
    pub(crate) due_s: U64,
    /// An erased message that has no further attachment.
    pub(crate) slot: U32,
    pub(crate) position: U64,
}

impl Garbage {
    pub(crate) fn object(&self) -> String {
        self.id.object(TenantId(self.tenant.get()))
    }

    pub(crate) fn all(list: &[u8]) -> &[Self] {
        <[Self]>::ref_from_bytes(list).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttachmentChange<'a> {
    Upload(&'a Upload),
    /// Drops the rows of encoded [`Garbage`], as far as the interval has space. The outcome's `seq` counts the items.
    Forget(&'a [u8]),
    /// Like `Forget`, but the items that may be postponed become due after the delay.
    Postpone {
        garbage: &'a [u8],
        delay_s: u32,
    },
    Record(&'a RecordChange),
    /// Like `Upload`, with the most bytes of the user's unused uploads. The outcome's `seq` is the second at which it is due.
    LimitedUpload {
        upload: &'a Upload,
        unused_most: u64,
    },
    /// Ends an upload, if it is the user's and unused.
    Cancel(&'a AttachmentId),
    /// Gives a message its file back, unless the file has ended.
    Reclaim(&'a Reclaim),
}

impl<'a> AttachmentChange<'a> {
    #[doc(hidden)]
    #[must_use]
    pub fn is_cancellation(&self) -> bool {
        matches!(self, Self::Cancel(_))
    }

    /// The command for a change that concerns no single room.
    pub(crate) fn of_shard(self) -> RoomCommand<'a> {
        let subject = Subject { tenant: TenantId(0), room: "", user: "" };
        let context = Context { is_admin: true, ..Context::default() };
        RoomCommand { context, action: Action::Attachment(subject, self) }
    }

    #[cold]
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        let (code, bytes) = match *self {
            Self::Upload(upload) => (1, upload.as_bytes()),
            Self::Forget(garbage) => (2, garbage),
            Self::Postpone { garbage, .. } => (3, garbage),
            Self::Record(change) => (4, change.as_bytes()),
            Self::LimitedUpload { upload, .. } => (5, upload.as_bytes()),
            Self::Cancel(id) => (6, id.as_bytes()),
            Self::Reclaim(reclaim) => (7, reclaim.as_bytes()),
        };
        out.put_u8(code)?;
        out.put_long(bytes)?;
        match *self {
            Self::Postpone { delay_s, .. } => out.put_u32(delay_s),
            Self::LimitedUpload { unused_most, .. } => out.put_u64(unused_most),
            _ => Ok(()),
        }
    }

    #[cold]
    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        match (fields.u8()?, fields.long()?) {
            (1, upload) => Upload::ref_from_bytes(upload).map(Self::Upload).map_err(|_| Malformed),
            (2, garbage) => Ok(Self::Forget(garbage)),
            (3, garbage) => Ok(Self::Postpone { garbage, delay_s: fields.u32()? }),
            (4, change) => RecordChange::ref_from_bytes(change).map(Self::Record).map_err(|_| Malformed),
            (5, upload) => {
                let upload = Upload::ref_from_bytes(upload).map_err(|_| Malformed)?;
                Ok(Self::LimitedUpload { upload, unused_most: fields.u64()? })
            }
            (6, id) => AttachmentId::ref_from_bytes(id).map(Self::Cancel).map_err(|_| Malformed),
            (7, reclaim) => Reclaim::ref_from_bytes(reclaim).map(Self::Reclaim).map_err(|_| Malformed),
            _ => Err(Malformed),
        }
    }
}

/// A page of a sweep.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Sweep {
    /// As in the ids that this cluster makes.
    pub(crate) origin: U16,
    /// The edge's time, in Unix nanoseconds.
    pub(crate) now: U64,
    /// What retention or a deletion had removed by this op has been swept.
    pub(crate) since: U64,
    /// The most bytes of garbage. Its lowest bit is [`Self::CHECKS_OWNERS`].
    pub(crate) space: U32,
}

impl Sweep {
    /// The edge removes only objects that its cluster owns. An edge of 0.1.2 does not check that, and its space is even.
    pub(crate) const CHECKS_OWNERS: u32 = 1;

    pub(crate) fn checks_owners(&self) -> bool {
        self.space.get() & Self::CHECKS_OWNERS != 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttachmentQuery<'a> {
    /// The head has `older` if an attachment is served. If only another region can have its row, the answer has the
    /// entry `seq` instead. From release 4, the numbers of a served one are its size and 1. A backend that gives no `seq`
    /// also finds an unused upload, with 2 in place of 1.
    Find { tenant: TenantId, room: &'a str, id: &'a AttachmentId, seq: u64 },
    /// Three items: the next cursor, each tenant's stored bytes, and [`Garbage`]. The first and the last cursor are empty.
    /// The head has `older` if an upload is due by the edge's time, but not yet by the shard's.
    /// From release 4, a fourth item describes the shard's store.
    Sweep { sweep: &'a Sweep, cursor: &'a [u8] },
    /// An [`AttachmentPage`](super::stores::AttachmentPage). The head has `older` if the shard is under a directory.
    List { cursor: &'a [u8] },
    /// The head's numbers are the bytes of a user's attachments, and of the unused ones among them.
    Usage { tenant: TenantId, owner: u64 },
    /// A [`ListedCopy`](super::stores::ListedCopy) for each global room from a slot on. The head's first number is the next slot.
    Copies { from: u32 },
}

const FIND: u8 = 31;
const SWEEP: u8 = 32;
const LIST: u8 = 45;
const USAGE: u8 = 46;
const COPIES: u8 = 47;

impl<'a> AttachmentQuery<'a> {
    #[cold]
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        match *self {
            Self::Find { tenant, room, id, seq } => {
                out.put_u8(FIND)?;
                out.put(id.as_bytes())?;
                out.put_u32(tenant.0)?;
                out.put_short(room.as_bytes())?;
                out.put_u64(seq)
            }
            Self::Usage { tenant, owner } => {
                out.put_u8(USAGE)?;
                out.put_u32(tenant.0)?;
                out.put_u64(owner)
            }
            Self::Copies { from } => out.put_u8(COPIES).and_then(|()| out.put_u32(from)),
            Self::List { cursor } => out.put_u8(LIST).and_then(|()| out.put(cursor)),
            Self::Sweep { sweep, cursor } => {
                out.put_u8(SWEEP)?;
                out.put(sweep.as_bytes())?;
                out.put(cursor)
            }
        }
    }

    pub(crate) fn decode(query: &'a [u8]) -> Result<Self, Malformed> {
        match query.split_first() {
            Some((&FIND, rest)) => {
                let (id, rest) = AttachmentId::ref_from_prefix(rest).map_err(|_| Malformed)?;
                let mut fields = Reader::new(rest);
                let (tenant, room, seq) = (TenantId(fields.u32()?), fields.short_str()?, fields.u64()?);
                fields.finish().map(|()| Self::Find { tenant, room, id, seq })
            }
            Some((&USAGE, rest)) => {
                let mut fields = Reader::new(rest);
                let query = Self::Usage { tenant: TenantId(fields.u32()?), owner: fields.u64()? };
                fields.finish().map(|()| query)
            }
            Some((&COPIES, rest)) => {
                let mut fields = Reader::new(rest);
                let query = Self::Copies { from: fields.u32()? };
                fields.finish().map(|()| query)
            }
            Some((&LIST, cursor)) if cursor.len() <= CURSOR_MAX => Ok(Self::List { cursor }),
            Some((&SWEEP, rest)) => {
                let (sweep, cursor) = Sweep::ref_from_prefix(rest).map_err(|_| Malformed)?;
                if cursor.len() <= CURSOR_MAX { Ok(Self::Sweep { sweep, cursor }) } else { Err(Malformed) }
            }
            _ => Err(Malformed),
        }
    }
}

/// A cursor is the key of a row.
const CURSOR_MAX: usize = 1 + 4 + 8 + size_of::<AttachmentId>();
