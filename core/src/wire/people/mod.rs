//! The commands, queries and events about users: profiles, blocks, mentions, inbox settings, exports and deletions.
//! Layouts are in `docs/reference/people-format.md`.

mod command;
mod deletion_mode;
pub(crate) mod devices;
pub(crate) mod direct;
mod query;
mod quotes;
pub(crate) mod repair;

pub(crate) use tigerchat_protocol::names::REPORTS;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

pub use self::command::PersonChange;
pub(crate) use self::command::{Deletion, Hiding, Level, Place};
pub(crate) use self::deletion_mode::{DeletionMode, RoomEffects};
pub(crate) use self::query::{AccountItem, Notice, PeopleQuery, Recipient, Scope, Search};
pub(crate) use self::quotes::Quote;
pub use self::quotes::Withdrawal;
use super::codec::{Malformed, Put, Reader};
use super::rooms::{META_MAX, Membership, flag, long_str};
use crate::pool::Full;
use crate::sha256::Pieces;
use crate::types::TenantId;

/// Maximum bytes of each field of a [`Profile`].
pub(crate) const PROFILE_MAX: [usize; 3] = [128, 512, META_MAX];
/// Maximum users that a message mentions, and mentions of a user that a room keeps.
pub(crate) const MENTIONS_MAX: usize = 50;
pub(crate) const MENTIONS_KEPT: usize = 99;
/// The kind of a [`PersonEvent`].
pub(super) const PERSON: u8 = 9;

/// A user's name, avatar and `meta`. An empty one is not set.
pub(crate) type Profile<'a> = [&'a str; 3];

pub(crate) fn decode_profile<'a>(fields: &mut Reader<'a>) -> Result<Profile<'a>, Malformed> {
    Ok([long_str(fields)?, long_str(fields)?, long_str(fields)?])
}

/// Stands for a tenant's user in the keys of rows.
pub(crate) type PersonId = [u8; 16];

/// It begins with the tenant, so that a shard can find the rows of a tenant that has left it.
pub(crate) fn person_id(tenant: TenantId, user: &str) -> PersonId {
    let mut pieces = Pieces::new();
    pieces.put(&tenant.0.to_be_bytes());
    pieces.put(user.as_bytes());

    let mut id: PersonId = *pieces.finalize().first_chunk().expect("32 bytes");
    id[..4].copy_from_slice(&tenant.0.to_be_bytes());
    id
}

/// The names of an encoded list.
pub(crate) fn names(list: &[u8]) -> impl Iterator<Item = &str> {
    let mut fields = Reader::new(list);
    core::iter::from_fn(move || fields.short_str().ok())
}

/// The part of a user's state in a room that nobody else sees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Personal {
    /// The room is hidden while it has had fewer messages than this.
    pub(crate) hidden_below: u64,
    pub(crate) is_silenced: bool,
    /// Unless the room is silenced, it notifies only of mentions.
    pub(crate) only_mentions: bool,
    /// The other user of this direct room has blocked them.
    pub(crate) is_blocked: bool,
    /// The sequences of the last messages that mention them, in ascending order.
    pub(crate) mentions: Vec<u64>,
}

/// What a client sees of a [`Personal`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Badge {
    pub(crate) mentions: u64,
    pub(crate) first_mention: Option<u64>,
    pub(crate) only_mentions: bool,
    pub(crate) is_hidden: bool,
    pub(crate) is_silenced: bool,
}

impl Personal {
    /// What a deleted user's name keeps: only the other user's block.
    pub(crate) fn after_deletion(&self) -> Self {
        Self { is_blocked: self.is_blocked, ..Self::default() }
    }

    #[inline(never)]
    pub(crate) fn badge(&self, state: &Membership) -> Badge {
        let passed = self.mentions.partition_point(|seq| *seq <= state.read || *seq < state.first);
        let mentions = (self.mentions.len() - passed) as u64;
        Badge {
            mentions,
            first_mention: self.mentions.get(passed).copied(),
            only_mentions: self.only_mentions,
            is_hidden: state.ordinal < self.hidden_below,
            is_silenced: self.is_silenced,
        }
    }

