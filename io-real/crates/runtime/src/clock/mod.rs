//! The time of this process: one [`NodeClock`] for all its threads, and its exchange with other nodes.

mod anchor;
mod operator;

use std::path::Path;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tigerchat_core::clock::{ClockState, NodeClock, Standing};
use tigerchat_core::directory::agent::Agent;
use tigerchat_core::types::{Instant, Now, UnixNanos};
use tracing::{info, warn};

use self::anchor::AnchorFile;
pub use self::operator::{ClockStatus, confirm, status};
use crate::net::peers::{Arrived, Peers};

static CLOCK: LazyLock<Mutex<NodeClock>> = LazyLock::new(|| Mutex::new(NodeClock::new(system_clocks())));

/// The process's clock, as of its last reading.
pub fn locked() -> MutexGuard<'static, NodeClock> {
    CLOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The node's time, and what is known about it.
pub fn read() -> (UnixNanos, ClockState) {
    let mut clock = locked();
    (clock.read(system_clocks()), clock.state())
}

/// The node's time since 1970.
pub fn unix_time() -> Duration {
    Duration::from_nanos(read().0.0)
}

/// The system's time since 1970.
pub fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn system_clocks() -> Now {
    Now { mono: Instant(0).after(since_boot()), wall: UnixNanos(Instant(0).after(system_time()).0) }
}

/// Unlike the standard library's clock, it runs during a suspension, and all processes share its origin.
fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    const ID: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const ID: libc::clockid_t = libc::CLOCK_MONOTONIC;
    let mut time = std::mem::MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: The pointer is valid for a write, and a successful call has initialized the value.
    let time = unsafe {
        assert_eq!(libc::clock_gettime(ID, time.as_mut_ptr()), 0, "every supported system has this clock");
        time.assume_init()
    };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The main loop's work for the clock.
#[derive(Debug, Default)]
pub struct Timekeeper {
    anchor: Option<AnchorFile>,
    /// The state at the last turn.
    state: ClockState,
}

impl Timekeeper {
    /// Continues with the time of the process that last ran in `folder`, unless the machine has been restarted since.
    pub fn resume(folder: &Path) -> Self {
        let anchor = AnchorFile::open(folder);
        anchor.iter().filter_map(AnchorFile::stored).for_each(|stored| locked().resume(stored));
        let mut state = ClockState::default();
        state.jumps = locked().state().jumps;
        Self { anchor, state }
    }

    /// Takes the clock's frames out of `arrived`, and sends those that are due.
    pub fn turn(&mut self, agent: Option<&Agent>, arrived: &mut Vec<Arrived>, peers: &mut Peers) {
        let (mut clock, mut frames) = (locked(), Vec::new());
        if let Some(agent) = agent {
            frames = agent.compare_clocks(&mut clock);
            arrived.retain(|arrived| match arrived {
                Arrived::Frame { frame, .. } if NodeClock::takes(agent.config().cluster, frame) => {
                    frames.extend(clock.on_frame(frame));
                    false
                }
                _ => true,
            });
        }
        let (state, anchor) = (clock.state(), clock.anchor());
        drop(clock);
        for frame in frames {
            if let Some((from, to)) = frame.header.from().zip(frame.header.to()) {
                peers.send(from, to, frame);
            }
        }
        if let Some((file, anchor)) = self.anchor.as_mut().zip(anchor) {
            file.store(anchor);
        }
        log_change(std::mem::replace(&mut self.state, state), state);
    }
}

fn log_change(before: ClockState, state: ClockState) {
    if state.jumps != before.jumps {
        info!("the node's time has been set");
    }
    if state.step_ms != 0 && before.step_ms == 0 {
        warn!(offset_s = state.step_ms / 1_000, "the system clock is not followed: see `tigerctl status`");
    } else if state.step_ms == 0 && before.step_ms != 0 {
        info!("the system clock is followed again");
    }
    if state.standing == Standing::Disputed && before.standing != Standing::Disputed {
        warn!("the nodes have started with different times, and none has a majority: correct their clocks");
    }
}
