//! Users' devices, with their certificates and key packages.
//!
//! Invariant: a one-time package is claimed at most once. Its rows stay for the edge to read, until they expire or their
//! place is used again, so a user's rows are bounded and no removal visits them.

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use crate::chat::answer::Page;
use crate::chat::ids::Person;
use crate::chat::rows::people::{id_key, person_key};
use crate::chat::rows::{Claim, Tag, tenant_of};
use crate::chat::{Chat, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::codec::Put as _;
use crate::wire::people::devices::{
    CERTIFICATE_MAX, Device, DeviceChange, DeviceId, DeviceUpdate, DeviceUse, History, LABEL_MAX,
    LAST_RESORT, PACKAGE_MAX, UPLOAD_MAX, fields, push_field,
};
use crate::wire::people::{PersonId, person_id};

const DEVICES_MAX: usize = 10;
const PACKAGES_MAX: u8 = 32;
const PACKAGE_KEPT: u64 = 90 * 86_400 * SECOND;
/// A device without an update for this long is idle. Its one-time packages have then expired.
const IDLE_AFTER: u64 = PACKAGE_KEPT;
/// A package ends with its first piece that is shorter than this.
const PIECE: usize = 240;
/// What counts against the tenant's share for a device, and for each of its one-time packages.
const CHARGE: i64 = 1024;
/// The most that the removal of a device writes.
const REMOVAL_BYTES: u64 = 256;
/// The name under which those bytes are counted. No user can have it.
const ACCOUNT: &str = " ";

/// The row in each of a user's slots. It is empty for a free one.
type Slots = [Bytes; DEVICES_MAX];

fn slot_of(slots: &Slots, id: &[u8]) -> Option<usize> {
    slots.iter().position(|row| row.starts_with(id))
}

fn charge(row: &[u8]) -> i64 {
    Device::read_from_prefix(row).map_or(0, |(device, _)| CHARGE * (1 + i64::from(device.count)))
}

/// Whether a device's one-time packages are from before a restore or a fork, which may have undone their claims.
fn is_from_other_history(use_row: &[u8], history: History) -> bool {
    let uploaded_in = DeviceUse::read_from_prefix(use_row).map_or(0, |(it, _)| it.history.get());
    uploaded_in != 0 && history != 0 && uploaded_in != history
}

impl Chat {
    fn devices(&self, source: &mut Source<'_>, id: &PersonId) -> Slots {
        self.device_slots(source, Tag::Device, id)
    }

    fn device_slots(&self, source: &mut Source<'_>, tag: Tag, id: &PersonId) -> Slots {
        let mut slots = Slots::default();
        source.scan(&self.forest, &concat(&[&[tag as u8], id]), &[], &mut |slot, row| {
            slot.first()
                .and_then(|slot| slots.get_mut(usize::from(*slot)))
                .map(|it| *it = concat(&[row]))
                .is_some()
        });
        slots
    }

    pub(super) fn fetch_devices(&self, source: &mut Source<'_>, person: &PersonId) {
        self.devices(source, person);
        self.device_slots(source, Tag::DeviceUse, person);
        self.counts(source, Person { tenant: tenant_of(person), user: ACCOUNT });
    }

    /// Returns the place of a package that was claimed.
    pub(super) fn change_device(
        &mut self,
        turn: Turn,
        person: Person<'_>,
        id: &DeviceId,
        change: &DeviceChange<'_>,
    ) -> Result<u8, ErrorCode> {
        let owner = &person_id(person.tenant, person.user);
        match change {
            DeviceChange::Set(update) => self.set_device(turn, person, id, update).and(Ok(0)),
            DeviceChange::Remove => self.remove_device(owner, id, false).and(Ok(0)),
            DeviceChange::RemovePermanently if !turn.rules.device_records => Err(ErrorCode::UpgradePending),
            DeviceChange::RemovePermanently => self.remove_device(owner, id, true).and(Ok(0)),
            DeviceChange::Claim(history) => self.claim_package(owner, id, *history),
        }
    }

    fn set_device(
        &mut self,
        turn: Turn,
        person: Person<'_>,
        id: &DeviceId,
        update: &DeviceUpdate<'_>,
    ) -> Result<(), ErrorCode> {
        let owner = &person_id(person.tenant, person.user);
        let slots = self.devices(&mut Source::fetched(), owner);
        let given = fields(update.fields).next().filter(|it| !it.is_empty());
        let is_removed = given.is_some_and(|it| self.is_device_removed(owner, id, it));
        let slot = match slot_of(&slots, id) {
            None if update.version != 1 => return Err(ErrorCode::DeviceUnknown),
            _ if is_removed => return Err(ErrorCode::Forbidden),
            Some(slot) => slot,
            None => slots.iter().position(|row| row.is_empty()).ok_or(ErrorCode::TooManyDevices)?,
        };

        let new = Device { id: *id, added: turn.time.into(), ..Device::default() };
        let (mut device, certificate) = Device::read_from_prefix(&slots[slot]).unwrap_or((new, &[]));
        if update.version <= device.version.get() {
            return Ok(());
        }
        self.check_update(turn, person.tenant, update, &device)?;

        if turn.rules.device_records {
            let uses = self.device_slots(&mut Source::fetched(), Tag::DeviceUse, owner);
            let outdated = if is_from_other_history(&uses[slot], update.history) { device.count } else { 0 };
            drop_oldest(&mut device, outdated);

            let (_, label) = DeviceUse::read_from_prefix(&uses[slot]).unwrap_or_default();
            let label = if update.label.is_empty() { label } else { update.label };
            let used = DeviceUse { time: turn.time.into(), history: update.history.into() };
            let key = id_key(Tag::DeviceUse, owner, &[slot as u8]);
            self.forest.rows.put(&key, Life::ENDLESS, &concat(&[used.as_bytes(), label]));
        }

        self.put_packages(person, slot as u8, update, &mut device);
        self.put_device(owner, &slots, slot, &concat(&[device.as_bytes(), given.unwrap_or(certificate)]));
        Ok(())
    }

    fn remove_device(
        &mut self,
        owner: &PersonId,
        id: &DeviceId,
        is_permanent: bool,
    ) -> Result<(), ErrorCode> {
        let slots = self.devices(&mut Source::fetched(), owner);
        if let Some(slot) = slot_of(&slots, id) {
            self.check_row_space(Claim::Reserve)?;
            let (device, certificate) = Device::read_from_prefix(&slots[slot]).unwrap_or_default();
            self.record_device_removal(owner, &device, if is_permanent { &[] } else { certificate });
            self.put_device(owner, &slots, slot, &[]);
        } else if is_permanent && !self.is_device_removed(owner, id, &[]) {
            // This frees nothing, so it must not take from the reserve.
            if self.forest.is_full() {
                return Err(ErrorCode::StorageFull);
            }
            self.check_row_space(Claim::Ordinary)?;
            self.record_device_removal(owner, &Device { id: *id, ..Device::default() }, &[]);
        }
        Ok(())
    }

    fn claim_package(&mut self, owner: &PersonId, id: &DeviceId, history: History) -> Result<u8, ErrorCode> {
        let slots = self.devices(&mut Source::fetched(), owner);
        let slot = slot_of(&slots, id).ok_or(ErrorCode::DeviceUnknown)?;
        let (mut device, certificate) = Device::read_from_prefix(&slots[slot]).unwrap_or_default();

        // A full file must not keep a device out of a room.
        if device.count == 0 || self.forest.is_full() {
            return Ok(LAST_RESORT);
        }

        let uses = self.device_slots(&mut Source::fetched(), Tag::DeviceUse, owner);
        self.check_row_space(Claim::Ordinary)?;
        let is_outdated = is_from_other_history(&uses[slot], history);
        let place = if is_outdated { LAST_RESORT } else { device.first };
        let taken = if is_outdated { device.count } else { 1 };
        drop_oldest(&mut device, taken);

        self.put_device(owner, &slots, slot, &concat(&[device.as_bytes(), certificate]));
        Ok(place)
    }

    /// One-time packages get half of the share of devices, so that they never keep a device from being added.
    fn check_update(
        &self,
        turn: Turn,
        tenant: TenantId,
        update: &DeviceUpdate<'_>,
        device: &Device,
    ) -> Result<(), ErrorCode> {
        if update.label.len() > LABEL_MAX {
            return Err(ErrorCode::Malformed);
        }

        let mut count = 0;
        for field in fields(update.fields) {
            if field.len() > if count == 0 { CERTIFICATE_MAX } else { PACKAGE_MAX } || count == 2 + UPLOAD_MAX
            {
                return Err(ErrorCode::Malformed);
            }
            count += 1;
        }

        let used = self.counts(&mut Source::fetched(), Person { tenant, user: ACCOUNT }).used;
        let share = self.tenant_bytes(turn) / 4;
        if self.forest.is_full() {
            Err(ErrorCode::StorageFull)
        } else if (count > 2 && used >= share / 2) || (device.version == 0 && used >= share) {
            Err(ErrorCode::QuotaExceeded)
        } else {
            self.check_row_space(Claim::Bulk(update.fields.len() as u64 * 5 / 4))
        }
    }

    fn put_packages(&mut self, person: Person<'_>, slot: u8, update: &DeviceUpdate<'_>, device: &mut Device) {
        device.version = update.version.into();
        drop_oldest(device, if update.replaces { device.count } else { 0 });
        for (index, package) in fields(update.fields).skip(1).enumerate().filter(|(_, it)| !it.is_empty()) {
            let (place, life) = if index == 0 {
                device.has_last_resort = 1;
                (LAST_RESORT, Life::ENDLESS)
            } else {
                drop_oldest(device, (device.count >= PACKAGES_MAX).into());
                device.count += 1;
                (
                    (device.first + device.count - 1) % LAST_RESORT,
                    Life { until_s: self.second_after(PACKAGE_KEPT), ..Life::default() },
                )
            };

            let mut pieces = package.chunks(PIECE);
            for number in 0..=(package.len() / PIECE) as u8 {
                self.forest.rows.put(
                    &person_key(Tag::Package, person, &[slot, place, number]),
                    life,
                    pieces.next().unwrap_or_default(),
                );
            }
        }
    }

    /// An empty row removes the device.
    fn put_device(&mut self, person: &PersonId, slots: &Slots, slot: usize, row: &[u8]) {
        let change = charge(row) - charge(&slots[slot]);
        let key = id_key(Tag::Device, person, &[slot as u8]);
        self.change_counts(Person { tenant: tenant_of(person), user: ACCOUNT }, &|counts| {
            counts.used = counts.used.saturating_add_signed(change);
        });

        if !row.is_empty() {
            return self.forest.rows.put(&key, Life::ENDLESS, row);
        }

        self.forest.rows.remove(&key);
        if self.rules().device_records {
            self.forest.rows.remove(&id_key(Tag::DeviceUse, person, &[slot as u8]));
        }
        for number in 0..=(PACKAGE_MAX / PIECE) as u8 {
            self.forest.rows.remove(&id_key(Tag::Package, person, &[slot as u8, LAST_RESORT, number]));
        }
    }

    /// Checks that the interval has space to remove all devices of a user.
    pub(super) fn check_device_removals(&self) -> Result<(), ErrorCode> {
        self.check_row_space(Claim::Reserve)?;
        let fits = self.row_space(Claim::Reserve) >= Some(DEVICES_MAX as u64 * REMOVAL_BYTES);
        if fits { Ok(()) } else { Err(ErrorCode::Overloaded) }
    }

    /// Removes a deleted user's devices that were added up to this time.
    pub(super) fn remove_devices(&mut self, person: &PersonId, until: u64) {
        self.forget_having_devices(person);

        let slots = self.devices(&mut Source::fetched(), person);
        let is_meant =
            |row: &[u8]| Device::read_from_prefix(row).is_ok_and(|(it, _)| it.added.get() <= until);
        for slot in (0..DEVICES_MAX).filter(|slot| is_meant(&slots[*slot])) {
            self.put_device(person, &slots, slot, &[]);
        }
    }

    /// Repeats the lost removal of the device that was added at this time.
    pub(super) fn remove_device_again(&mut self, owner: &PersonId, added: u64) {
        let slots = self.devices(&mut Source::fetched(), owner);
        for (slot, row) in slots.iter().enumerate() {
            if let Ok((device, certificate)) = Device::read_from_prefix(row)
                && device.added.get() == added
            {
                self.record_device_removal(owner, &device, certificate);
                self.put_device(owner, &slots, slot, &[]);
            }
        }
    }

    fn is_device_idle(
        &self,
        source: &mut Source<'_>,
        owner: &PersonId,
        slot: usize,
        row: &[u8],
        use_row: &[u8],
    ) -> bool {
        if let Ok((used, _)) = DeviceUse::read_from_prefix(use_row) {
            return self.timestamp.saturating_sub(used.time.get()) >= IDLE_AFTER;
        }

        // Its last update precedes release 4, so only the expiry of its newest package shows its age.
        let Ok((device @ Device { count: 1.., .. }, _)) = Device::read_from_prefix(row) else { return false };
        let newest = (device.first + device.count - 1) % LAST_RESORT;
        self.row(source, &id_key(Tag::Package, owner, &[slot as u8, newest, 0])).is_none()
    }
}

fn drop_oldest(device: &mut Device, count: u8) {
    device.first = device.first.wrapping_add(count) % LAST_RESORT;
    device.count -= count;
}

pub(super) fn list(chat: &Chat, source: &mut Source<'_>, ids: &[u8], with_use: bool, mut page: Page<'_>) {
    let has_all = ids.as_chunks().0.iter().all(|id| {
        let mut item = Vec::new();
        let uses = with_use.then(|| chat.device_slots(source, Tag::DeviceUse, id));
        for (slot, row) in chat.devices(source, id).iter().enumerate().filter(|(_, row)| !row.is_empty()) {
            push_field(&mut item, row);
            if let Some(uses) = &uses {
                push_field(&mut item, &[chat.is_device_idle(source, id, slot, row, &uses[slot]).into()]);
                push_field(&mut item, &uses[slot]);
            }
        }
        if with_use && item.is_empty() && chat.has_had_devices(source, id) {
            push_field(&mut item, &[]);
        }
        page.put_with(|out| out.put_long(&item))
    });

    page.finish(!has_all);
}

/// The answer has no item if the device is gone, and an empty one if it has no package.
pub(super) fn package(
    chat: &Chat,
    source: &mut Source<'_>,
    person: Person<'_>,
    id: &[u8],
    mut place: u8,
    mut page: Page<'_>,
) {
    if let Some(slot) = slot_of(&chat.devices(source, &person_id(person.tenant, person.user)), id) {
        let mut package = Vec::new();
        loop {
            source.scan(
                &chat.forest,
                &person_key(Tag::Package, person, &[slot as u8, place]),
                &[],
                &mut |_, piece| {
                    package.extend_from_slice(piece);
                    piece.len() == PIECE
                },
            );
            if !package.is_empty() || core::mem::replace(&mut place, LAST_RESORT) == LAST_RESORT {
                break;
            }
        }
        page.put([&package, &[]]);
    }

    page.finish_both(false, place == LAST_RESORT);
}
