//! A device: it routes input to the account and the rooms, and collects their output.

mod catch_up;
mod commands;
mod history;
mod listing;
mod lock;
mod owner;
mod revoking;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use self::commands::Awaited;
use self::history::History;
use self::listing::Listing;
use self::lock::Lock;
use self::owner::OwnerCheck;
use self::revoking::Reach;
use crate::HOUR;
use crate::account::Account;
use crate::api::{Event, Input, Options, Output};
use crate::calls::{Calls, Lane};
use crate::context::{Context, FORMAT, Keys};
use crate::crypto::Crypto;
use crate::failure::{Cause, Failure};
use crate::room::Room;
use crate::storage::{Records, Stored, Table};

/// The host passes it input with [`Self::handle`], and then calls [`Self::poll`]. Only one may use a store at a time.
pub struct Device<C: Crypto> {
    cx: Context<C>,
    owner: OwnerCheck,
    lock: Lock,
    account: Account,
    rooms: BTreeMap<String, Room<C>>,
    /// The rooms that need not be looked at when they change.
    plain: BTreeSet<String>,
    listing: Listing,
    reach: Reach,
    history: History,
    /// The commands that wait for more than one call or room.
    awaited: Vec<(String, Awaited)>,
    stopped: Option<Failure>,
    /// By how much the host's clock has been set back in all.
    set_back: u64,
}

impl<C: Crypto> fmt::Debug for Device<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Device").field("id", &self.cx.keys.device).finish_non_exhaustive()
    }
}

impl<C: Crypto> Device<C> {
    /// Takes all records of the store. Without any, it is a new device. An empty `user` stands for the store's.
    pub fn open(mut crypto: C, user: &str, options: Options, mut records: Records) -> Result<Self, Failure> {
        let (is_new, records) = (records.is_empty(), &mut records);
        let mut keys = Stored::<Keys>::load(records, "keys".into());
        if is_new {
            *keys = Keys { format: FORMAT, user: user.into(), ..Keys::default() };
            keys.renew_device(&mut crypto);
        } else if keys.format != FORMAT {
            return Err(Cause::StoreInvalid.into());
        } else if keys.user != user && !user.is_empty() {
            return Err(Cause::StoreOfOtherUser.into());
        } else if keys.registered == 0 && options.new_identity {
            // An earlier attempt has failed, for example because the user has too many devices.
            keys.credential.clear();
        }
        let cx = Context {
            crypto,
            options,
            now: 0,
            out: Output::default(),
            calls: Calls::default(),
            keys,
            packages: Table::load(records, "package/".into()),
            pins: Table::load(records, "pin/".into()),
            revoked: Table::load(records, "revoked/".into()),
            outcomes: Table::load(records, "outcome/".into()),
            cluster: String::new(),
            unproven_clusters: Table::load(records, "unproven/".into()),
            is_listed: false,
            check_at: 0,
            is_restoring: false,
        };
        let (account, rooms) = (Account::load(records), Room::load_all(records));
        let mut device = Self {
            cx,
            owner: OwnerCheck::load(records),
            lock: Lock::load(records),
            account,
            rooms,
            plain: BTreeSet::new(),
            listing: Listing::default(),
            reach: Reach::Unknown,
            history: History::load(records),
            awaited: Vec::new(),
            stopped: None,
            set_back: 0,
        };

        if let Some(tenant) = device.cx.options.tenant {
            device.owner.check_tenant(tenant)?;
        }
        device.open_lock()?;
        device.rooms.values_mut().for_each(Room::on_connected);
        Ok(device)
    }

    #[must_use]
    pub fn id(&self) -> &str {
        &self.cx.keys.device
    }

    /// The time of the last entry that it has read in a room, and the digest of its epoch authenticator unless it must rejoin.
    #[must_use]
    pub fn position(&self, room: &str) -> Option<(u64, Option<&str>)> {
        self.rooms.get(room).map(Room::position)
    }

    /// `now` is in Unix milliseconds. It only times pauses and renewals.
    pub fn handle(&mut self, now: u64, input: Input) {
        self.set_time(now);
        match (input, self.stopped.clone()) {
            (Input::Command(id, _), Some(error)) => self.cx.done(id, Err(error)),
            (_, Some(_)) => {}
            (Input::Command(id, command), _) => self.admit_command(id, command),
            (Input::Offline, _) => self.on_offline(),
            (Input::Cluster(id), _) => self.owner.cluster = id,
            (Input::Connected, _) => {
                self.cx.calls.forget(&|lane| !matches!(lane, Lane::Command(_)));
                (self.cx.cluster, self.cx.is_listed, self.cx.check_at) = Default::default();
                self.listing = Listing::default();
                self.reach = Reach::Unknown;
                self.interrupt_vaults();
                self.owner.on_connected();
                self.rooms.values_mut().for_each(Room::on_connected);
            }
            (Input::Reply(id, outcome), _) => self.on_reply(id, outcome),
            (Input::Texts(id, texts), _) => {
                self.on_history_texts(id, &texts);
                self.rooms.values_mut().for_each(|room| room.on_tail(&mut self.cx, id, &texts));
                self.rooms.values_mut().for_each(|room| room.on_resending_texts(&mut self.cx, id, &texts));
            }
            // The listing that follows the check has these changes too.
            (Input::Entry(..) | Input::Changed(..), _) if !self.owner.is_passed() => {}
            (Input::Entry(room, entry), _) => self.with_room(&room, |room, cx| room.on_entry(cx, &entry)),
            (Input::Changed(room, None), _) if self.plain.remove(&room) => {}
            (Input::Changed(room, _), _) if self.plain.contains(&room) => {}
            (Input::Changed(room, head), _) => self.with_room(&room, |room, cx| room.on_changed(cx, head)),
        }
    }

