//! Checkers of what clients see.

pub mod delivery;
pub mod exactly_once;
pub mod linearizability;
pub mod pages;
pub mod presence;
