//! Simulated operators: membership changes, erasure, retention, leader transfers, upgrades and key rotation.

pub(crate) mod erase;
pub(crate) mod key_rotation;
pub(crate) mod leader_transfer;
pub(crate) mod membership;
pub(crate) mod retention;
pub(crate) mod session;
pub mod upgrade;
