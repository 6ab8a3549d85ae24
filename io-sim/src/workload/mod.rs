//! Simulated clients and the calls that they make.

pub mod calls;
pub(crate) mod client_codec;
pub mod erasures;
pub(crate) mod reads;
pub(crate) mod scripted;
pub mod users;
