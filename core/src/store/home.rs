//! File identity, which distinguishes a data file from a copy of it. A copy may lack acknowledged
//! entries (H23).
//!
//! Invariant: core only compares identities; the code that opens the file determines them. A file
//! records its identity at its first start, and is refused if that changes. See
//! `docs/internals/decisions/0014-copies.md`.

use crate::wire::codec::{Malformed, Reader};

/// The identity of a file in its file system. Every copy has a different one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The inode number. Never zero.
    pub inode: u64,
    /// The inode's creation time in Unix nanoseconds, or zero if the file system does not report
    /// it. It is needed because inode numbers are reused as soon as a file is removed.
    pub made: u64,
}

impl Home {
    /// A placeholder that decodes as `None`.
    pub(super) const UNKNOWN: Self = Self { inode: 0, made: 0 };

    /// Whether both identify the same file. Creation times are compared only if both are known.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        let is_known = self.made != 0 && other.made != 0;
        self.inode == other.inode && (!is_known || self.made == other.made)
    }

    /// Appends inode and time. `None` appends nothing, so the encoding matches that of older files.
    pub(super) fn encode(home: Option<&Self>, out: &mut alloc::vec::Vec<u8>) {
        if let Some(home) = home {
            out.extend_from_slice(&home.inode.to_le_bytes());
            out.extend_from_slice(&home.made.to_le_bytes());
        }
    }

    /// Decodes the identity after a superblock's suffix. Zeros or the end of the input mean `None`.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Option<Self>, Malformed> {
        if reader.is_empty() {
            return Ok(None);
        }
        let home = Self { inode: reader.u64()?, made: reader.u64()? };
        Ok((home.inode != 0).then_some(home))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h23_file_identity_is_inode_and_creation_time_if_known() {
        let home = |inode, made| Home { inode, made };
        assert!(home(7, 5).is(&home(7, 5)));
        assert!(!home(7, 5).is(&home(8, 5)), "another file");
        assert!(!home(7, 5).is(&home(7, 6)), "the inode number was reused");
        assert!(home(7, 5).is(&home(7, 0)) && home(7, 0).is(&home(7, 5)), "unknown creation time");
        assert!(!home(7, 0).is(&home(8, 0)));
    }
}
