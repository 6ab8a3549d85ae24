//! What a replica reports about itself: coverage marks, measurements, queue sizes and the cause of a stall.

pub mod load;
pub mod marks;
pub mod measures;
pub(crate) mod stall_report;
