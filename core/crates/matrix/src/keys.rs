//! The keys of the commands that the bridge sends for Matrix users.

use alloc::format;
use alloc::string::String;

use sha2::{Digest as _, Sha256};

/// 64 bits of a hash.
pub(crate) fn digest(parts: &[&str]) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    u64::from_be_bytes(hash.finalize()[..8].try_into().expect("it has 32 bytes"))
}

/// A key tells the reader of the room which event it is for, also before the command's reply has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    /// Unix milliseconds, in 48 bits.
    pub(crate) time: u64,
    pub(crate) tag: u32,
    /// From [`Self::event_of`].
    pub(crate) event: u64,
    /// An event can take several commands.
    pub(crate) part: u8,
}

impl Key {
    /// 40 bits for an event's id.
    pub(crate) fn event_of(id: &str) -> u64 {
        digest(&[id]) >> 24
    }

    pub(crate) fn text(self) -> String {
        format!("{:012x}{:08x}{:010x}{:02x}", self.time, self.tag, self.event, self.part)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let bits = u128::from_str_radix(text, 16).ok()?;
        let event = (bits >> 8) as u64 & ((1 << 40) - 1);
        Some(Self { time: (bits >> 80) as u64, tag: (bits >> 48) as u32, event, part: bits as u8 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_begins_with_its_time_and_can_be_read_back() {
        let key = Key { time: 0x019a_208d_7c53, tag: u32::MAX, event: Key::event_of("$a"), part: 7 };
        assert!(key.text().starts_with("019a208d7c53") && key.text().len() == 32);
        assert_eq!(Key::parse(&key.text()), Some(key));
    }
}
