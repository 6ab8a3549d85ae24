//! The commands and queries that repair a shard after a fork. The commands need release 4. Before that, an answer has `older`.
//!
//! Invariant: a command names the time or the position up to which it reaches, so it is safe to repeat it at any time.
//! Users are named by their ids, because the rows that a repair is derived from have no names.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{DeletionMode, PeopleQuery, PersonChange, PersonId};
use crate::pool::Full;
use crate::types::{ClusterId, TenantId};
use crate::wire::chat::Key;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::rooms::{Action, Context, Guard, Guarded, RoomCommand, Subject, flag};

pub(crate) const FITS: &str = "a vector grows, and names are short";
/// The author of repeated changes.
pub(crate) const OPERATOR: &str = "operator";
/// The end of a repeated change's key. Its author is no evidence, because a backend may have the same name.
pub(crate) const REPEATED: [u8; 4] = *b"redo";
/// The most rows in one answer.
pub(crate) const ROWS_MAX: u32 = 128;
/// The most users whose remains are searched at once.
pub(crate) const DELETED_MAX: u32 = 32;
/// A greater lead of a deletion's id over a shard's time is no ordinary skew between shards. In nanoseconds.
const SKEW_MAX: u64 = 60_000_000_000;

/// The command's user is the name that belongs to its id, or empty if that name is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair<'a> {
    /// Sets a block, unless it has a later stamp. `is_home` marks the tenant's first shard.
    Block {
        blocker: PersonId,
        user: &'a str,
        is_on: bool,
        stamp: u64,
        is_home: bool,
    },
    /// Repeats a deletion on the first shard, and makes a comparison due, which removes the rest. It replaces a later
    /// deletion only with `adds_erasure`, and if that deletion did not erase.
    DeleteUser {
        deleted: Deleted,
        adds_erasure: bool,
    },
    /// Records on another shard that a deletion has passed it. Without a name, it records that a comparison has.
    NoteDeletion(Deleted),
    /// Revokes the tokens that were issued before a time.
    Revoke {
        before_ms: u64,
    },
    RemoveDevice {
        owner: PersonId,
        added: u64,
    },
    /// Removes a local room's entries up to a sequence.
    Cut {
        epoch: u64,
        through: u64,
    },
    /// Replaces the tenant's record, if that still has this round.
    Compare(Comparison),
}

/// A user's deletion, which covers what they had until `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Deleted {
    pub(crate) person: PersonId,
    pub(crate) time: U64,
    pub(crate) mode: DeletionMode,
    /// The id by which shards recognize it. A repeat may end before this time.
    pub(crate) id: U64,
}

impl Deleted {
    /// A deletion that covers everything up to its id.
    pub(crate) fn whole(person: PersonId, id: u64, mode: DeletionMode) -> Self {
        Self { person, time: id.into(), mode, id: id.into() }
    }

    pub(crate) fn is_far_ahead_of(&self, time: u64) -> bool {
        self.time.get().saturating_sub(time) > SKEW_MAX
    }

    /// Ends it at a shard's time if it is far ahead of that. A time from a wrong clock would reach the name's next user.
    pub(crate) fn seen_at(self, time: u64) -> Self {
        if self.is_far_ahead_of(time) { Self { time: time.into(), ..self } } else { self }
    }

    /// Whether a repeat of `other` may reach no further. A deletion that ends long before its id is never extended.
    pub(crate) fn settles(&self, other: &Self) -> bool {
        self.time >= other.time || (self.id == other.id && self.ends_early())
    }

    pub(crate) fn ends_early(&self) -> bool {
        self.id.get().saturating_sub(self.time.get()) > SKEW_MAX
    }
}

/// The record on a tenant's first shard of the last comparison of its shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub struct Comparison {
    /// The id that clients saw then. Every fork and restore changes that id.
    pub(crate) cluster: U128,
    /// How often the record has changed.
    pub(crate) round: U64,
    /// An edge is at work.
    pub(crate) is_claimed: u8,
    /// A deletion has been repeated since.
    pub(crate) has_repeats: u8,
}

