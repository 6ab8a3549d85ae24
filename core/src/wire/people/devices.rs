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
/// Maximum bytes of a label.
pub(crate) const LABEL_MAX: usize = 200;
/// Maximum one-time key packages in a command.
pub(crate) const UPLOAD_MAX: usize = 8;
/// The place of a device's last-resort package. The lower ones are a ring of its one-time packages.
pub(crate) const LAST_RESORT: u8 = 64;

pub(crate) type DeviceId = [u8; 16];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceChange<'a> {
    Set(DeviceUpdate<'a>),
    Remove,
    /// Also refuses the id from now on, even if no device has it. It needs release 4.
    RemovePermanently,
    /// Takes a key package. The outcome has its place as `seq`.
    Claim(History),
}

/// A digest of the cluster's id, which a restore or a fork changes. It is zero before release 4.
pub(crate) type History = u32;

/// An empty field changes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceUpdate<'a> {
    pub(crate) version: u32,
    pub(crate) replaces: bool,
    /// The certificate, the last-resort package and the one-time packages, each with its length.
    pub(crate) fields: &'a [u8],
    pub(crate) history: History,
    /// It needs a history.
    pub(crate) label: &'a [u8],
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

/// The row of a device's last update, which its label follows.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct DeviceUse {
    /// Zero if it is unknown.
    pub(crate) time: U64,
    /// The [`History`] in which its one-time packages were uploaded.
    pub(crate) history: U32,
}

/// A device in an answer.
pub(crate) struct ListedDevice<'a> {
    pub(crate) device: Device,
    pub(crate) certificate: &'a [u8],
    pub(crate) used: u64,
    pub(crate) is_idle: bool,
    pub(crate) label: &'a [u8],
}

impl<'a> ListedDevice<'a> {
    /// The devices in one user's item. A field of one byte after a device says whether it is idle, and precedes its use.
    pub(crate) fn all(item: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut rest = fields(item).peekable();
        core::iter::from_fn(move || {
            let (device, certificate) = Device::read_from_prefix(rest.next()?).ok()?;
            let idle = rest.next_if(|field| field.len() == 1);
            let row = idle.and_then(|_| rest.next()).unwrap_or_default();
            let (used, label) = DeviceUse::read_from_prefix(row).unwrap_or_default();
            let is_idle = idle.is_some_and(|flag| flag[0] != 0);
            Some(Self { device, certificate, used: used.time.get(), is_idle, label })
        })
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
                out.put(&[if it.history == 0 { 0 } else { 3 }, it.replaces.into()])?;
                out.put_u32(it.version)?;
                out.put_long(it.fields)?;
                if it.history == 0 { Ok(()) } else { out.put_u32(it.history).and(out.put_long(it.label)) }
            }
            Self::Remove => out.put_u8(1),
            Self::Claim(0) => out.put_u8(2),
            Self::RemovePermanently => out.put_u8(4),
            Self::Claim(history) => out.put_u8(5).and(out.put_u32(*history)),
        }
    }

    pub(super) fn decode(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let history = |from: &mut Reader<'a>| from.u32().ok().filter(|it| *it != 0).ok_or(Malformed);
        match from.u8()? {
            kind @ (0 | 3) => Ok(Self::Set(DeviceUpdate {
                replaces: flag(from)?,
                version: from.u32()?,
                fields: from.long()?,
                history: if kind == 0 { 0 } else { history(from)? },
                label: if kind == 0 { &[] } else { from.long()? },
            })),
            1 => Ok(Self::Remove),
            2 => Ok(Self::Claim(0)),
            4 => Ok(Self::RemovePermanently),
            5 => Ok(Self::Claim(history(from)?)),
            _ => Err(Malformed),
        }
    }
}
