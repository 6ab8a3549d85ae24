//! The records of a user's latest removals of devices.
//!
//! Invariant: a recorded device cannot get its certificate back. So a device that is missing after a restore may try to
//! register again, and the shard decides whether it was lost or removed.

use alloc::vec::Vec;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned};

use crate::chat::Chat;
use crate::chat::rows::Tag;
use crate::chat::rows::people::id_key;
use crate::sha256::Pieces;
use crate::store::rows::{Life, Source, concat};
use crate::types::TenantId;
use crate::wire::people::PersonId;
use crate::wire::people::devices::{Device, DeviceId};

const REMOVALS_KEPT: u64 = 100;
/// The place of an empty row which shows that the user has had a device. Their deletion removes it.
const MARK: u8 = u8::MAX;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
struct RemovedDevice {
    /// It counts the user's removals, and gives the row's place in their ring.
    number: U64,
    added: U64,
    fingerprint: [u8; 12],
}

/// Without a certificate, it stands for all devices with this id.
fn fingerprint(id: &DeviceId, certificate: &[u8]) -> [u8; 12] {
    let mut pieces = Pieces::new();
    pieces.put(id);
    pieces.put(certificate);
    *pieces.finalize().first_chunk().expect("32 bytes")
}

impl Chat {
    /// The owner is a person or a tenant.
    fn removed_devices(&self, source: &mut Source<'_>, owner: &[u8]) -> Vec<RemovedDevice> {
        let mut removed = Vec::new();
        source.scan(&self.forest, &concat(&[&[Tag::RemovedDevice as u8], owner]), &[], &mut |_, row| {
            removed.extend(RemovedDevice::read_from_bytes(row).ok());
            true
        });
        removed
    }

    pub(super) fn fetch_devices_and_removals(&self, source: &mut Source<'_>, owner: &PersonId) {
        self.fetch_devices(source, owner);
        self.removed_devices(source, owner);
    }

    pub(super) fn is_device_removed(&self, owner: &PersonId, id: &DeviceId, certificate: &[u8]) -> bool {
        let refused = [fingerprint(id, certificate), fingerprint(id, &[])];
        self.removed_devices(&mut Source::fetched(), owner).iter().any(|it| refused.contains(&it.fingerprint))
    }

    /// With a certificate, the id stays free for another one: a device that yields to an earlier identity keeps its id.
    pub(super) fn record_device_removal(&mut self, owner: &PersonId, device: &Device, certificate: &[u8]) {
        if !self.rules().device_records || self.is_device_removed(owner, &device.id, certificate) {
            return;
        }

        let earlier = self.removed_devices(&mut Source::fetched(), owner);
        let number = earlier.iter().map(|it| it.number.get() + 1).max().unwrap_or(0);
        let row = RemovedDevice {
            number: number.into(),
            added: device.added,
            fingerprint: fingerprint(&device.id, certificate),
        };
        let key = id_key(Tag::RemovedDevice, owner, &[(number % REMOVALS_KEPT) as u8]);
        self.forest.rows.put(&key, Life::ENDLESS, row.as_bytes());

        if device.version.get() > 0 {
            self.forest.rows.put(&id_key(Tag::RemovedDevice, owner, &[MARK]), Life::ENDLESS, &[]);
        }
    }

    pub(super) fn has_had_devices(&self, source: &mut Source<'_>, owner: &PersonId) -> bool {
        self.row(source, &id_key(Tag::RemovedDevice, owner, &[MARK])).is_some()
    }

    /// The next user with this name starts without an identity.
    pub(super) fn forget_having_devices(&mut self, owner: &PersonId) {
        if self.rules().device_records {
            self.forest.rows.remove(&id_key(Tag::RemovedDevice, owner, &[MARK]));
        }
    }

    /// The times at which a tenant's removed devices had been added.
    pub(in crate::chat) fn additions_of_removed_devices(
        &self,
        source: &mut Source<'_>,
        tenant: TenantId,
    ) -> Vec<u64> {
        self.removed_devices(source, &tenant.0.to_be_bytes()).iter().map(|it| it.added.get()).collect()
    }
}
