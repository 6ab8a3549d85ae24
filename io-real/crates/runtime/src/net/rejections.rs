//! Counters and log lines for rejected peers.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use litemap::LiteMap;
use tigerchat_core::errors::{ErrorCode, REGISTRY};

use super::error::LinkError;
use crate::error::numbered;

/// One address is logged for one reason at most this often, however fast it retries.
const LOG_EVERY: Duration = Duration::from_secs(30);
/// Most lines within that time, whatever the number of addresses.
const LOGGED_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Rejections {
    counts: LiteMap<u32, u64>,
    logged: LiteMap<(ErrorCode, IpAddr), Instant>,
}

impl Rejections {
    /// Returns whether it was logged.
    pub fn record(
        &mut self,
        code: ErrorCode,
        error: &LinkError,
        address: SocketAddr,
        node: Option<&str>,
    ) -> bool {
        *self.counts.entry(code.code()).or_default() += 1;
        let is_logged = self.should_log(code, address.ip(), Instant::now());
        if is_logged {
            tracing::warn!(%address, node, "peer link refused: {}", numbered(code, error));
        }
        is_logged
    }

    fn should_log(&mut self, code: ErrorCode, ip: IpAddr, now: Instant) -> bool {
        self.logged.retain(|_, at| now - *at < LOG_EVERY);
        let is_new = self.logged.len() < LOGGED_MAX && !self.logged.contains_key(&(code, ip));
        if is_new {
            self.logged.insert((code, ip), now);
        }
        is_new
    }

    /// Every reason with its count, zero included. A reason is an error's name without `peer_`.
    pub fn by_reason(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let reasons = REGISTRY.iter().filter(|entry| entry.code != ErrorCode::PeerUnreachable.code());
        reasons.filter_map(|entry| {
            Some((entry.name.strip_prefix("peer_")?, self.counts.get(&entry.code).copied().unwrap_or(0)))
        })
    }

    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_rejections_are_logged_once_per_interval_and_in_bounded_number() {
        let (mut rejections, now, code) = (Rejections::default(), Instant::now(), ErrorCode::PeerKeyUnknown);
        let ip = |last: u8| IpAddr::from([127, 0, 0, last]);
        assert!(rejections.should_log(code, ip(1), now));
        assert!(!rejections.should_log(code, ip(1), now + LOG_EVERY / 2));
        assert!(rejections.should_log(ErrorCode::PeerRole, ip(1), now));
        assert_eq!(
            (2..=255).filter(|last| rejections.should_log(code, ip(*last), now)).count(),
            LOGGED_MAX - 2
        );
        assert!(rejections.should_log(code, ip(1), now + LOG_EVERY));
    }
}
