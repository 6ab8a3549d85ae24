//! The commands for rooms, members, edits and reactions, and the context that any command can carry.
//!
//! Invariant: a command of release 1 without a context is encoded as in release 1.

use alloc::vec::Vec;

use super::{
    Capacity, Guarded, KIND_EDIT, KIND_HANDSHAKE, KIND_MEMBER, KIND_REACTION, KIND_ROOM, Length, Role,
    RoomKind, flag, long_str, optional, put_optional,
};
use crate::pool::Full;
use crate::types::TenantId;
use crate::wire::attachments::{AttachmentChange, FileRemoval};
use crate::wire::chat::{Command, Erase, KIND_MESSAGE, Publish};
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::global::GlobalChange;
use crate::wire::people::{PersonChange, Quote};
use crate::wire::splits::SplitStep;

/// The command kind under which all of these are encoded.
const EXTENDED: u8 = 7;

/// A mutation of any release, as stored in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomCommand<'a> {
    pub context: Context,
    pub action: Action<'a>,
}

/// What the edge knows about the user of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The user has every right in every room of the tenant.
    pub is_admin: bool,
    pub quotas: Quotas,
}

/// The percentage of each of the shard's tables that a tenant or one user may fill. Zero means no quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    pub tenant_percent: u8,
    pub user_percent: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject<'a> {
    pub tenant: TenantId,
    pub room: &'a str,
    pub user: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action<'a> {
    /// A command of release 1.
    Plain(Command<'a>),
    /// A change, and the entry that describes it in the room.
    Entry(Publish<'a>, Change<'a>),
    /// An erasure of another user's message, which takes a moderator.
    Moderate(Erase<'a>),
    /// Deletes the room if it has this epoch.
    Delete(Subject<'a>, u64),
    /// Moves the user's read marker forward.
    Read(Subject<'a>, Marker),
    /// Revokes the user's tokens, or the tenant's if the user is empty, and remembers that for this many seconds.
    Revoke(Subject<'a>, u32),
    /// Raises the sizes of tables. Zero leaves a size as it is.
    Grow(Capacity),
    /// Adds the tables of the change stream, unless the shard has them.
    TrackChanges,
    /// Changes the user's profile, blocks or inbox, or deletes them.
    #[doc(hidden)]
    Person(Subject<'a>, PersonChange<'a>),
    /// A step in a split of this tenant.
    #[doc(hidden)]
    Split(TenantId, SplitStep<'a>),
    /// A relay's command for a global room.
    #[doc(hidden)]
    Global(Subject<'a>, GlobalChange<'a>),
    /// An upload to a room, or a step of a sweep.
    #[doc(hidden)]
    Attachment(Subject<'a>, AttachmentChange<'a>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change<'a> {
    Create {
        kind: RoomKind,
        settings: Settings<'a>,
        members: MemberList<'a>,
    },
    Update(Settings<'a>),
    /// Sets a user's role, or mutes them for some seconds: zero ends that, and `u32::MAX` is for ever. From
    /// [`STRICT_RELEASE`](super::STRICT_RELEASE) on, a change with neither adds a user who has no role.
    Member {
        user: &'a str,
        role: Option<Role>,
        mute_s: Option<u32>,
    },
    /// The entry's user wrote the message `parent`, which was not erased when the room had this epoch and head.
    Edit {
        epoch: u64,
        head: u64,
    },
    /// As for an edit, but the message may be anyone's.
    React {
        epoch: u64,
        head: u64,
        emoji: &'a str,
        is_on: bool,
    },
    #[doc(hidden)]
    RemoveFile(FileRemoval<'a>),
    /// Adds a message to the room of reports, which it creates if necessary.
    Report,
    /// A report with a copy of the reported body.
    #[doc(hidden)]
    QuotingReport(Quote<'a>),
    /// Ends the membership of the entry's user, who is being deleted.
    Depart,
    /// Adds a handshake to an encrypted room.
    Handshake {
        is_fence: bool,
    },
}

/// The settings of a room that a command changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings<'a> {
    pub title: Option<&'a str>,
    /// JSON, or empty for none.
    pub meta: Option<&'a str>,
    /// Seconds between two messages of one user.
    pub slow_s: Option<u32>,
    /// Bytes of bodies to keep. Zero keeps all.
    pub retain_bytes: Option<u64>,
    /// Remove what every member has read.
    pub retain_until_read: Option<bool>,
    /// Makes the room immutable permanently.
    pub is_immutable: bool,
}

/// A position in a room, as a replica has resolved it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marker {
    pub epoch: u64,
    pub seq: u64,
    /// The number of messages up to `seq`, and of those that the member has sent.
    pub ordinal: u64,
    pub own: u64,
}

/// Encoded users with their roles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberList<'a>(&'a [u8]);

impl<'a> MemberList<'a> {
    /// Encodes a list into `buffer`, which must be empty.
    pub fn encode<'n>(
        members: impl IntoIterator<Item = (&'n str, Role)>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Self, Full> {
        for (user, role) in members {
            buffer.put_short(user.as_bytes())?;
            buffer.put_u8(role as u8)?;
        }
        Ok(Self(buffer))
    }

    fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let list = Self(bytes);
        let length: usize = list.iter().map(|(user, _)| user.len() + 2).sum();
        if length == bytes.len() { Ok(list) } else { Err(Malformed) }
    }

    /// The names in both orders, if there are exactly two.
    pub(crate) fn pair(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut names = self.iter().map(|(user, _)| user);
        let pair = names.next().zip(names.next()).filter(|_| names.next().is_none());
        pair.into_iter().chain(pair.map(|(one, other)| (other, one)))
    }

    pub fn iter(self) -> impl Iterator<Item = (&'a str, Role)> {
        let mut fields = Reader::new(self.0);
        core::iter::from_fn(move || {
            Some((fields.short_str().ok()?, Role::from_code(fields.u8().ok()?).ok()?))
        })
    }
}

impl<'a> From<Command<'a>> for RoomCommand<'a> {
    fn from(command: Command<'a>) -> Self {
        Self { context: Context::default(), action: Action::Plain(command) }
    }
}

impl<'a> Action<'a> {
    /// The command of release 1 that carries this action's names and entry.
    #[must_use]
    pub fn carrier(&self) -> Command<'a> {
        match *self {
            Self::Plain(command) => command,
            Self::Entry(entry, _) => Command::Publish(entry),
            Self::Moderate(erase) => Command::Erase(erase),
            Self::Delete(subject, _)
            | Self::Read(subject, _)
            | Self::Revoke(subject, _)
            | Self::Global(subject, _)
            | Self::Attachment(subject, _)
            | Self::Person(subject, _) => {
                Command::RoomOpen { tenant: subject.tenant, room: subject.room, user: subject.user }
            }
            Self::Split(tenant, _) => Command::RoomOpen { tenant, room: "", user: "" },
            Self::Grow(_) | Self::TrackChanges => {
                Command::RoomOpen { tenant: TenantId(0), room: "", user: "" }
            }
        }
    }

    #[must_use]
    pub fn subject(&self) -> Subject<'a> {
        match self.carrier() {
            Command::Retain(retain) => {
                Subject { tenant: retain.tenant, room: retain.room, user: retain.user }
            }
            Command::RoomOpen { tenant, room, user }
            | Command::Enter { tenant, room, user }
            | Command::Leave { tenant, room, user }
            | Command::Publish(Publish { tenant, room, user, .. })
            | Command::Erase(Erase { tenant, room, user, .. }) => Subject { tenant, room, user },
        }
    }

    /// Whether it needs release 3 even without a guard.
    pub(crate) fn needs_strict(&self) -> bool {
        matches!(
            self,
            Self::Person(..)
                | Self::Global(..)
                | Self::Attachment(..)
                | Self::Entry(
                    _,
                    Change::Report | Change::QuotingReport(_) | Change::Depart | Change::Handshake { .. }
                )
        )
    }

    /// Whether it is a message without a parent, which fills no table that has a quota.
    pub(crate) fn is_plain_publish(&self) -> bool {
        matches!(self, Self::Plain(Command::Publish(Publish { parent: 0, .. })))
    }

    fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        self.carrier().encode(out)?;
        match self {
            Self::Plain(_) => out.put_u8(0),
            Self::Entry(_, change) => out.put_u8(1).and_then(|()| change.encode(out)),
            Self::Moderate(_) => out.put_u8(2),
            Self::Delete(_, epoch) => out.put_u8(3).and_then(|()| out.put_u64(*epoch)),
            Self::Read(_, marker) => out.put_u8(4).and_then(|()| marker.encode(out)),
            Self::Revoke(_, keep_s) => out.put_u8(5).and_then(|()| out.put_u32(*keep_s)),
            Self::Grow(capacity) => out.put_u8(6).and_then(|()| capacity.encode(out)),
            Self::Split(_, step) => out.put_u8(9).and_then(|()| step.encode(out)),
            Self::TrackChanges => out.put_u8(7),
            Self::Global(_, change) => out.put_u8(10).and_then(|()| change.encode(out)),
            Self::Attachment(_, change) => out.put_u8(11).and_then(|()| change.encode(out)),
            Self::Person(_, change) => out.put_u8(8).and_then(|()| change.encode(out)),
        }
    }

    fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let carrier = Command::decode(fields)?;
        let subject = Self::Plain(carrier).subject();
        let action = match (fields.u8()?, carrier) {
            (0, _) => Self::Plain(carrier),
            (1, Command::Publish(entry)) => Self::Entry(entry, Change::decode(fields)?),
            (2, Command::Erase(erase)) => Self::Moderate(erase),
            (3, _) => Self::Delete(subject, fields.u64()?),
            (4, _) => Self::Read(subject, Marker::decode(fields)?),
            (5, _) => Self::Revoke(subject, fields.u32()?),
            (6, _) => Self::Grow(Capacity::decode(fields)?),
            (7, _) => Self::TrackChanges,
            (8, _) => Self::Person(subject, PersonChange::decode(fields)?),
            (9, _) => Self::Split(subject.tenant, SplitStep::decode(fields)?),
            (10, _) => Self::Global(subject, GlobalChange::decode(fields)?),
            (11, _) => Self::Attachment(subject, AttachmentChange::decode(fields)?),
            _ => return Err(Malformed),
        };
        if action.carrier() == carrier { Ok(action) } else { Err(Malformed) }
    }
}

impl<'a> RoomCommand<'a> {
    /// The command, if release 1 can express it.
    #[must_use]
    pub fn plain(&self) -> Option<&Command<'a>> {
        match &self.action {
            Action::Plain(command) if self.context == Context::default() => Some(command),
            _ => None,
        }
    }

    /// Bytes that [`Self::encode`] writes, or `usize::MAX` if it fails for a name that is too long.
    #[must_use]
    pub fn size(&self) -> usize {
        if let Some(command) = self.plain() {
            return command.size();
        }
        let mut length = Length(4 + 4);
        self.action.encode(&mut length).map_or(usize::MAX, |()| length.0)
    }

    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        if let Some(command) = self.plain() {
            return command.encode(out);
        }
        let Context { is_admin, quotas } = self.context;
        out.put_u32(u32::try_from(self.size() - 4).map_err(|_| Full)?)?;
        out.put(&[EXTENDED, u8::from(is_admin), quotas.tenant_percent, quotas.user_percent])?;
        self.action.encode(out)
    }

    /// Decodes the next command, without its guard if it has one.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Guarded::decode(reader).map(|guarded| guarded.command)
    }

    pub(super) fn decode_unguarded(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        if reader.rest().get(4) != Some(&EXTENDED) {
            return Command::decode(reader).map(Self::from);
        }
        let mut fields = Reader::new(reader.long()?);
        fields.u8()?;
        let is_admin = flag(&mut fields)?;
        let quotas = Quotas { tenant_percent: fields.u8()?, user_percent: fields.u8()? };
        let command = Self { context: Context { is_admin, quotas }, action: Action::decode(&mut fields)? };
        fields.finish()?;
        if command.plain().is_none() { Ok(command) } else { Err(Malformed) }
    }
}

