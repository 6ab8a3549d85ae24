//! Where a data file lies, as whoever opens it found out: what tells the file from a copy of it (H23).
//!
//! The one law: **core compares, and never looks.** A file notes its home at its first start; from then on it is refused
//! anywhere else (`docs/decisions/0014-copies.md`).

use crate::wire::codec::{Malformed, Reader};

/// What is the same for a file as long as nobody copies it, and another for every copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The number by which the file system knows the file; never zero.
    pub inode: u64,
    /// When that number was given to this file, nanoseconds since 1970; zero where that is not told. Numbers are given
    /// again at once when a file is removed.
    pub made: u64,
}

impl Home {
    /// Reads back as none.
    pub(super) const NOWHERE: Self = Self { inode: 0, made: 0 };

    /// Whether a file that lay there lies here now: by what both say.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        let told = self.made != 0 && other.made != 0;
        self.inode == other.inode && (!told || self.made == other.made)
    }

    /// Inode and time: nothing where none is noted, so that a file without one is as it was before there were any.
    pub(super) fn encode(home: Option<&Self>, out: &mut alloc::vec::Vec<u8>) {
        if let Some(home) = home {
            out.extend_from_slice(&home.inode.to_le_bytes());
            out.extend_from_slice(&home.made.to_le_bytes());
        }
    }

    /// What stands behind the suffix of a superblock: perhaps zeros, perhaps nothing.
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
    fn h23_a_home_is_known_by_its_inode_and_by_when_that_was_made_where_that_is_told() {
        let home = |inode, made| Home { inode, made };
        assert!(home(7, 5).is(&home(7, 5)));
        assert!(!home(7, 5).is(&home(8, 5)), "another file");
        assert!(!home(7, 5).is(&home(7, 6)), "the number was given again");
        assert!(home(7, 5).is(&home(7, 0)) && home(7, 0).is(&home(7, 5)), "not told");
        assert!(!home(7, 0).is(&home(8, 0)));
    }
}
