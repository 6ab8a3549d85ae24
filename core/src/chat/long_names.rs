//! The growth of the table of long names.

use alloc::vec::Vec;

use super::Chat;
use super::tables::{LongNameRow, Row as _};
use crate::errors::ErrorCode;

/// The first size of the table of long names is the number of rooms divided by this.
const ROOMS_PER_LONG_NAME: u32 = 8;

impl Chat {
    /// Makes sure that these different users can get rows, as a command's last check. The table of long names is
    /// created or doubled if they need it.
    pub(super) fn reserve_names<'a>(
        &mut self,
        users: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), ErrorCode> {
        match users.into_iter().filter(|user| self.long_names.needs_row(user)).count() {
            0 => Ok(()),
            new => self.grow_long_names(self.long_names.slots.taken() + new as u32),
        }
    }

    fn grow_long_names(&mut self, needed: u32) -> Result<(), ErrorCode> {
        if needed <= self.forest.slots(LongNameRow::TABLE) {
            return Ok(());
        }

        for size in [needed.max(self.limits.rooms / ROOMS_PER_LONG_NAME), needed].map(u32::next_power_of_two)
        {
            let others = self.forest.tables().take(LongNameRow::TABLE);
            let shapes: Vec<_> = others.chain([LongNameRow::shape(size)]).collect();
            if self.is_extended() && self.forest.grow(self.forest.rooms(), &shapes, 1) {
                self.long_names.slots.grow(size);
                return Ok(());
            }
        }

        Err(ErrorCode::StorageFull)
    }
}
