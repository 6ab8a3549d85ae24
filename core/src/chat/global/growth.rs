//! The addition of regions to a global room.
//!
//! Invariant: a region keeps its index, which the ids of its entries contain. Only the home appends regions, and the other
//! copies learn of them from the head of any batch.

use alloc::vec::Vec;

use crate::chat::ids::RoomId;
use crate::chat::state::{Chat, Refusal, Turn};
use crate::chat::tables::{GlobalRow, Row as _};
use crate::wire::chat::{Outcome, Publish};
use crate::wire::global::{Fact, Field, Region, Roles, UnfitRegions};

/// The roles in which exactly the `wanted` regions are attached.
fn with_regions(mut roles: Roles, wanted: &[Region]) -> Result<Roles, UnfitRegions> {
    for at in 0..roles.count() {
        match (wanted.contains(&roles.regions[at]), roles.is_detached(at)) {
            (true, true) => return Err(UnfitRegions::Returning),
            (false, false) => return Err(UnfitRegions::Omitted),
            _ => {}
        }
    }

    for region in wanted.iter().filter(|it| it.is_set()) {
        let at = roles.find(region).unwrap_or(roles.count());
        *roles.regions.get_mut(at).ok_or(UnfitRegions::TooMany)? = *region;
    }
    if roles.is_valid() { Ok(roles) } else { Err(UnfitRegions::Unknown) }
}

impl Chat {
    pub(super) fn add_regions(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        wanted: &[Region],
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let row = *GlobalRow::at(&self.forest, id);
        let roles = with_regions(row.roles, wanted)?;
        if roles == row.roles {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }

        self.require_home(id)?;
        if !row.are_peers_upgraded() {
            return Err(UnfitRegions::Outdated.into());
        }
        self.check_entry(turn, entry)?;

        let outcome = self.append(turn, entry, id, feed);
        // Without any fact, the entry would arrive as superseded.
        self.record_fact(id, &Fact::of(Field::Detached, roles.detached.into()));
        self.adopt_regions(turn, id, &roles);
        Ok(outcome)
    }

    /// Takes the regions that `roles` has beyond those of this copy.
    pub(super) fn adopt_regions(&mut self, turn: Turn, id: RoomId, roles: &Roles) {
        let mut row = *GlobalRow::at(&self.forest, id);
        assert!(row.roles.agrees_with(roles));
        let added: u8 = (row.roles.count()..roles.count()).map(|at| 1 << at).sum();
        if added == 0 {
            return;
        }

        row.roles.regions = roles.regions;
        row.state_mut().upgraded |= added;
        if row.state().awaited != 0 {
            row.state_mut().awaited |= added;
        }
        if row.state().behind & row.roles.linked() != 0 {
            row.state_mut().behind |= added;
        }
        if self.guarantees_immutable(id) {
            row.state_mut().immutable |= added;
        }
        // A new region gets the state first. It would otherwise enforce the rights of the past while it catches up.
        row.gaps |= 1;

        row.put(&mut self.forest, id);
        self.notify_relays(turn, id);
    }
}
