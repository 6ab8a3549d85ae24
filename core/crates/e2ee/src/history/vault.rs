//! A device's work on one vault. Each *pass* describes the vault, downloads its new pieces, and uploads the changed buckets.
//!
//! Invariant: a pass can end at any step, because the store has the cursor and the changed buckets.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_protocol::names::VAULT;

use super::download::Download;
use super::index::{Bucket, Indexed};
use super::piece::Piece;
use super::upload::Upload;
use super::{BackupState, HistoryStatus, Rooms, revoked_devices};
use crate::api::{Call, Event, Write};
use crate::calls::Lane;
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::failure::{Cause, Failure};
use crate::json::Members as _;
use crate::room::Room;
use crate::storage::{Records, Stored, Table};
use crate::{DAY, HOUR, SECOND};

const PREFIX: &str = "vault/";
/// A room that does not answer for this long is left for the next pass.
pub(super) const ROOM_TIMEOUT: u64 = 30 * SECOND;
/// A backup collects changes for once to twice this time. The spread lets one device see what another has uploaded.
pub(super) const DELAY: u64 = 5 * SECOND;
/// The first pause after a pass that has left work. It doubles up to an hour.
const RETRY: u64 = SECOND / 4;
/// After this many passes without a new piece, no command waits for a link's history. The other device may be gone.
const IDLE_PASSES_AWAITED: u32 = 6;
/// How long a link's history waits for the new device.
const LINK_LIFE: u64 = 7 * DAY;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// It reads a backup once.
    #[default]
    Restore,
    /// It reads and writes a backup, while all revoked devices are among the accepted ones.
    Backup { accepted: Vec<String> },
    /// It writes its texts once, for a device that it has linked.
    Sender { device: String },
    /// It reads those texts, and then deletes the vault.
    Receiver,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) role: Role,
    pub(super) secret: Key,
    /// The device's identity and time at the beginning.
    identity: Option<String>,
    began: u64,
    /// The vault to which the cursor and the index belong.
    pub(super) cluster: String,
    pub(super) epoch: u64,
    pub(super) cursor: u64,
    /// The rooms whose pieces could not be imported.
    pub(super) skipped: BTreeSet<String>,
    /// A sender has read all its rooms, and sends no later texts.
    is_closed: bool,
    /// The vault has the last piece of a link.
    pub(super) is_complete: bool,
}

#[derive(Default)]
pub(super) struct Pass {
    pub(super) head: u64,
    pub(super) download: Option<Download>,
    pub(super) upload: Option<Upload>,
    /// The name of the last bucket that it has taken.
    pub(super) position: String,
    /// The rooms that it has given up.
    pub(super) behind: BTreeSet<String>,
    /// A command waits for its end.
    is_awaited: bool,
    /// When it stops waiting for skipped rooms.
    pub(super) deadline: Option<u64>,
}

pub(crate) struct Vault {
    pub(super) name: String,
    pub(super) state: Stored<State>,
    pub(super) index: Table<Indexed>,
    pub(super) changed: Table<Bucket>,
    pub(super) pass: Pass,
    is_in_pass: bool,
    /// The time of the next pass, and whether a command waits for it.
    pub(super) due: u64,
    is_awaited: bool,
    /// The passes in a row that have left work.
    pub(super) retries: u32,
    /// The error of the last pass.
    pub(crate) error: Option<Failure>,
    has_ended: bool,
}

impl Vault {
    pub(crate) fn name_of(crypto: &impl Crypto, secret: &Key) -> String {
        format!("{VAULT}{}", hex(&crypto.derive(secret, "tigerchat 1 vault name")[..16]))
    }

    pub(crate) fn load(name: &str, records: &mut Records) -> Self {
        Self {
            name: name.into(),
            state: Stored::load(records, format!("{PREFIX}{name}/progress")),
            index: Table::load(records, format!("{PREFIX}{name}/piece/")),
            changed: Table::load(records, format!("{PREFIX}{name}/changed/")),
            pass: Pass::default(),
            is_in_pass: false,
            due: 0,
            is_awaited: false,
            retries: 0,
            error: None,
            has_ended: false,
        }
    }