impl Comparison {
    pub(crate) fn is_due(&self, cluster: ClusterId, shards: usize) -> bool {
        self.has_repeats > 0 || (shards > 1 && self.cluster != cluster.0)
    }
}

/// Reads a value of a fixed size.
pub(crate) fn take<T: FromBytes>(fields: &mut Reader<'_>) -> Result<T, Malformed> {
    T::read_from_bytes(fields.take(size_of::<T>())?).map_err(|_| Malformed)
}

/// Whether the entry with this key repeats a lost change.
pub(crate) fn is_repeat(key: Key) -> bool {
    key.is_opaque() && key.0.ends_with(&REPEATED)
}

/// Encodes a command that has every right in its tenant.
#[inline(never)]
pub(crate) fn admin_command(action: Action<'_>, guard: Option<Guard<'_>>) -> Vec<u8> {
    let context = Context { is_admin: true, ..Context::default() };
    let mut bytes = Vec::new();
    Guarded { terms: None, guard, command: RoomCommand { context, action } }.encode(&mut bytes).expect(FITS);
    bytes
}

/// The body of an entry that changes a member. `value` is JSON.
pub(crate) fn member_body(user: &str, field: &str, value: &str) -> String {
    format!(r#"{{"user":{},"{field}":{value}}}"#, serde_json::to_string(user).expect(FITS))
}

impl<'a> Repair<'a> {
    pub(crate) fn command(self, subject: Subject<'_>) -> Vec<u8> {
        admin_command(Action::Person(subject, PersonChange::Repair(self)), None)
    }

    #[cold]
    pub(super) fn to_bytes(self) -> Result<Vec<u8>, Full> {
        let mut out = Vec::new();
        match self {
            Self::Block { blocker, user, is_on, stamp, is_home } => {
                out.put(&[1, is_on.into(), is_home.into()])?;
                out.put(&blocker)?;
                out.put_u64(stamp)?;
                out.put_short(user.as_bytes())
            }
            Self::DeleteUser { deleted, adds_erasure } => {
                out.put(&[2, adds_erasure.into()]).and(out.put(deleted.as_bytes()))
            }
            Self::NoteDeletion(deleted) => out.put_u8(3).and(out.put(deleted.as_bytes())),
            Self::Revoke { before_ms } => out.put_u8(4).and(out.put_u64(before_ms)),
            Self::RemoveDevice { owner, added } => out.put_u8(5).and(out.put(&owner)).and(out.put_u64(added)),
            Self::Cut { epoch, through } => out.put_u8(6).and(out.put_u64(epoch)).and(out.put_u64(through)),
            Self::Compare(record) => out.put_u8(7).and(out.put(record.as_bytes())),
        }?;
        Ok(out)
    }

    #[cold]
    pub(super) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match fields.u8()? {
            1 => Self::Block {
                is_on: flag(fields)?,
                is_home: flag(fields)?,
                blocker: fields.array()?,
                stamp: fields.u64()?,
                user: fields.short_str()?,
            },
            2 => Self::DeleteUser { adds_erasure: flag(fields)?, deleted: take(fields)? },
            3 => Self::NoteDeletion(take(fields)?),
            4 => Self::Revoke { before_ms: fields.u64()? },
            5 => Self::RemoveDevice { owner: fields.array()?, added: fields.u64()? },
            6 => Self::Cut { epoch: fields.u64()?, through: fields.u64()? },
            7 => Self::Compare(take(fields)?),
            _ => return Err(Malformed),
        })
    }
}

/// The kinds of [`UserRow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UserTable {
    /// The name is that of the blocked user, and the flag says that the block is in force.
    Blocks,
    /// The name is the user's own, and is empty on the first shard. The flag says that the deletion erases.
    Deletions,
    /// The name is the device's slot.
    Devices,
}

/// A row of a user, with the time at which it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UserRow {
    pub(crate) person: PersonId,
    pub(crate) name: String,
    pub(crate) time: u64,
    pub(crate) flag: bool,
    /// It is the row of a deletion that spares the settings of shared rooms.
    pub(crate) keeps_settings: bool,
    /// The index of the tenant's shard that a running deletion has reached.
    pub(crate) running_at: Option<u16>,
    /// The id of a deletion, whose `time` is that up to which it reaches.
    pub(crate) deletion_id: u64,
}

