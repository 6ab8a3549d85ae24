//! The event loop, and what starts and monitors it.

pub mod admin;
pub mod capacity;
pub mod checkpoint_flag;
pub mod launch;
pub mod logging;
mod metrics;
pub mod reactor;
pub mod signals;
pub mod startup;
pub mod status_log;
