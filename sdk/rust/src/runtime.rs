//! Tasks, time and randomness, for everything above the driver.
//!
//! The simulator compiles those modules with its own version of this one. So they use nothing else of tokio than its
//! channels, its locks and a `biased` `select!`.

pub(crate) use tokio::spawn;
pub(crate) use tokio::time::{Instant, sleep, timeout};

/// A random number for jitter.
pub(crate) fn random() -> u32 {
    getrandom::u32().unwrap_or(u32::MAX)
}
