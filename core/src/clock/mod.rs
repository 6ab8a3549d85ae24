//! A node's time: its system clock, without the steps that nobody has confirmed.
//!
//! Invariant: relative to the monotonic clock, the time moves by more than [`STEP_MAX`] at once only when an operator
//! confirms the system clock, or to join other nodes (`comparison`).
//!
//! The driver passes every reading of its clocks through [`NodeClock::read`], so replicas and the edge never see the
//! system clock itself. See `docs/operating/clocks.md`.

mod comparison;

use core::time::Duration;

use self::comparison::Comparison;
use crate::types::{Instant, Now, UnixNanos};

/// The largest step of the system clock that is followed. It is less than the leeway of a token's `iat`.
pub const STEP_MAX: Duration = Duration::from_secs(3);
/// A shard whose time leads the node's by more than this counts as ahead.
pub const AHEAD_MAX: Duration = Duration::from_secs(10);
/// The time in which an operator's command reaches all nodes and takes effect.
const COMMAND: Duration = Duration::from_secs(5);

pub(crate) const STEP_MAX_NS: u64 = STEP_MAX.as_nanos() as u64;

/// What other nodes have said about a node's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// Too few have answered, or there are none to ask.
    #[default]
    Unchecked,
    /// The first answers are still to come.
    Checking,
    /// They have other times, and no time has a majority.
    Disputed,
    /// It is the cluster's time.
    Agreed,
}

/// What replicas and the edge need to know about the time that they are given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockState {
    pub standing: Standing,
    /// How far the system clock is ahead of the node's time. Zero while it is followed.
    pub step_ms: i64,
    /// During a dispute, how far the node's time is ahead of the earliest that another node has shown.
    pub(crate) lead: Duration,
    /// How often the node's time has moved by more than [`STEP_MAX`].
    pub jumps: u32,
    /// A primary whose shard is ahead is to set it back to the node's time.
    pub resets_shards: bool,
}

/// The time of one process. Times are kept as *origins*: the Unix nanoseconds at which the monotonic clock was zero.
#[derive(Debug)]
pub struct NodeClock {
    /// The monotonic clock at the last reading.
    mono: Instant,
    /// The origin by the system clock at that reading, and the one in use.
    system: i64,
    origin: i64,
    standing: Standing,
    jumps: u32,
    trusts_system: bool,
    /// Other nodes are not joined before this, because they may not have been confirmed yet.
    confirmed_until: Instant,
    resets_until: Instant,
    comparison: Comparison,
}

fn origin_of(now: Now) -> i64 {
    let signed = |nanos| i64::try_from(nanos).unwrap_or(i64::MAX);
    signed(now.wall.0) - signed(now.mono.0)
}

impl NodeClock {
    /// Starts at the system's time.
    #[must_use]
    pub fn new(system: Now) -> Self {
        Self {
            mono: system.mono,
            system: origin_of(system),
            origin: origin_of(system),
            standing: Standing::Unchecked,
            jumps: 0,
            trusts_system: false,
            confirmed_until: Instant(0),
            resets_until: Instant(0),
            comparison: Comparison::default(),
        }
    }

    /// Follows every step from now on, and resets shards that a step leaves ahead. It is for a process without an
    /// operator.
    pub fn trust_system(&mut self) {
        (self.trusts_system, self.standing) = (true, Standing::Agreed);
    }

    /// The agreed time, in a form that stays valid for as long as the monotonic clock is not restarted.
    #[must_use]
    pub fn anchor(&self) -> Option<i64> {
        (self.standing == Standing::Agreed).then_some(self.origin)
    }

    /// Continues from the [anchor](Self::anchor) of an earlier process.
    pub fn resume(&mut self, anchor: i64) {
        self.agree_on(anchor);
    }

    /// Takes a reading of the system's clocks, and returns the node's time. The other methods act as of this reading.
    pub fn read(&mut self, system: Now) -> UnixNanos {
        (self.mono, self.system) = (system.mono, origin_of(system));
        self.move_to(if self.trusts_system { self.system } else { self.origin });
        self.time()
    }

    #[must_use]
    pub fn state(&self) -> ClockState {
        let is_wanted = self.trusts_system || self.mono < self.resets_until;
        ClockState {
            standing: self.standing,
            step_ms: self.system.saturating_sub(self.origin) / 1_000_000,
            lead: self.lead_in_dispute(),
            jumps: self.jumps,
            resets_shards: is_wanted && self.standing == Standing::Agreed,
        }
    }

    /// Makes the system's time the node's, on an operator's word.
    pub fn confirm(&mut self) {
        self.confirmed_until = self.mono.after(COMMAND);
        self.agree_on(self.system);
    }

    /// Lets this node's primaries set their shards back during the next seconds, on an operator's word.
    pub fn reset_shards(&mut self) {
        self.resets_until = self.mono.after(COMMAND);
    }

    fn time(&self) -> UnixNanos {
        UnixNanos(self.mono.0.saturating_add_signed(self.origin))
    }

    fn agree_on(&mut self, origin: i64) {
        self.standing = Standing::Agreed;
        self.move_to(origin);
    }

    /// The system clock is more exact than any other source, so it is used whenever it is close.
    fn move_to(&mut self, origin: i64) {
        let origin = if is_close(origin, self.system) { self.system } else { origin };
        self.jumps = self.jumps.wrapping_add((!is_close(origin, self.origin)).into());
        self.origin = origin;
    }
}

fn is_close(a: i64, b: i64) -> bool {
    a.abs_diff(b) <= STEP_MAX_NS
}
