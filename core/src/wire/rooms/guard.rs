//! The *guard* of a command: its client's conditions and mentions, and what the edge found when it read for it.
//!
//! Invariant: a command without a guard is encoded as it is. A guard is never ignored: before [`STRICT_RELEASE`], its
//! command is refused.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::value::RawValue;
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::{KIND_REACTION, KIND_ROOM, Length, RoomCommand, RoomKind, Variant, flag, optional, put_optional};
use crate::errors::ErrorCode;
use crate::pool::Full;
use crate::wire::chat::{Command, Erase, KIND_MESSAGE, Key, MessageEvent};
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::entry::Digest;
use crate::wire::global::RegionChange;
use crate::wire::shares::Terms;

/// The first release that executes guards, and whose rules of chat leave no way around a restriction.
pub const STRICT_RELEASE: u32 = 3;
/// The command kind of a guard, which the guarded command follows.
pub(super) const GUARD: u8 = 8;
/// The command kind of [`Terms`], which a command or its guard follows, and the bytes that they add.
const TERMS: u8 = 9;
const TERMS_BYTES: usize = 4 + 1 + 4;
/// This precedes a guard's variant, which comes before its other optional parts.
const VARIANT: u8 = 0x8a;
/// These precede a guard's mentions, regions, attachments and basis, in the place of its finding.
const MENTIONS: u8 = 0x80;
const REGIONS: u8 = 0x81;
const BASIS: u8 = 0x82;
const ATTACHMENTS: u8 = 0x83;
/// These stand for its flags, in the same place.
const MENTIONS_ROOM: u8 = 0x88;
const BACKGROUND: u8 = 0x89;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Guard<'a> {
    /// The epoch, head and kind that the room must have.
    pub(crate) epoch: Option<u64>,
    pub(crate) head: Option<u64>,
    pub(crate) kind: Option<RoomKind>,
    /// The idempotency key of a command that adds no entry.
    pub(crate) key: Option<Key>,
    pub(crate) finding: Finding,
    pub(crate) variant: Option<Variant>,
    /// The encoded [names](crate::wire::people::names) of the users whom a message or an edit mentions.
    pub(crate) mentions: Option<&'a [u8]>,
    /// The message mentions the whole room.
    pub(crate) mentions_room: bool,
    /// The user who enters a room does not see it.
    pub(crate) is_background: bool,
    pub(crate) regions: Option<&'a RegionChange>,
    /// The encoded ids of the uploads that a message names.
    pub(crate) attachments: Option<&'a [u8]>,
    /// The fence that must be the latest of an encrypted room. A creation that has one makes such a room.
    pub(crate) basis: Option<u64>,
}

/// What the edge has read of the entry that a command names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Finding {
    #[default]
    Nothing,
    /// The command gets this error and sequence, unless its key has a first result.
    Refusal(ErrorCode, u64),
    /// The entry to erase is erased already.
    Erased,
    /// The entry to erase is no message. `texts` has the [`fingerprint`]s of its emoji, or of its title and `meta`.
    Entry { kind: u8, parent: u64, texts: [u64; 2] },
    /// The parent of a reply, in the room of this epoch. The epoch is zero if the entry was not found.
    /// The erasure of a reply has the parent's sequence in `epoch`, because release 3 decodes that and ignores it.
    Parent { epoch: u64, is_message: bool },
}

/// Why a parent is refused. The outcome of a reply with [`Finding::Parent`] has it in `seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnfitParent {
    Ahead = 1,
    Gone = 2,
    NoMessage = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Guarded<'a> {
    pub(crate) terms: Option<Terms>,
    pub(crate) guard: Option<Guard<'a>>,
    pub(crate) command: RoomCommand<'a>,
}

/// Stands for a text that must not be written to the log again. Zero stands for none.
pub(crate) fn fingerprint(text: &str) -> u64 {
    u64::from_le_bytes(*Digest::of(text.as_bytes()).0.first_chunk().expect("32 bytes")) | 1
}

