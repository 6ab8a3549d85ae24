//! What the account and all rooms share: the device's keys, what it knows of other users, and the output.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{Event, Options, Output, Read};
use crate::calls::Calls;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::failure::Failure;
use crate::identity::{Credential, device_id};
use crate::json::Members as _;
use crate::storage::{Stored, Table};
use crate::trust::Pin;

/// The version of the store's records.
pub(crate) const FORMAT: u32 = 1;
/// The outcomes that are kept for a tab that repeats its commands to a new leader.
const OUTCOMES_KEPT: usize = 256;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Keys {
    pub(crate) format: u32,
    pub(crate) user: String,
    /// The device's private signature key.
    pub(crate) seed: Key,
    pub(crate) device: String,
    /// The content of the recovery key. It is valid once there is a credential.
    pub(crate) secret: Key,
    pub(crate) credential: Vec<u8>,
    /// The server's time of the first registration, or zero.
    pub(crate) registered: u64,
}

impl Keys {
    /// Makes them those of a new device, which has no credential yet.
    pub(crate) fn renew_device(&mut self, crypto: &mut impl Crypto) {
        self.seed = crypto.random();
        self.device = hex(&device_id(&crypto.signature_key(&self.seed)));
        self.credential.clear();
        self.registered = 0;
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PrivatePackage {
    pub(crate) private: String,
    pub(crate) is_last_resort: bool,
    /// It is of last resort, has opened a Welcome, and has not been replaced since.
    #[serde(default)]
    pub(crate) is_used: bool,
    /// The rotation in which it was made.
    pub(crate) rotation: u64,
}

pub(crate) struct Context<C> {
    pub(crate) crypto: C,
    pub(crate) options: Options,
    pub(crate) now: u64,
    pub(crate) out: Output,
    pub(crate) calls: Calls,
    pub(crate) keys: Stored<Keys>,
    pub(crate) packages: Table<PrivatePackage>,
    pub(crate) pins: Table<Pin>,
    /// By the subject of the revocation.
    pub(crate) revoked: Table<()>,
    pub(crate) outcomes: Table<(String, Result<Value, Failure>)>,
    /// The cluster's id, or empty until it is known on this connection.
    pub(crate) cluster: String,
    /// The clusters that lacked this registered device: other deployments, or restores of backups from before it.
    pub(crate) unproven_clusters: Table<()>,
    /// The server has been seen to have this device, with packages whose private keys are here.
    pub(crate) is_listed: bool,
    /// The time of the next such check.
    pub(crate) check_at: u64,
    /// Texts are arriving from a backup or a link.
    pub(crate) is_restoring: bool,
}

impl<C: Crypto> Context<C> {
    pub(crate) fn emit(&mut self, event: Event) {
        self.out.events.push(event);
    }

    pub(crate) fn done(&mut self, id: String, outcome: Result<Value, Failure>) {
        self.emit(Event::Done { id, outcome });
    }

    /// For a command that must not be executed twice.
    pub(crate) fn done_once(&mut self, id: String, outcome: Result<Value, Failure>) {
        self.outcomes.push((id.clone(), outcome.clone()));
        if self.outcomes.len() > OUTCOMES_KEPT {
            self.outcomes.take(&|_| true);
        }
        self.done(id, outcome);
    }

    /// Asks the host for stored texts, and returns the id of its answer.
    pub(crate) fn read_texts(&mut self, room: &str, from: u64, to: u64) -> u64 {
        let id = self.calls.next_id();
        self.out.reads.push(Read { id, room: room.into(), from, to });
        id
    }

    /// Whether a time has come. If not, the device is polled then.
    pub(crate) fn is_due(&mut self, time: u64) -> bool {
        if time > self.now {
            self.out.wake_at = self.out.wake_at.min(time);
        }
        time <= self.now
    }

    /// A random time within this span from now.
    pub(crate) fn within(&mut self, span: u64) -> u64 {
        self.now + u64::from_le_bytes(*self.crypto.random().first_chunk().expect("32 bytes")) % span
    }

    pub(crate) fn mark_package(&mut self, name: String, is_used: bool) {
        let package = self.packages.remove(&name).expect("the caller has found it");
        self.packages.insert(name, PrivatePackage { is_used, ..package });
    }

    pub(crate) fn own(&self) -> Option<Credential<'_>> {
        Credential::parse(&self.keys.credential)
    }

    /// The credential of a device that the server lists, unless it is invalid or revoked. A `known` one was verified before.
    pub(crate) fn credential_of(
        &self,
        user: &str,
        listed: &Value,
        known: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        let bytes = [&listed.bytes("certificate"), user.as_bytes()].concat();
        let it =
            Credential::parse(&bytes).filter(|it| it.user == user && it.device() == listed.text("device"))?;
        (!self.revoked.contains_key(&it.subject()) && (known(&bytes) || it.is_valid(&self.crypto)))
            .then_some(bytes)
    }

    pub(crate) fn save(&mut self) {
        let writes = &mut self.out.writes;
        self.keys.save(writes);
        self.packages.save(writes);
        self.pins.save(writes);
        self.revoked.save(writes);
        self.outcomes.save(writes);
        self.unproven_clusters.save(writes);
    }
}
