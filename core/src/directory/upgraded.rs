//! The part of the directory that version 0.1.2 does not know.
//!
//! Invariant: until [`Change::Upgrade`] this part is empty and takes no bytes, so a node of 0.1.2 reads every snapshot.

use alloc::vec::Vec;

use super::codec::{Field, fields};
use super::state::{Change, Directory, require};
use crate::shard::lineage::LogTail;
use crate::types::FIRST_RELEASE;
use crate::wire::codec::{Malformed, Reader};

/// The shard release of 0.1.1, the first with a directory.
const FOUNDED_RELEASE: u32 = 2;
/// The shard release of 0.1.2, which every node of an extended directory has run.
pub(super) const EXTENDED_RELEASE: u32 = 3;
/// The shard release of 0.1.3, which every node of an upgraded directory has run.
pub(super) const UPGRADED_RELEASE: u32 = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Upgraded {
    /// Zero before [`Change::Upgrade`].
    release: u32,
    /// The tails of forks, by the version that has made each.
    pub(super) fork_tails: Vec<(u64, LogTail)>,
}
fields!(Upgraded: release, fork_tails);

/// The last field of an encoding. It is left out while it has its default value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Trailing<T>(pub(super) T);

impl<T: Field + Default + PartialEq> Field for Trailing<T> {
    fn put(&self, out: &mut Vec<u8>) {
        if self.0 != T::default() {
            self.0.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if reader.is_empty() {
            return Ok(Self::default());
        }
        T::take(reader).map(Self)
    }
}

impl Change {
    /// Whether it may be written only after [`Self::Upgrade`], as must every kind with a higher code.
    pub(super) fn needs_upgrade(&self) -> bool {
        self.encode()[0] > Self::Upgrade { release: UPGRADED_RELEASE }.encode()[0]
    }
}

impl Directory {
    /// Whether the log may have kinds of change that version 0.1.2 does not know.
    #[doc(hidden)]
    #[must_use]
    pub fn is_upgraded(&self) -> bool {
        self.upgraded.0.release >= UPGRADED_RELEASE
    }

    /// The shard release that nodes rely on, so that no shard may be held below it.
    #[doc(hidden)]
    #[must_use]
    pub fn lowest_release(&self) -> u32 {
        if self.is_extended() {
            return EXTENDED_RELEASE.max(self.upgraded.0.release);
        }
        if self.exists() { FOUNDED_RELEASE } else { FIRST_RELEASE }
    }

    /// Applies [`Change::Upgrade`]. This binary stops at the upgrade to a later release.
    pub(super) fn upgrade(&mut self, release: u32) -> Result<(), Malformed> {
        require(self.is_extended() && release == UPGRADED_RELEASE)?;
        self.upgraded.0.release = release;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::testing::cluster;

    fn extended() -> Directory {
        let (mut directory, _) = cluster(&["", "", ""], 2);
        directory.apply(&Change::Extend).unwrap();
        directory
    }

    #[test]
    fn a_snapshot_ends_with_the_roster_until_the_upgrade() {
        let mut directory = extended();
        assert!(directory.to_bytes().ends_with(&directory.roster.to_bytes()));
        assert_eq!(directory.lowest_release(), 3);

        directory.apply(&Change::Upgrade { release: 4 }).unwrap();
        assert_eq!(directory.lowest_release(), 4);
        assert_eq!(Directory::from_bytes(&directory.to_bytes()), Ok(directory));
    }

    #[test]
    fn an_upgrade_to_an_unknown_release_is_not_applied() {
        assert_eq!(extended().apply(&Change::Upgrade { release: 5 }), Err(Malformed));
    }
}