    pub fn poll(&mut self, now: u64) -> Output {
        self.set_time(now);
        self.cx.out.wake_at = self.cx.now + HOUR;
        if self.stopped.is_none() {
            self.poll_parts();
        }
        if self.stopped.is_none() {
            if self.owner.allows_writes() {
                self.rooms.values_mut().for_each(|room| room.poll_hiding(&mut self.cx));
            }
            self.save();

            let Context { calls, out, now, .. } = &mut self.cx;
            out.wake_at = out.wake_at.min(calls.send_due(*now, self.owner.is_passed(), &mut out.calls));
        }
        self.cx.out.wake_at -= self.set_back;
        std::mem::take(&mut self.cx.out)
    }

    fn poll_parts(&mut self) {
        self.poll_owner();
        if self.is_revoked() && (!self.account.stored.is_leaving || self.lock.is_closing()) {
            return self.empty_store();
        } else if self.lock.is_closing() {
            return self.poll_removal();
        }

        if self.owner.is_offline() {
            self.rooms.values_mut().for_each(|room| room.answer_from_store(&mut self.cx));
        }
        if self.cx.keys.registered > 0 && !self.cx.cluster.is_empty() {
            self.rooms.values_mut().for_each(|room| room.poll(&mut self.cx));
            self.poll_reach();
            self.poll_listing();
        }
        self.account.poll(&mut self.cx);
        self.poll_commands();
        self.poll_history();
        self.poll_logout();
    }

    fn set_time(&mut self, now: u64) {
        self.set_back = self.set_back.max(self.cx.now.saturating_sub(now));
        self.cx.now = now + self.set_back;
    }

    fn save(&mut self) {
        if !self.owner.allows_writes() {
            return;
        }

        self.cx.save();
        self.save_history();
        self.account.save(&mut self.cx.out.writes);
        self.rooms.retain(|_, room| {
            room.save(&mut self.cx.out.writes);
            !room.is_unused()
        });
    }

    fn with_room<T>(&mut self, name: &str, work: impl FnOnce(&mut Room<C>, &mut Context<C>) -> T) -> T {
        work(
            self.rooms.entry(name.into()).or_insert_with(|| Room::load(name, &mut Records::new())),
            &mut self.cx,
        )
    }

    fn on_reply(&mut self, id: u64, outcome: Result<Value, Failure>) {
        if let Some(error) = outcome.as_ref().err().filter(|it| it.temporary) {
            self.suspect_shards();
            if let Some(Lane::Writing(room)) = self.cx.calls.retry(id, error, self.cx.now) {
                self.with_room(&room, |room, cx| room.on_delay(cx, error));
            }
            return;
        }
        let Some((lane, call)) = self.cx.calls.finish(id) else { return };
        match lane {
            Lane::Owner => self.on_owner_reply(&call, outcome),
            Lane::Account => match self.account.on_reply(&mut self.cx, &call, outcome) {
                Err(error) if error.is(Cause::DeviceRemoved) => self.on_removed(),
                Err(error) => self.stop(error),
                Ok(()) => {}
            },
            Lane::Reach => self.on_reach(&outcome),
            Lane::Listing => self.on_rooms(&call, outcome),
            Lane::Command(id) => self.continue_command(id, &call, outcome),
            Lane::Vault(name) => self.on_vault_reply(&name, &call, outcome),
            Lane::Reading(room) => {
                self.note_progress(&room, &outcome);
                if call.method == "room_info" && outcome.as_ref().is_ok_and(|it| it["encrypted"] != true) {
                    self.plain.insert(room.clone());
                } else {
                    self.plain.remove(&room);
                }
                self.with_room(&room, |room, cx| room.on_read(cx, &call, outcome));
            }
            Lane::Resending(room) => self.with_room(&room, |room, cx| room.on_resending_reply(cx, outcome)),
            Lane::Planning(room) => self.with_room(&room, |room, cx| room.on_planned(cx, &call, outcome)),
            Lane::Writing(room) => self.with_room(&room, |room, cx| room.on_written(cx, &call, outcome)),
        }
    }

    fn stop(&mut self, error: Failure) {
        self.save();
        self.rooms.clear();
        self.stopped = Some(error.clone());
        self.cx.emit(Event::Stopped { error });
    }
}
