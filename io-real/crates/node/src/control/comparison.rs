//! This node's report of the settings that must agree, and the key under which nodes compare their secrets.
//!
//! Invariant: only nodes get that key. Each takes it from the first node with replicas that answers, in the order of their
//! names, so nodes that reach each other arrive at the same key without storing one.

use std::time::Duration;

use data_encoding::HEXLOWER;
use ring::hmac;
use serde_json::Value;
use tigerchat_core::directory::health::{Configured, Fact};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order;
use tigerchat_runtime::channel::{Receiver, RecvTimeoutError, SyncSender};
use tigerchat_runtime::crypto::entropy;

use super::protocol::{Refusal, Request};
use super::{Control, locked};
use crate::config::agreement::Compared;
use crate::config::nodes::Node;

/// The pause before the key is fetched again doubles between these. A change of the configuration resets it.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Comparison {
    compared: Compared,
    /// Random until it has been fetched.
    key: hmac::Key,
    /// `None` until the configuration is in force.
    report: Option<Configured>,
    changed: SyncSender<()>,
}

impl Comparison {
    pub(super) fn new(changed: SyncSender<()>) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &entropy::<32>());
        Self { compared: Compared::default(), key, report: None, changed }
    }

    pub(super) fn fact(&self) -> Option<Fact> {
        self.report.clone().map(|configured| Fact::Configured { configured })
    }
}

impl Control {
    /// Call it whenever the configuration in force may have changed.
    pub fn set_compared(&self, compared: Compared) {
        let mut comparison = locked(&self.comparison);
        let report = Some(compared.report(&self.current().config, &comparison.key));
        if report != comparison.report {
            let _ = comparison.changed.try_send(());
        }
        comparison.compared = compared;
        comparison.report = report;
    }

    pub(super) fn answer_comparison_key(&self, caller: &Node) -> Result<Value, Refusal> {
        if caller.replica.is_none() && !caller.edge {
            return Err(Refusal::new(ErrorCode::CommandForbidden, "only nodes compare their secrets"));
        }
        Ok(self.own_comparison_key().into())
    }

    /// It follows from the node's key, so a restart does not change it.
    fn own_comparison_key(&self) -> String {
        let derived = self.current().credentials.signer.derive("comparison of settings");
        HEXLOWER.encode(hmac::sign(&derived, &[]).as_ref())
    }

    pub(super) fn follow_comparison_key(&self, changes: &Receiver<()>) {
        let mut pause = PAUSE_MIN;
        loop {
            pause = match changes.recv_timeout(pause) {
                Ok(()) => PAUSE_MIN,
                Err(RecvTimeoutError::Timeout) => PAUSE_MAX.min(2 * pause),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if !locked(&self.comparison).compared.has_secrets() {
                continue;
            }
            let Some(key) = self.fetch_comparison_key() else { continue };

            let mut comparison = locked(&self.comparison);
            comparison.key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
            comparison.report = Some(comparison.compared.report(&self.current().config, &comparison.key));
        }
    }

    fn fetch_comparison_key(&self) -> Option<String> {
        let current = self.current();
        let mut sources = current.remotes(&|node| node.replica.is_some());
        order::sort_by(&mut sources, |one, other| one.name.cmp(&other.name));
        sources.iter_mut().find_map(|source| {
            if source.name == current.config.node.name {
                return Some(self.own_comparison_key());
            }
            source.ask(&Request::ComparisonKey).ok()
        })
    }
}