impl UserRow {
    /// Rows are listed in the order of these keys.
    pub(crate) fn key(&self) -> Vec<u8> {
        [&self.person[..], self.name.as_bytes()].concat()
    }

    /// The key from which the next page is listed.
    pub(crate) fn next_key(&self) -> Vec<u8> {
        [&self.person[..], self.name.as_bytes(), &[0]].concat()
    }

    pub(crate) fn as_deleted(&self) -> Deleted {
        Deleted {
            person: self.person,
            time: self.time.into(),
            mode: DeletionMode::erasing(self.flag).keeping_settings(self.keeps_settings),
            id: self.deletion_id.into(),
        }
    }

    pub(crate) fn as_block(&self, is_home: bool) -> Repair<'_> {
        Repair::Block { blocker: self.person, user: &self.name, is_on: self.flag, stamp: self.time, is_home }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        out.put(&self.person)?;
        out.put_short(self.name.as_bytes())?;
        out.put_u64(self.time)?;
        out.put(&[self.flag.into(), self.keeps_settings.into()])?;
        out.put_u16(self.running_at.map_or(0, |index| index + 1))?;
        out.put_u64(self.deletion_id)
    }

    pub(crate) fn decode_all(mut items: Reader<'_>) -> Result<Vec<Self>, Malformed> {
        let mut rows = Vec::new();
        while !items.is_empty() {
            rows.push(Self {
                person: items.array()?,
                name: items.short_str()?.into(),
                time: items.u64()?,
                flag: flag(&mut items)?,
                keeps_settings: flag(&mut items)?,
                running_at: items.u16()?.checked_sub(1),
                deletion_id: items.u64()?,
            });
        }
        Ok(rows)
    }
}

/// What protects a room, and what restricts one of its users.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Standing {
    pub(crate) epoch: U64,
    pub(crate) first: U64,
    pub(crate) head: U64,
    /// The time of the last message, also if that has expired. It is zero if the room has never had members.
    pub(crate) last_time: U64,
    pub(crate) owners: U64,
    pub(crate) retain_bytes: U64,
    pub(crate) retains_until_read: u8,
    pub(crate) is_immutable: u8,
    pub(crate) is_open: u8,
    pub(crate) is_global: u8,
    /// This cluster decides on the room's settings and deletion.
    pub(crate) is_home: u8,
    pub(crate) may_moderate: u8,
    pub(crate) role: u8,
    /// The user has left as a reader, and so cannot write.
    pub(crate) stays_reader: u8,
    pub(crate) joined: U64,
    pub(crate) muted_until: U64,
}

/// How far a search for the remains of deleted users has come. The name of the last member that was passed follows.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct RemainsPlace {
    pub(crate) slot: U32,
    /// The next position in that room, or zero while its members are searched.
    pub(crate) next: U64,
}

/// The answer to [`RepairQuery::Remains`].
pub(crate) struct RemainsPage<'a> {
    pub(crate) commands: Vec<&'a [u8]>,
    pub(crate) next_place: &'a [u8],
}

