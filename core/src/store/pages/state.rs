//! What checkpoints track of one page. A large shard has almost one page for each room, so it takes four bytes.

#[derive(Clone, Copy)]
pub(super) enum PageFlag {
    /// The page has changed since the last freeze.
    Dirty,
    /// The page belongs to the current checkpoint and has not been written yet.
    Captured,
    /// The page has been loaded or changed. All other pages are zero.
    Used,
    /// The page has a copy, which is at [`PageState::saved_at`].
    Saved,
    /// That copy lacks rows that were evicted.
    SavedInPart,
}

const FLAG_BITS: u32 = PageFlag::SavedInPart as u32 + 1;

/// A bit for each flag, and above those the index of the page's copy.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PageState(u32);

impl PageState {
    #[inline]
    pub(super) fn is(self, flag: PageFlag) -> bool {
        self.0 & (1 << flag as u32) != 0
    }

    pub(super) fn set(&mut self, flag: PageFlag, is_on: bool) {
        let bit = 1 << flag as u32;
        self.0 = if is_on { self.0 | bit } else { self.0 & !bit };
    }

    pub(super) fn saved_at(self) -> u32 {
        self.0 >> FLAG_BITS
    }

    pub(super) fn set_saved_at(&mut self, index: u32) {
        assert!(index <= u32::MAX >> FLAG_BITS, "no shard has that many pages");
        self.0 = (index << FLAG_BITS) | (self.0 % (1 << FLAG_BITS));
        self.set(PageFlag::Saved, true);
    }
}
