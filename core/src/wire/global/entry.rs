//! An entry's identity in all regions, and the events that carry it.

use core::ops::Deref;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::pool::Full;
use crate::wire::chat::{MessageEvent, RoomEvent};
use crate::wire::codec::{Malformed, Put, Reader};

/// The bit of a [`Provenance`]'s sequence that marks an entry without effect.
const SUPERSEDED: u64 = 1 << 63;

/// It sorts in the merged order. All zeros stands for none.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable, KnownLayout,
)]
#[repr(C)]
pub(crate) struct EntryId {
    /// Big-endian.
    pub(crate) stamp: [u8; 8],
    /// The region's index, and seven random bytes that it changes whenever it may have lost entries.
    pub(crate) run: [u8; 8],
}

impl EntryId {
    /// The lowest with this stamp.
    pub(crate) fn at(stamp: u64) -> Self {
        Self { stamp: stamp.to_be_bytes(), run: [0; 8] }
    }

    /// The one with which some bytes begin.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self::read_from_prefix(bytes).map(|(id, _)| id).unwrap_or_default()
    }

    pub(crate) fn stamp(&self) -> u64 {
        u64::from_be_bytes(self.stamp)
    }

    pub(crate) fn region(&self) -> usize {
        self.run[0].into()
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        zerocopy::transmute!(self)
    }
}

/// What history stores of an entry's origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct Provenance {
    pub(crate) id: EntryId,
    seq: U64,
}

impl Provenance {
    pub(crate) fn new(id: EntryId, seq: u64, is_superseded: bool) -> Self {
        Self { id, seq: (seq | if is_superseded { SUPERSEDED } else { 0 }).into() }
    }

    pub(crate) fn seq(&self) -> u64 {
        self.seq.get() & !SUPERSEDED
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.seq.get() & SUPERSEDED != 0
    }
}

/// An entry of any room. In a global room it has its origin, with that region's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) message: MessageEvent<'a>,
    pub(crate) origin: Option<(&'a Provenance, &'a str)>,
}

impl<'a> Deref for Entry<'a> {
    type Target = MessageEvent<'a>;

    fn deref(&self) -> &Self::Target {
        &self.message
    }
}

impl<'a> From<MessageEvent<'a>> for Entry<'a> {
    fn from(message: MessageEvent<'a>) -> Self {
        Self { message, origin: None }
    }
}

impl<'a> Entry<'a> {
    /// `trailer` is what follows the message's fields in its event.
    pub(crate) fn new(message: MessageEvent<'a>, trailer: &'a [u8]) -> Self {
        let origin = Provenance::ref_from_prefix(trailer).ok();
        Self {
            message,
            origin: origin.map(|(it, name)| (it, core::str::from_utf8(name).unwrap_or_default())),
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.message.size() + self.origin.map_or(0, |(_, region)| size_of::<Provenance>() + region.len())
    }

    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u32(u32::try_from(self.size() - 4).map_err(|_| Full)?)?;
        self.message.encode_fields(out)?;
        self.origin
            .map_or(Ok(()), |(it, region)| out.put(it.as_bytes()).and_then(|()| out.put(region.as_bytes())))
    }

    /// Decodes the next event, which must be an entry.
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        match RoomEvent::decode_with_trailer(reader)? {
            (RoomEvent::Message(message), trailer) => Ok(Self::new(message, trailer)),
            _ => Err(Malformed),
        }
    }
}