impl<'a> RemainsPage<'a> {
    pub(crate) fn decode(mut items: Reader<'a>) -> Result<Self, Malformed> {
        let mut commands = Vec::from_iter(core::iter::from_fn(|| items.long().ok()));
        let next_place = commands.pop().ok_or(Malformed)?;
        for command in &commands {
            Guarded::decode(&mut Reader::new(command))?;
        }
        Ok(Self { commands, next_place })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairQuery<'a> {
    /// The tenant's [`Comparison`].
    Comparison,
    /// [`UserRow`]s from a key on.
    Rows { table: UserTable, from: &'a [u8], limit: u32 },
    /// The name of a blocker, if one of the user's direct rooms from a slot on has it. The head's first thread field is
    /// the next slot. The second is 1 if the pair has a direct room in which the user is not blocked.
    Blocker { blocker: PersonId, user: &'a str, from: u32 },
    /// A [`Standing`], or nothing if there is no such room.
    Standing { room: &'a str, user: &'a str },
    /// The head's first thread field is the time before which the user's tokens are revoked.
    Revocation { user: &'a str },
    /// The commands that remove the memberships and entries of some [`Deleted`] users, and last the next place. Each item has
    /// its length. An empty place is the start. The head's first thread field has a bit for each user who needs a note.
    Remains { deleted: &'a [u8], place: &'a [u8], salt: [u8; 16] },
    /// The ids of a message's files. The head's first thread field is the sequence of the entry with its current body.
    /// The second is 1 if the room is encrypted.
    Files { room: &'a str, seq: u64 },
}

impl<'a> RepairQuery<'a> {
    /// The bytes of a [`PeopleQuery::Repair`].
    #[cold]
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let mut out = Vec::new();
        let written = match self {
            Self::Comparison => out.put_u8(1),
            Self::Rows { table, from, limit } => {
                out.put(&[2, table as u8]).and(out.put_long(from)).and(out.put_u32(limit))
            }
            Self::Blocker { blocker, user, from } => out
                .put_u8(3)
                .and(out.put(&blocker))
                .and(out.put_short(user.as_bytes()))
                .and(out.put_u32(from)),
            Self::Standing { room, user } => {
                out.put_u8(4).and(out.put_short(room.as_bytes())).and(out.put_short(user.as_bytes()))
            }
            Self::Revocation { user } => out.put_u8(5).and(out.put_short(user.as_bytes())),
            Self::Remains { deleted, place, salt } => {
                out.put_u8(6).and(out.put_long(deleted)).and(out.put_long(place)).and(out.put(&salt))
            }
            Self::Files { room, seq } => {
                out.put_u8(7).and(out.put_short(room.as_bytes())).and(out.put_u64(seq))
            }
        };
        written.expect(FITS);
        out
    }

    /// The whole query, as a shard takes it.
    pub(crate) fn for_tenant(self, tenant: TenantId) -> Vec<u8> {
        let mut out = Vec::new();
        PeopleQuery::Repair { tenant, query: &self.to_bytes() }.encode(&mut out).expect(FITS);
        out
    }

    #[cold]
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        const TABLES: [UserTable; 3] = [UserTable::Blocks, UserTable::Deletions, UserTable::Devices];

        let mut fields = Reader::new(bytes);
        let query = match fields.u8()? {
            1 => Self::Comparison,
            2 => Self::Rows {
                table: *TABLES.get(usize::from(fields.u8()?)).ok_or(Malformed)?,
                from: fields.long()?,
                limit: fields.u32()?,
            },
            3 => Self::Blocker { blocker: fields.array()?, user: fields.short_str()?, from: fields.u32()? },
            4 => Self::Standing { room: fields.short_str()?, user: fields.short_str()? },
            5 => Self::Revocation { user: fields.short_str()? },
            6 => Self::Remains { deleted: fields.long()?, place: fields.long()?, salt: fields.array()? },
            7 => Self::Files { room: fields.short_str()?, seq: fields.u64()? },
            _ => return Err(Malformed),
        };
        fields.finish().map(|()| query)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_repair_survives_encoding_and_no_prefix_is_one() {
        let deleted = Deleted::whole([1; 16], 2, DeletionMode::erasing(true));
        for repair in [
            Repair::Block { blocker: [1; 16], user: "bob", is_on: true, stamp: 3, is_home: false },
            Repair::DeleteUser { deleted, adds_erasure: true },
            Repair::NoteDeletion(deleted),
            Repair::Revoke { before_ms: 4 },
            Repair::RemoveDevice { owner: [5; 16], added: 6 },
            Repair::Cut { epoch: 7, through: 8 },
            Repair::Compare(Comparison { is_claimed: 1, ..Comparison::default() }),
        ] {
            let bytes = repair.to_bytes().unwrap();
            assert_eq!(Repair::decode(&mut Reader::new(&bytes)), Ok(repair));
            assert!((0..bytes.len()).all(|end| Repair::decode(&mut Reader::new(&bytes[..end])).is_err()));
        }
    }
}
