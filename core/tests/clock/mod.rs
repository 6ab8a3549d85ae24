//! Wrong system clocks: the time that nodes agree on, and the reset of a shard whose time is ahead.

mod nodes;
mod reset;

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400 * SECOND;
const YEAR: u64 = 365 * DAY;
