//! The `cluster-reconcile` checker (I97): after the procedure that precedes a rejoin, each acknowledged restriction that an old
//! file has is in force unless a later change overrules it, a key that a lost version of the directory has replaced is not listed,
//! and each message from after the fork is intact.

use io_sim::observe::reconciliation::{LaterChange, Reconciliation, Restriction, RestrictionKind};
use io_sim::observe::record::Record;

use super::{Checker, Run, require};

#[derive(Debug)]
pub(super) struct Reconcile;

/// Only somebody else's decision about the same role or mute counts. But a removal does not reach a newer membership.
fn is_overruled(restriction: &Restriction) -> bool {
    match restriction.later {
        None | Some(LaterChange::OwnDeparture) => false,
        Some(LaterChange::OwnReturn) => restriction.kind == RestrictionKind::Removal,
        Some(LaterChange::NewRole) => restriction.kind != RestrictionKind::Mute,
        Some(LaterChange::NewMute) => restriction.kind == RestrictionKind::Mute,
    }
}

fn judge(found: &Reconciliation) -> Result<(), String> {
    for restriction in found.restrictions.iter().filter(|it| it.is_in_old_file()) {
        let is_owed = !is_overruled(restriction);
        require(restriction.holds == Some(is_owed), || {
            let mistake = if is_owed { "is not in force" } else { "has replaced a later change" };
            format!("a lost restriction {mistake}: {restriction:?}")
        })?;
    }
    if let Some(key) = &found.key {
        require(!key.is_listed, || format!("the replaced key of {} is still listed", key.owner))?;
    }
    for message in &found.newer {
        require(message.is_erased == Some(false), || {
            format!("a message from after the fork is gone: {message:?}")
        })?;
    }
    Ok(())
}

impl Checker for Reconcile {
    fn name(&self) -> &'static str {
        "cluster-reconcile"
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        let Record::Reconciled(found) = record else { return Ok(()) };
        judge(found).map_err(|what| {
            format!(
                "tenant {}: {what}. The operator's steps:\n  {}",
                found.tenant.0,
                found.notes.join("\n  ")
            )
        })
    }
}