/// An emoji without the selectors for text and emoji presentation, by which reactions are compared.
pub(crate) fn plain_emoji(emoji: &str) -> Cow<'_, str> {
    const SELECTORS: [char; 2] = ['\u{fe0e}', '\u{fe0f}'];
    if emoji.contains(SELECTORS) { emoji.replace(SELECTORS, "").into() } else { emoji.into() }
}

/// Encodes an operator's erasure of `entry`. Unless that is a message, it needs [`STRICT_RELEASE`].
pub fn encode_erasure(erase: Erase<'_>, entry: &MessageEvent<'_>, out: &mut Vec<u8>) -> Result<(), Full> {
    if entry.kind == KIND_MESSAGE {
        return Command::Erase(erase).encode(out);
    }
    encode_operators_erasure(erase, Some(entry), None, out)
}

/// Like [`encode_erasure`] in release 4, where a reply also leaves its parent's count. The caller must withdraw the entry's quotes.
/// `entry` is `None` if retention has removed it.
#[doc(hidden)]
pub fn encode_withdrawing_erasure(
    erase: Erase<'_>,
    entry: Option<&MessageEvent<'_>>,
    out: &mut Vec<u8>,
) -> Result<(), Full> {
    encode_operators_erasure(erase, entry, Some(Variant::WithdrawsQuotes), out)
}

pub(crate) fn encode_operators_erasure(
    erase: Erase<'_>,
    entry: Option<&MessageEvent<'_>>,
    variant: Option<Variant>,
    out: &mut Vec<u8>,
) -> Result<(), Full> {
    let finding = entry.filter(|it| it.kind != KIND_MESSAGE || it.parent > 0).map(Finding::of);
    let guard = (finding.is_some() || variant.is_some()).then(|| Guard {
        finding: finding.unwrap_or_default(),
        variant,
        ..Guard::default()
    });
    Guarded { terms: None, guard, command: Command::Erase(erase).into() }.encode(out)
}

/// The texts in the body of a reaction or a report, or of a change of settings or of a member.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Texts<'a> {
    pub(crate) emoji: Option<Cow<'a, str>>,
    remove: bool,
    pub(crate) user: Option<Cow<'a, str>>,
    pub(crate) author: Option<Cow<'a, str>>,
    pub(crate) title: Option<Cow<'a, str>>,
    #[serde(borrow)]
    pub(crate) meta: Option<&'a RawValue>,
}

impl<'a> Texts<'a> {
    pub(crate) fn of(body: &'a [u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }
}

impl Finding {
    /// Marks a change of regions that release 3 would take for an empty one. That release gives the error, and later ones
    /// execute the command.
    pub(crate) const ADDS_REGIONS: Self = Self::Refusal(ErrorCode::UpgradePending, 0);

    /// For an erasure, the sequence of the message to which its target replies.
    pub(crate) fn parent_of_erased(self) -> Option<u64> {
        if let Self::Parent { epoch: parent, .. } = self { Some(parent) } else { None }
    }