impl<'a> Change<'a> {
    /// The kind of its entry.
    #[must_use]
    pub fn kind(&self) -> u8 {
        match self {
            Self::Create { .. } | Self::Update(_) => KIND_ROOM,
            Self::Member { .. } | Self::Depart => KIND_MEMBER,
            Self::Report | Self::QuotingReport(_) => KIND_MESSAGE,
            Self::Handshake { .. } => KIND_HANDSHAKE,
            Self::Edit { .. } | Self::RemoveFile(_) => KIND_EDIT,
            Self::React { .. } => KIND_REACTION,
        }
    }

    fn encode<P: Put>(&self, out: &mut P) -> Result<(), Full> {
        match *self {
            Self::Create { kind, settings, members } => {
                out.put(&[1, kind as u8])?;
                settings.encode(out)?;
                out.put_long(members.0)
            }
            Self::Update(settings) => out.put_u8(2).and_then(|()| settings.encode(out)),
            Self::Member { user, role, mute_s } => {
                out.put_u8(3)?;
                out.put_short(user.as_bytes())?;
                put_optional(out, role.map(|role| role as u8), P::put_u8)?;
                put_optional(out, mute_s, P::put_u32)
            }
            Self::Edit { epoch, head } => {
                out.put_u8(4)?;
                out.put_u64(epoch)?;
                out.put_u64(head)
            }
            Self::RemoveFile(removal) => out.put_u8(20).and_then(|()| removal.encode(out)),
            Self::React { epoch, head, emoji, is_on } => {
                out.put_u8(5)?;
                out.put_u64(epoch)?;
                out.put_u64(head)?;
                out.put_short(emoji.as_bytes())?;
                out.put_u8(u8::from(is_on))
            }
            Self::Report => out.put_u8(6),
            Self::QuotingReport(quote) => out.put_u8(70).and_then(|()| quote.encode(out)),
            Self::Depart => out.put_u8(7),
            Self::Handshake { is_fence } => out.put(&[8, is_fence.into()]),
        }
    }

    fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match fields.u8()? {
            1 => Self::Create {
                kind: RoomKind::from_code(fields.u8()?)?,
                settings: Settings::decode(fields)?,
                members: MemberList::decode(fields.long()?)?,
            },
            2 => Self::Update(Settings::decode(fields)?),
            3 => Self::Member {
                user: fields.short_str()?,
                role: optional(fields, |fields| Role::from_code(fields.u8()?))?,
                mute_s: optional(fields, Reader::u32)?,
            },
            4 => Self::Edit { epoch: fields.u64()?, head: fields.u64()? },
            5 => Self::React {
                epoch: fields.u64()?,
                head: fields.u64()?,
                emoji: fields.short_str()?,
                is_on: flag(fields)?,
            },
            6 => Self::Report,
            70 => Self::QuotingReport(Quote::decode(fields)?),
            7 => Self::Depart,
            8 => Self::Handshake { is_fence: flag(fields)? },
            20 => Self::RemoveFile(FileRemoval::decode(fields)?),
            _ => return Err(Malformed),
        })
    }
}

impl<'a> Settings<'a> {
    pub(super) fn encode<P: Put>(&self, out: &mut P) -> Result<(), Full> {
        put_optional(out, self.title.map(str::as_bytes), P::put_long)?;
        put_optional(out, self.meta.map(str::as_bytes), P::put_long)?;
        put_optional(out, self.slow_s, P::put_u32)?;
        put_optional(out, self.retain_bytes, P::put_u64)?;
        put_optional(out, self.retain_until_read.map(u8::from), P::put_u8)?;
        out.put_u8(u8::from(self.is_immutable))
    }

