//! The event loop, and what starts and monitors it.

pub mod capacity;
pub mod checkpoint_flag;
pub mod launch;
pub mod reactor;
pub mod status_log;