    /// What the shard must know to erase an entry.
    pub(crate) fn of(entry: &MessageEvent<'_>) -> Self {
        let body = || Texts::of(entry.body);
        let texts = match entry.kind {
            _ if entry.erased.is_some() => return Self::Erased,
            KIND_MESSAGE if entry.parent > 0 => {
                return Self::Parent { epoch: entry.parent, is_message: true };
            }
            KIND_MESSAGE => return Self::Nothing,
            KIND_REACTION => {
                let Texts { emoji, remove, .. } = body();
                [emoji.filter(|_| !remove).map_or(0, |emoji| fingerprint(&plain_emoji(&emoji))), 0]
            }
            KIND_ROOM => {
                let Texts { title, meta, .. } = body();
                [title.as_deref(), meta.map(RawValue::get)].map(|text| text.map_or(0, fingerprint))
            }
            _ => [0; 2],
        };
        Self::Entry { kind: entry.kind, parent: entry.parent, texts }
    }
}

impl<'a> Guard<'a> {
    fn encode_fields<P: Put>(&self, out: &mut P) -> Result<(), Full> {
        out.put_u8(GUARD)?;
        put_optional(out, self.epoch, P::put_u64)?;
        put_optional(out, self.head, P::put_u64)?;
        put_optional(out, self.kind.map(|kind| kind as u8), P::put_u8)?;
        put_optional(out, self.key, |out, key| out.put(&key.0))?;
        self.variant.map_or(Ok(()), |variant| out.put(&[VARIANT, variant.code()]))?;
        let regions = self.regions.map(RegionChange::as_bytes);
        for (mark, part) in [(MENTIONS, self.mentions), (REGIONS, regions), (ATTACHMENTS, self.attachments)] {
            part.map_or(Ok(()), |part| out.put_u8(mark).and_then(|()| out.put_long(part)))?;
        }
        if let Some(basis) = self.basis {
            out.put_u8(BASIS)?;
            out.put_u64(basis)?;
        }
        for (mark, is_set) in [(MENTIONS_ROOM, self.mentions_room), (BACKGROUND, self.is_background)] {
            if is_set {
                out.put_u8(mark)?;
            }
        }
        match self.finding {
            Finding::Nothing => out.put_u8(0),
            Finding::Refusal(error, seq) => {
                out.put_u8(1)?;
                out.put_u32(error.code())?;
                out.put_u64(seq)
            }
            Finding::Parent { epoch, is_message } => {
                out.put(&[4, u8::from(is_message)]).and_then(|()| out.put_u64(epoch))
            }
            Finding::Erased => out.put_u8(2),
            Finding::Entry { kind, parent, texts } => {
                out.put(&[3, kind])?;
                [parent, texts[0], texts[1]].into_iter().try_for_each(|number| out.put_u64(number))
            }
        }
    }

    fn decode_fields(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        fields.u8()?;
        let (epoch, head) = (optional(fields, Reader::u64)?, optional(fields, Reader::u64)?);
        let kind = optional(fields, |fields| RoomKind::from_code(fields.u8()?))?;
        let key = optional(fields, |fields| fields.array().map(Key))?;
        let variant = fields
            .rest()
            .starts_with(&[VARIANT])
            .then(|| fields.u8().and(fields.u8()).and_then(Variant::from_code))
            .transpose()?;
        let mut part =
            |mark| fields.rest().starts_with(&[mark]).then(|| fields.u8().and(fields.long())).transpose();
        let (mentions, regions, attachments) = (part(MENTIONS)?, part(REGIONS)?, part(ATTACHMENTS)?);
        let regions = regions.map(RegionChange::ref_from_bytes).transpose().map_err(|_| Malformed)?;
        let basis = fields.rest().starts_with(&[BASIS]).then(|| fields.u8().and(fields.u64())).transpose()?;
        let mut take_flag = |mark: u8| fields.rest().starts_with(&[mark]) && fields.u8().is_ok();
        let mentions_room = take_flag(MENTIONS_ROOM);
        let is_background = take_flag(BACKGROUND);
        let finding = match fields.u8()? {
            0 => Finding::Nothing,
            1 => Finding::Refusal(ErrorCode::from_code(fields.u32()?).ok_or(Malformed)?, fields.u64()?),
            2 => Finding::Erased,
            3 => Finding::Entry {
                kind: fields.u8()?,
                parent: fields.u64()?,
                texts: [fields.u64()?, fields.u64()?],
            },
            4 => Finding::Parent { is_message: flag(fields)?, epoch: fields.u64()? },
            _ => return Err(Malformed),
        };
        Ok(Self {
            epoch,
            head,
            kind,
            key,
            finding,
            variant,
            mentions,
            mentions_room,
            is_background,
            regions,
            attachments,
            basis,
        })
    }
}

impl<'a> From<RoomCommand<'a>> for Guarded<'a> {
    fn from(command: RoomCommand<'a>) -> Self {
        Self { terms: None, guard: None, command }
    }
}

