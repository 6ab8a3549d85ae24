//! The changes to a user's devices, and the items of answers about them. Certificates and key packages are opaque.

use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned};

use crate::pool::Full;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::rooms::flag;

/// Maximum bytes of a certificate and of a key package.
pub(crate) const CERTIFICATE_MAX: usize = 200;
pub(crate) const PACKAGE_MAX: usize = 900;
/// Maximum one-time key packages in a command.
pub(crate) const UPLOAD_MAX: usize = 8;
/// The place of a device's last-resort package. The lower ones are a ring of its one-time packages.
pub(crate) const LAST_RESORT: u8 = 64;

pub(crate) type DeviceId = [u8; 16];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceChange<'a> {
    Set(DeviceUpdate<'a>),
    Remove,
    /// Takes a key package. The outcome has its place as `seq`.
    Claim,
}

/// An empty field changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceUpdate<'a> {
    pub(crate) version: u32,
    pub(crate) replaces: bool,
    /// The certificate, the last-resort package and the one-time packages, each with its length.
    pub(crate) fields: &'a [u8],
}

/// A device's row, which its certificate follows.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Device {
    pub(crate) id: DeviceId,
    pub(crate) added: U64,
    pub(crate) version: U32,
    /// The place of its oldest one-time package, and their number.
    pub(crate) first: u8,
    pub(crate) count: u8,
    pub(crate) has_last_resort: u8,
}

impl Device {
    /// The devices and certificates in one user's item of an answer.
    pub(crate) fn all(item: &[u8]) -> impl Iterator<Item = (Self, &[u8])> {
        fields(item).filter_map(|row| Self::read_from_prefix(row).ok())
    }
}

/// The byte strings of a list in which each has its length.
pub(crate) fn fields(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(list);
    core::iter::from_fn(move || reader.long().ok())
}

#[inline(never)]
pub(crate) fn push_field(list: &mut Vec<u8>, field: &[u8]) {
    list.put_long(field).expect("a vector grows");
}

impl<'a> DeviceChange<'a> {
    pub(super) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        match self {
            Self::Set(it) => {
                out.put(&[0, it.replaces.into()]).and(out.put_u32(it.version)).and(out.put_long(it.fields))
            }
            Self::Remove => out.put_u8(1),
            Self::Claim => out.put_u8(2),
        }
    }

    pub(super) fn decode(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        match from.u8()? {
            0 => Ok(Self::Set(DeviceUpdate {
                replaces: flag(from)?,
                version: from.u32()?,
                fields: from.long()?,
            })),
            1 => Ok(Self::Remove),
            2 => Ok(Self::Claim),
            _ => Err(Malformed),
        }
    }
}