    #[inline(never)]
    pub(crate) fn set_mention(&mut self, seq: u64, is_on: bool) {
        match (self.mentions.binary_search(&seq), is_on) {
            (Err(at), true) => self.mentions.insert(at, seq),
            (Ok(at), false) => drop(self.mentions.remove(at)),
            _ => {}
        }
        if self.mentions.len() > MENTIONS_KEPT {
            self.mentions.remove(0);
        }
    }

    #[inline(never)]
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        out.put_u64(self.hidden_below)?;
        let count = self.mentions.len() as u8 + u8::from(self.only_mentions);
        out.put(&[self.is_silenced.into(), self.is_blocked.into(), count])?;

        // An earlier edge takes this for a mention that has been read.
        if self.only_mentions {
            out.put_u64(0)?;
        }
        self.mentions.iter().try_for_each(|seq| out.put_u64(*seq))
    }

    #[inline(never)]
    pub(crate) fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (hidden_below, is_silenced, is_blocked) = (fields.u64()?, flag(fields)?, flag(fields)?);
        let mut mentions = Vec::new();
        for _ in 0..fields.u8()? {
            mentions.push(fields.u64()?);
        }

        let only_mentions = mentions.first() == Some(&0);
        if only_mentions {
            mentions.remove(0);
        }
        Ok(Self { hidden_below, is_silenced, only_mentions, is_blocked, mentions })
    }
}

/// A feed event that only the edges of its user need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PersonEvent<'a> {
    pub(crate) tenant: TenantId,
    pub(crate) room: &'a str,
    pub(crate) user: &'a str,
    pub(crate) news: News,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum News {
    /// All but the mentions.
    Settings(Personal),
    Mention {
        seq: u64,
        is_on: bool,
    },
    /// The user's list of blocks has this version. The room is empty, unless the blocker is
    /// [unnamed](PersonEvent::unnamed_blocker).
    Blocks(u64),
}

impl<'a> PersonEvent<'a> {
    /// What stands in `room` if a repair knows only the blocker's id. `user` is then empty, and every edge gets the event.
    /// An edge of version 0.1.2 ignores this form, whereas a new kind would make it drop the op's other events.
    pub(crate) fn blocker_label(id: PersonId) -> String {
        format!("{:032x}", u128::from_be_bytes(id))
    }

    /// The id of an event that has a [label](Self::blocker_label) and no user.
    pub(crate) fn unnamed_blocker(&self) -> Option<PersonId> {
        let label = self.user.is_empty().then_some(self.room)?;
        u128::from_str_radix(label, 16).ok().map(u128::to_be_bytes)
    }

    #[inline(never)]
    pub(crate) fn encode(&self, feed: &mut Vec<u8>) -> Result<(), Full> {
        let mut out = alloc::vec![PERSON];
        out.put_u32(self.tenant.0)?;
        out.put_short(self.room.as_bytes())?;
        out.put_short(self.user.as_bytes())?;
        match &self.news {
            News::Mention { seq, is_on } => out.put_u8((*is_on).into()).and(out.put_u64(*seq))?,
            News::Settings(personal) => out.put_u8(2).and(personal.encode(&mut out))?,
            News::Blocks(version) => out.put_u8(3).and(out.put_u64(*version))?,
        }
        feed.put_long(&out)
    }

    pub(crate) fn is_next(reader: &Reader<'_>) -> bool {
        reader.rest().get(4) == Some(&PERSON)
    }

    #[inline(never)]
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut fields = Reader::new(reader.long()?);
        let (_kind, tenant) = (fields.u8()?, TenantId(fields.u32()?));
        let (room, user) = (fields.short_str()?, fields.short_str()?);
        let news = match fields.u8()? {
            code @ (0 | 1) => News::Mention { seq: fields.u64()?, is_on: code == 1 },
            2 => News::Settings(Personal::decode(&mut fields)?),
            3 => News::Blocks(fields.u64()?),
            _ => return Err(Malformed),
        };
        fields.finish().map(|()| Self { tenant, room, user, news })
    }
}
