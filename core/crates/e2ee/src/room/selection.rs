//! The choice of the devices that get a room's keys.
//!
//! Invariant: a user's further devices give way before any user's first, and no number of devices is an error.

use serde_json::Value;

use crate::DAY;
use crate::account::directory::last_use;
use crate::crypto::Leaf;
use crate::identity::Credential;

/// A new group of this size fits the default rates of claims and handshakes.
pub(super) const DEVICES_MAX: usize = 1_000;

pub(super) struct Candidate {
    pub(super) credential: Vec<u8>,
    /// The day of its last use. A finer time would change a full group more often.
    day: u64,
    is_idle: bool,
    /// It is not its user's most recently used device.
    is_further: bool,
}

impl Candidate {
    pub(super) fn new(credential: Vec<u8>, listed: &Value) -> Self {
        Self { credential, day: last_use(listed) / DAY, is_idle: listed["idle"] == true, is_further: true }
    }

    fn identity(&self) -> Option<&[u8]> {
        Credential::parse(&self.credential).map(|it| &it.identity[..])
    }
}

/// Leaves out one user's idle devices. Each identity keeps a device, so that a long absence loses no message.
pub(super) fn of_user(mut devices: Vec<Candidate>, own: &[u8]) -> Vec<Candidate> {
    let mut kept: Vec<Candidate> = Vec::new();
    while let Some(at) = (0..devices.len()).max_by_key(|at| (!devices[*at].is_idle, devices[*at].day)) {
        let device = devices.remove(at);
        let is_only = kept.iter().all(|it| it.identity() != device.identity());
        if !device.is_idle || is_only || device.credential == own {
            kept.push(Candidate { is_further: !kept.is_empty(), ..device });
        }
    }
    kept
}

/// Cuts the devices to the size of a group, and returns the users who have none left.
pub(super) fn limit(devices: &mut Vec<Candidate>, own: &[u8], leaves: &[Leaf]) -> Vec<String> {
    if devices.len() <= DEVICES_MAX {
        return Vec::new();
    }

    devices.sort_by_cached_key(|it| {
        let is_outside = leaves.iter().all(|leaf| leaf.credential != it.credential);
        (it.credential != own, it.is_further, u64::MAX - it.day, is_outside)
    });
    let firsts = devices.drain(DEVICES_MAX..).filter(|it| !it.is_further);
    firsts.filter_map(|it| Some(Credential::parse(&it.credential)?.user.to_owned())).collect()
}