    pub(crate) fn load_all(records: &mut Records) -> BTreeMap<String, Self> {
        let names = records.keys().filter_map(|it| it.strip_prefix(PREFIX)?.strip_suffix("/progress"));
        let mut vaults = BTreeMap::new();
        for name in Vec::from_iter(names.map(String::from)) {
            vaults.insert(name.clone(), Self::load(&name, records));
        }
        vaults
    }

    /// Returns whether it is still needed.
    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) -> bool {
        if self.has_ended {
            writes.push(Write::Delete { prefix: format!("{PREFIX}{}/", self.name) });
            return false;
        }

        self.state.save(writes);
        self.index.save(writes);
        self.changed.save(writes);
        true
    }

    /// Begins again with the vault's first piece.
    pub(crate) fn begin(&mut self, cx: &mut Context<impl Crypto>, secret: Key, role: Role) {
        self.interrupt(cx);
        self.has_ended = false;
        self.error = None;
        *self.state = State { role, secret, identity: cx.own_identity(), began: cx.now, ..State::default() };
    }

    pub(crate) fn end(&mut self, cx: &mut Context<impl Crypto>) {
        self.interrupt(cx);
        self.has_ended = true;
    }

    /// Drops the pass and its calls. After a new connection, they could reach a cluster with other pieces.
    pub(crate) fn interrupt(&mut self, cx: &mut Context<impl Crypto>) {
        self.forget_calls(cx);
        self.is_awaited |= std::mem::take(&mut self.pass).is_awaited;
        self.is_in_pass = false;
        self.due = 0;
    }

    pub(super) fn lane(&self) -> Lane {
        Lane::Vault(self.name.clone())
    }

    pub(super) fn forget_calls(&self, cx: &mut Context<impl Crypto>) {
        let lane = self.lane();
        cx.calls.forget(&|it| *it == lane);
    }

    pub(crate) fn role(&self) -> Option<&Role> {
        (!self.has_ended).then_some(&self.state.role)
    }

    pub(crate) fn is_backup(&self) -> bool {
        matches!(self.role(), Some(Role::Backup { .. }))
    }

    pub(crate) fn is_writer(&self) -> bool {
        matches!(self.state.role, Role::Backup { .. } | Role::Sender { .. })
    }

    pub(super) fn takes_changes(&self) -> bool {
        self.is_writer() && !self.state.is_closed
    }

    pub(crate) fn is_paused(&self, cx: &Context<impl Crypto>) -> bool {
        let Role::Backup { accepted } = &self.state.role else { return false };
        revoked_devices(cx).iter().any(|it| !accepted.contains(it))
    }

    pub(crate) fn add_status(&self, cx: &Context<impl Crypto>, status: &mut HistoryStatus) {
        match self.role() {
            Some(Role::Backup { .. }) if self.is_paused(cx) => status.backup = BackupState::Paused,
            Some(Role::Backup { .. }) => status.backup = BackupState::On,
            Some(Role::Sender { .. }) => status.sending |= !self.state.is_complete,
            Some(Role::Restore | Role::Receiver) => status.receiving |= !self.state.is_complete,
            None => {}
        }
    }

    /// Whether it brings texts to a new device, and has lately made progress.
    pub(crate) fn is_restoring(&self) -> bool {
        self.is_receiving() && self.error.is_none() && self.retries < IDLE_PASSES_AWAITED
    }

    /// Whether texts are still to come: it is restoring, or has found its vault and has stalled.
    pub(crate) fn expects_texts(&self) -> bool {
        self.is_restoring() || (self.is_receiving() && self.state.epoch > 0)
    }

    fn is_receiving(&self) -> bool {
        matches!(self.role(), Some(Role::Restore | Role::Receiver)) && !self.state.is_complete
    }

    /// Asks for a pass that begins after this call.
    pub(crate) fn flush(&mut self) {
        self.is_awaited = true;
        self.due = 0;
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.has_ended || !(self.is_awaited || self.pass.is_awaited)
    }

    /// `is_caught_up` says that the device has listed and read all its rooms.
    pub(crate) fn poll<C: Crypto>(&mut self, cx: &mut Context<C>, rooms: &mut Rooms<C>, is_caught_up: bool) {
        // Texts of a new identity must not be readable with the recovery key of the old one.
        if self.has_ended || self.state.identity != cx.own_identity() {
            return self.end(cx);
        }
        if self.is_paused(cx) {
            self.interrupt(cx);
            self.is_awaited = false;
            return self.report(cx, Some(Cause::BackupPaused.into()));
        }
        if is_caught_up && self.takes_changes() && !self.is_backup() {
            self.state.is_closed = true;
            self.due = 0;
        }

        if self.is_in_pass {
            self.continue_pass(cx, rooms);
        }
        if !self.is_in_pass && !self.has_ended && (cx.is_due(self.due) || self.retry_skipped(rooms)) {
            self.is_in_pass = true;
            self.due = u64::MAX;
            self.pass.is_awaited = std::mem::take(&mut self.is_awaited);
            self.describe(cx);
        }
    }

    fn describe(&self, cx: &mut Context<impl Crypto>) {
        cx.calls.read(self.lane(), "room_info", json!({"room": self.name}));
    }

    fn continue_pass<C: Crypto>(&mut self, cx: &mut Context<C>, rooms: &mut Rooms<C>) {
        self.expire_upload(cx);
        if cx.calls.count(&self.lane()) > 0 {
            return;
        }
        if self.state.cluster != cx.cluster {
            return self.interrupt(cx);
        }
        if self.poll_download(cx, rooms) || self.poll_upload(cx) {
            return;
        }
        // A skipped room may have become readable during the upload that has just ended.
        if self.poll_download(cx, rooms) || self.awaits_skipped(cx, rooms) {
            return;
        }

        let mut behind = std::mem::take(&mut self.pass.behind);
        behind.extend(self.state.skipped.iter().cloned());
        behind.retain(|name| rooms.get(name).is_some_and(|it| !it.lacks_access()));
        if !behind.is_empty() {
            return self.end_pass(cx, Some(Failure::rooms_behind(&Vec::from_iter(behind))));
        }

        // The user, or a token with more rights, may yet reach a skipped room.
        let is_spent = self.state.skipped.is_empty() || self.is_old(cx);
        match self.state.role {
            Role::Restore if self.state.skipped.is_empty() => self.end(cx),
            Role::Restore => {
                // It stays for the rooms to which the user may return.
                self.state.is_complete = true;
                self.end_pass(cx, None);
            }
            Role::Receiver if self.state.is_complete && is_spent => self.delete(cx),
            Role::Sender { .. }
                if self.state.is_closed && !self.state.is_complete && self.changed.is_empty() =>
            {
                self.publish(cx, &Piece::default());
            }
            _ => self.end_pass(cx, None),
        }
    }

    /// A room to which the user has just returned is still being read. That is no reason for a command to fail.
    fn awaits_skipped<C: Crypto>(&mut self, cx: &mut Context<C>, rooms: &Rooms<C>) -> bool {
        let mut skipped = self.state.skipped.iter().filter_map(|name| rooms.get(name));
        if !self.pass.is_awaited || skipped.all(Room::is_read) {
            return false;
        }

        let deadline = *self.pass.deadline.get_or_insert(cx.now + ROOM_TIMEOUT);
        !cx.is_due(deadline)
    }

    pub(super) fn end_pass(&mut self, cx: &mut Context<impl Crypto>, error: Option<Failure>) {
        let is_unfinished = !self.is_backup() && !self.state.is_complete;
        let is_hopeless = self.state.role == Role::Receiver && self.retries >= IDLE_PASSES_AWAITED;
        let pass = std::mem::take(&mut self.pass);
        self.is_awaited |= pass.is_awaited && is_unfinished && !is_hopeless && error.is_none();
        self.is_in_pass = false;

        let mut pause = HOUR;
        if is_unfinished || error.is_some() {
            pause = (RETRY << self.retries.min(16)).min(if self.is_awaited { DELAY } else { HOUR });
            self.retries += 1;
        } else {
            self.retries = 0;
        }
        self.due = self.due.min(cx.now + pause);
        self.report(cx, error);

        if self.state.role == Role::Receiver && self.is_old(cx) {
            self.end(cx);
        }
    }

    fn report(&mut self, cx: &mut Context<impl Crypto>, error: Option<Failure>) {
        if let Some(error) =
            error.clone().filter(|it| self.error.as_ref().is_none_or(|last| last.code != it.code))
        {
            cx.emit(Event::HistoryFailed { error });
        }
        self.error = error;
    }

    fn is_old(&self, cx: &Context<impl Crypto>) -> bool {
        cx.now.saturating_sub(self.state.began) >= LINK_LIFE
    }

    /// Whether nobody will take a sender's history any more.
    fn is_abandoned(&self, cx: &Context<impl Crypto>) -> bool {
        matches!(&self.state.role, Role::Sender { device } if self.is_old(cx) || revoked_devices(cx).contains(device))
    }

    pub(super) fn delete(&self, cx: &mut Context<impl Crypto>) {
        assert!(!self.is_backup(), "only the application deletes a backup");
        self.write(cx, "room_delete", json!({}));
    }

    pub(super) fn write(&self, cx: &mut Context<impl Crypto>, method: &'static str, mut params: Value) {
        params["room"] = self.name.clone().into();
        params["epoch"] = self.state.epoch.into();
        params["idempotency_key"] = hex(&cx.crypto.random()[..16]).into();
        cx.calls.write(self.lane(), method, params);
    }

    pub(crate) fn on_reply<C: Crypto>(
        &mut self,
        cx: &mut Context<C>,
        rooms: &mut Rooms<C>,
        call: &Call,
        outcome: Result<Value, Failure>,
    ) {
        if call.params["room"] != *self.name {
            return self.on_upload_reply(cx, call, outcome);
        }

        let error_name = outcome.as_ref().err().map(|it| it.name.clone()).unwrap_or_default();
        match (call.method, &*error_name, outcome) {
            ("room_info", _, Ok(info)) => {
                self.on_description(cx, rooms, &info);
                if self.is_abandoned(cx) {
                    self.delete(cx);
                } else if self.is_writer() && info["hidden"] != true {
                    // An earlier server lists a vault like any room.
                    let params = json!({"room": self.name, "epoch": self.state.epoch, "hidden": true});
                    cx.calls.write(self.lane(), "inbox_set", params);
                }
            }
            ("room_info", "room_unknown", _) => self.on_absence(cx),
            ("room_create", "" | "room_exists", _) => self.describe(cx),
            ("room_delete", "" | "room_unknown" | "room_deleted", _) => self.end(cx),
            ("history", _, Ok(page)) => self.on_pieces(cx, rooms, &page),
            ("publish", _, Ok(position)) => self.on_published(position.number("seq")),
            ("erase", _, Ok(_)) => drop(self.index.remove(&Indexed::name(call.params.number("seq")))),
            (_, _, Ok(_)) => {}
            (_, "room_unknown" | "room_deleted" | "epoch_mismatch" | "position_gone", _) => {
                self.interrupt(cx);
                self.due = cx.now + SECOND;
            }
            (_, _, Err(_)) if self.is_abandoned(cx) => self.end(cx),
            (_, _, Err(error)) => self.end_pass(cx, Some(error)),
        }
    }

    fn on_absence(&mut self, cx: &mut Context<impl Crypto>) {
        match self.state.role {
            Role::Restore => self.end(cx),
            _ if !self.is_backup() && (self.state.is_complete || self.is_abandoned(cx)) => self.end(cx),
            Role::Receiver => {
                self.state.epoch = 0;
                self.end_pass(cx, None);
            }
            _ => {
                let key = hex(&cx.crypto.random()[..16]);
                cx.calls.write(
                    self.lane(),
                    "room_create",
                    json!({"room": self.name, "idempotency_key": key}),
                );
            }
        }
    }
}
