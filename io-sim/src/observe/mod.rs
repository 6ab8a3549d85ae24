//! The record of a run that checkers and traces read.

mod age_marks;
mod authors;
mod blocks;
#[doc(hidden)]
pub mod conclusions;
pub(crate) mod directory;
pub(crate) mod disk_audit;
pub(crate) mod drops;
pub(crate) mod durability;
pub mod global;
#[doc(hidden)]
pub mod histories;
pub mod history;
pub(crate) mod interner;
pub(crate) mod leak_check;
pub mod mirrors;
pub mod observer;
#[doc(hidden)]
pub mod reconciliation;
pub mod record;
#[doc(hidden)]
pub mod remains;
pub(crate) mod rests;
pub mod situations;
#[doc(hidden)]
pub mod tally;
pub mod trace;
#[doc(hidden)]
pub mod wipes;