impl<'a> From<Command<'a>> for Guarded<'a> {
    fn from(command: Command<'a>) -> Self {
        RoomCommand::from(command).into()
    }
}

impl<'a> Guarded<'a> {
    /// Bytes that [`Self::encode`] writes, or `usize::MAX` if it fails for a name that is too long.
    pub(crate) fn size(&self) -> usize {
        self.guarded_size().saturating_add(self.terms.map_or(0, |_| TERMS_BYTES))
    }

    fn guarded_size(&self) -> usize {
        let Some(guard) = &self.guard else { return self.command.size() };
        let mut length = Length(4);
        guard.encode_fields(&mut length).map_or(usize::MAX, |()| length.0.saturating_add(self.command.size()))
    }

    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        if let Some(terms) = self.terms {
            out.put_u32(u32::try_from(self.size() - 4).map_err(|_| Full)?)?;
            out.put_u8(TERMS)?;
            out.put(&terms.to_bytes())?;
        }
        if let Some(guard) = &self.guard {
            out.put_u32(u32::try_from(self.guarded_size() - 4).map_err(|_| Full)?)?;
            guard.encode_fields(out)?;
        }
        self.command.encode(out)
    }

    /// Decodes the next command.
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut terms = None;
        if reader.rest().get(4) == Some(&TERMS) {
            let (outer, _kind) = (reader.u32()?, reader.u8()?);
            terms = Some(Terms::from_bytes(reader.array()?));
            if outer.checked_sub(TERMS_BYTES as u32) != Some(reader.clone().u32()?) {
                return Err(Malformed);
            }
        }
        if reader.rest().get(4) != Some(&GUARD) {
            return RoomCommand::decode_unguarded(reader).map(|command| Self { terms, guard: None, command });
        }
        let mut fields = Reader::new(reader.long()?);
        let guard = Some(Guard::decode_fields(&mut fields)?);
        let command = RoomCommand::decode_unguarded(&mut fields)?;
        fields.finish().map(|()| Self { terms, guard, command })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TenantId;

    #[test]
    fn every_guard_survives_encoding_and_hides_no_command() {
        let command = RoomCommand::from(Command::RoomOpen { tenant: TenantId(1), room: "r", user: "ada" });
        let all = Guard {
            regions: None,
            mentions_room: true,
            is_background: true,
            attachments: Some(&[7; 24]),
            basis: Some(4),
            epoch: Some(1),
            head: Some(0),
            variant: Some(Variant::SkipsBlockers),
            kind: Some(RoomKind::Direct),
            key: Some(Key([7; 16])),
            finding: Finding::Entry { kind: 4, parent: 2, texts: [3, 0] },
            mentions: Some(b"\x03bob"),
        };
        let findings = [
            Finding::Nothing,
            Finding::Erased,
            Finding::Refusal(ErrorCode::PositionGone, 9),
            Finding::Parent { epoch: 5, is_message: true },
        ];
        for guard in findings.map(|finding| Guard { finding, ..Guard::default() }).into_iter().chain([all]) {
            let terms = guard.key.map(|_| Terms { tenants: 300, tenant_percent: 2, user_percent: 3 });
            let (guarded, mut bytes) = (Guarded { terms, guard: Some(guard), command }, Vec::new());
            guarded.encode(&mut bytes).unwrap();
            assert_eq!(bytes.len(), guarded.size());
            assert_eq!(Guarded::decode(&mut Reader::new(&bytes)), Ok(guarded));
            assert_eq!(RoomCommand::decode(&mut Reader::new(&bytes)), Ok(command));
            assert!((0..bytes.len()).all(|end| Guarded::decode(&mut Reader::new(&bytes[..end])).is_err()));
        }
    }
}
