//! The size and pace of *slices*: the parts into which fan-out to many clients is divided.

use alloc::vec::Vec;
use core::time::Duration;

/// Writing to this many sockets takes less than a millisecond.
const SLICE_SIZE: usize = 64;

#[derive(Debug)]
pub(crate) struct Slicing {
    /// The most connections of a slice.
    pub(crate) size: usize,
    /// The time between two slices. It is zero while the sockets keep up.
    pub(crate) pause: Duration,
    /// In a simulation, the slices of rooms since the trace was last taken.
    pub(crate) trace: Option<Vec<TracedSlice>>,
}

impl Default for Slicing {
    fn default() -> Self {
        Self { size: SLICE_SIZE, pause: Duration::ZERO, trace: None }
    }
}

/// For the simulator: a slice of a room's subscribers that the edge has visited.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedSlice {
    /// The edge's index of the room.
    pub room: usize,
    /// The connections that it gave output.
    pub served: usize,
    /// The other rooms whose pass has begun and not ended.
    pub waiting: Vec<usize>,
}
