//! The `global-immutable` checker (I103): once a region has confirmed `immutable`, no region writes an edit, and that region's
//! copy is neither edited, erased nor trimmed.

use io_sim::observe::global::{GlobalEvent, kind};

use super::copies::Region;
use super::{Run, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    let (room, is_new) = match event {
        GlobalEvent::Appended { room, entry } if entry.kind == kind::EDIT => {
            (room, !run.originals.contains_key(&entry.id))
        }
        GlobalEvent::Rewritten { room, .. } | GlobalEvent::Trimmed { room, .. } => (room, false),
        _ => return Ok(()),
    };

    let has_confirmed = |region: &Region| region.state.copies.get(room).is_some_and(|it| it.is_immutable);
    let is_immutable =
        if is_new { run.regions.iter().any(has_confirmed) } else { has_confirmed(&run.regions[region]) };
    require(!is_immutable, || format!("{} is immutable, but changes: {event}", run.copy(region, room)))
}
