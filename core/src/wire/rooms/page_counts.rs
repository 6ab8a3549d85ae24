//! The counts that end a member's page, from which an edge resolves read markers.
//!
//! Invariant: their prefix is neither an event nor an annotation, so an edge of an earlier release stops reading there.

use alloc::vec::Vec;

use super::Annotation;
use crate::wire::codec::{Malformed, Reader};

const PREFIX: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\x00\xff";

/// A member's counts at the time of a page. The *ordinal* of each of the page's entries follows them: the number of the
/// room's messages up to that entry.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemberCounts {
    /// The number of the member's messages.
    pub(crate) own: u64,
    /// The sequence of the member's last message.
    pub(crate) last_own: u64,
    /// The sequence of the marker.
    pub(crate) read: u64,
    /// The messages up to the marker and the member's own after it, if that sum is known.
    pub(crate) seen: Option<u64>,
}

impl MemberCounts {
    pub(crate) fn encoded_size(entries: usize) -> usize {
        PREFIX.len() + 8 * (4 + entries)
    }

    pub(crate) fn encode(&self, ordinals: &[u64]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(Self::encoded_size(ordinals.len()));
        bytes.extend_from_slice(PREFIX);
        for number in
            [self.own, self.last_own, self.read, self.seen.unwrap_or(u64::MAX)].iter().chain(ordinals)
        {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    pub(crate) fn is_next(items: &Reader<'_>) -> bool {
        items.rest().starts_with(PREFIX)
    }

    /// Skips a page's entries and annotations, and leaves `items` at the first ordinal. Fails if the page has no counts.
    pub(crate) fn find(items: &mut Reader<'_>, entries: u32) -> Result<Self, Malformed> {
        for _ in 0..entries {
            items.long()?;
        }
        while !Self::is_next(items) {
            Annotation::decode(items)?;
        }

        items.take(PREFIX.len())?;
        Ok(Self {
            own: items.u64()?,
            last_own: items.u64()?,
            read: items.u64()?,
            seen: Some(items.u64()?).filter(|seen| *seen != u64::MAX),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::chat::RoomEvent;

    #[test]
    fn an_earlier_edge_takes_the_counts_for_no_item() {
        let bytes = MemberCounts::default().encode(&[0; 200]);
        assert!(RoomEvent::decode(&mut Reader::new(&bytes)).is_err());
        assert!(Annotation::decode(&mut Reader::new(&bytes)).is_err());
    }
}
