//! What a replica reports about itself: coverage marks, queue sizes and the cause of a stall.

pub mod load;
pub mod marks;
pub(crate) mod stall_report;
