//! Measurements that replicas and edges both report.

/// The occupancy of one bounded queue or table (I21).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// The name of the queue or table.
    pub what: &'static str,
    /// The number of items in it.
    pub holds: usize,
    /// The most items that it can hold.
    pub limit: usize,
}
