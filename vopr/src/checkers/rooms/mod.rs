//! Checkers of rooms with members, which read the events of the [teams](io_sim::workload::teams).

pub mod access;
pub mod key_search;
mod model;
pub mod receipts;
#[cfg(test)]
mod testing;
pub mod unread;