    pub(super) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            title: optional(fields, long_str)?,
            meta: optional(fields, long_str)?,
            slow_s: optional(fields, Reader::u32)?,
            retain_bytes: optional(fields, Reader::u64)?,
            retain_until_read: optional(fields, flag)?,
            is_immutable: flag(fields)?,
        })
    }
}

impl Marker {
    pub fn encode(self, out: &mut impl Put) -> Result<(), Full> {
        [self.epoch, self.seq, self.ordinal, self.own].into_iter().try_for_each(|number| out.put_u64(number))
    }

    pub fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { epoch: fields.u64()?, seq: fields.u64()?, ordinal: fields.u64()?, own: fields.u64()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::chat::Key;
    use crate::wire::people::devices::{DeviceChange, DeviceUpdate};
    use crate::wire::people::{Deletion, Hiding};

    #[test]
    fn every_action_survives_encoding_and_no_prefix_is_a_command() {
        let (tenant, room, user) = (TenantId(3), "r", "ada");
        let (subject, key, salt) = (Subject { tenant, room, user }, Key([1; 16]), [2; 16]);
        let (kind, parent, expect_seq, content_type, body) = (5, 4, None, "t", &b"{}"[..]);
        let entry = Publish { tenant, room, user, key, kind, parent, expect_seq, salt, content_type, body };
        let erase =
            Erase { tenant, room, user, key, epoch: 1, seq: 2, author: "b", of: key, salt, now: false };
        let mut buffer = Vec::new();
        let members = MemberList::encode([("a", Role::Owner), ("bo", Role::Reader)], &mut buffer).unwrap();
        let settings = Settings { title: Some("é"), retain_until_read: Some(false), ..Settings::default() };
        for action in [
            Action::Plain(Command::Publish(entry)),
            Action::Entry(entry, Change::Create { kind: RoomKind::Direct, settings, members }),
            Action::Entry(
                entry,
                Change::Update(Settings { slow_s: Some(0), is_immutable: true, ..settings }),
            ),
            Action::Entry(entry, Change::Member { user, role: Some(Role::None), mute_s: Some(7) }),
            Action::Entry(entry, Change::Edit { epoch: 1, head: 2 }),
            Action::Entry(entry, Change::React { epoch: 1, head: 2, emoji: "+1", is_on: true }),
            Action::Moderate(erase),
            Action::Delete(subject, 9),
            Action::Read(subject, Marker { epoch: 1, seq: 2, ordinal: 3, own: 4 }),
            Action::Revoke(subject, 60),
            Action::Grow(Capacity::from_array([1, 2, 3, 4, 5, 6, 7])),
            Action::TrackChanges,
            Action::Entry(entry, Change::Report),
            Action::Entry(entry, Change::Depart),
            Action::Entry(entry, Change::Handshake { is_fence: true }),
            Action::Person(subject, PersonChange::Device([3; 16], DeviceChange::Claim(7))),
            Action::Person(
                subject,
                PersonChange::Device(
                    [3; 16],
                    DeviceChange::Set(DeviceUpdate {
                        version: 2,
                        replaces: true,
                        fields: b"ab",
                        history: 7,
                        label: b"c",
                    }),
                ),
            ),
            Action::Person(subject, PersonChange::Profile([Some("é"), None, Some("")])),
            Action::Person(subject, PersonChange::Block { user: "b", is_on: true, stamp: 5 }),
            Action::Person(
                subject,
                PersonChange::Inbox { hiding: Some(Hiding::UntilMessage), is_silenced: None },
            ),
            Action::Person(subject, PersonChange::Delete { erases: true, shards: 300, keep_s: 9 }),
            Action::Person(subject, PersonChange::Progress(Deletion { percent: 7, ..Deletion::default() })),
        ] {
            for is_admin in [false, true] {
                let command = RoomCommand { context: Context { is_admin, ..Context::default() }, action };
                let mut bytes = Vec::new();
                command.encode(&mut bytes).unwrap();
                assert_eq!(bytes.len(), command.size());
                assert_eq!(RoomCommand::decode(&mut Reader::new(&bytes)), Ok(command));
                assert_eq!(Command::decode(&mut Reader::new(&bytes)).ok(), command.plain().copied());
                assert!(
                    (0..bytes.len()).all(|end| RoomCommand::decode(&mut Reader::new(&bytes[..end])).is_err())
                );
            }
        }
    }
}
