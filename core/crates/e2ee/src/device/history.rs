//! A device's vaults, and the commands that move history.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Device;
use super::catch_up::{CatchUp, Purpose};
use crate::account::linking::{RECOVERY_KEY, grant};
use crate::api::{Call, Event, Text};
use crate::calls::Lane;
use crate::crypto::{Crypto, Key};
use crate::failure::{Cause, Failure};
use crate::history::{HistoryCommand, HistoryStatus, Role, Source, Vault, backup_secret, revoked_devices};
use crate::identity::from_code;
use crate::json::Members as _;
use crate::room::Room;
use crate::storage::Records;
use crate::{SECOND, archive};

/// How long a logout waits for uploads.
const LOGOUT_WAIT: u64 = 30 * SECOND;

#[derive(Default)]
pub(super) struct History {
    vaults: BTreeMap<String, Vault>,
    /// The secret of the vault for each link command whose grant is in flight.
    links: BTreeMap<String, Key>,
    /// The commands that wait for all vaults, and those that wait for rooms.
    flushes: Vec<String>,
    pub(super) catch_ups: Vec<CatchUp>,
    /// The time until which a logout waits.
    logout_at: Option<u64>,
    /// The status of the last event.
    reported: HistoryStatus,
}

impl History {
    pub(super) fn load(records: &mut Records) -> Self {
        Self { vaults: Vault::load_all(records), ..Self::default() }
    }
}

impl<C: Crypto> Device<C> {
    pub(super) fn on_history_command(&mut self, id: String, command: HistoryCommand) {
        let outcome = match command {
            HistoryCommand::EnableBackup { accept_revoked } => self.enable_backup(accept_revoked),
            HistoryCommand::DisableBackup => return self.end_vaults(id, Vault::is_backup),
            HistoryCommand::AbandonUploads => return self.end_vaults(id, Vault::is_writer),
            HistoryCommand::DeleteBackup(code) => match self.recovery_secret(code.as_deref()) {
                Ok(recovery) => return self.delete_backup(id, &recovery),
                Err(cause) => Err(cause),
            },
            HistoryCommand::Restore(code) => self.recovery_secret(code.as_deref()).map(|recovery| {
                self.begin_vault(backup_secret(&self.cx.crypto, &recovery), Role::Restore);
                Value::Null
            }),
            HistoryCommand::Status => Ok(json!(self.history_status())),
            HistoryCommand::Flush => {
                self.history.vaults.values_mut().for_each(Vault::flush);
                return self.history.flushes.push(id);
            }
            HistoryCommand::LinkOnly(code) => return self.link(id, &code, false),
            HistoryCommand::CatchUp { rooms, partial } => {
                self.history.vaults.values_mut().filter(|it| it.expects_texts()).for_each(Vault::flush);
                let purpose = if partial { Purpose::PartialExport } else { Purpose::Export };
                return self.begin_catch_up(id, rooms, purpose);
            }
            HistoryCommand::ReadRooms => return self.begin_catch_up(id, None, Purpose::Sync),
            HistoryCommand::ExportPart(part, texts) => {
                Ok(archive::encode(&mut self.cx, &self.rooms, Some(part), texts).into())
            }
            HistoryCommand::ImportPart(part, data, code) => {
                return self.import(id, Some(part), &data, code.as_deref());
            }
        };
        self.cx.done(id, outcome.map_err(Into::into));
    }

    /// The content of a recovery key, or else of the current one.
    pub(super) fn recovery_secret(&self, code: Option<&str>) -> Result<Key, Cause> {
        let keys = &self.cx.keys;
        code.map_or(Some(keys.secret), |it| from_code(RECOVERY_KEY, &keys.user, it))
            .ok_or(Cause::RecoveryKeyInvalid)
    }

    fn begin_vault(&mut self, secret: Key, role: Role) {
        let name = Vault::name_of(&self.cx.crypto, &secret);
        let vault =
            self.history.vaults.entry(name).or_insert_with_key(|it| Vault::load(it, &mut Records::new()));

        // A backup reads its vault too, so a restore must not turn it off.
        let kept = vault.role().filter(|_| role == Role::Restore).cloned();
        vault.begin(&mut self.cx, secret, kept.unwrap_or(role));
    }

    fn end_vaults(&mut self, id: String, matches: fn(&Vault) -> bool) {
        self.history.vaults.values_mut().filter(|it| matches(it)).for_each(|it| it.end(&mut self.cx));
        self.cx.done(id, Ok(Value::Null));
    }

    fn enable_backup(&mut self, accept_revoked: bool) -> Result<Value, Cause> {
        if self.history.vaults.values().any(|it| it.is_backup() && !it.is_paused(&self.cx)) {
            return Ok(Value::Null);
        }

        let accepted = revoked_devices(&self.cx);
        if !accepted.is_empty() && !accept_revoked {
            return Err(Cause::BackupPaused);
        }

        let secret = backup_secret(&self.cx.crypto, &self.cx.keys.secret);
        let name = Vault::name_of(&self.cx.crypto, &secret);
        match self.history.vaults.get_mut(&name).filter(|it| it.is_backup()) {
            Some(vault) => vault.resume(accepted),
            None => self.begin_vault(secret, Role::Backup { accepted }),
        }
        Ok(Value::Null)
    }

    fn delete_backup(&mut self, id: String, recovery: &Key) {
        let name = Vault::name_of(&self.cx.crypto, &backup_secret(&self.cx.crypto, recovery));
        if let Some(vault) = self.history.vaults.get_mut(&name) {
            vault.end(&mut self.cx);
        }
        let params = json!({"room": name, "idempotency_key": id});
        self.cx.calls.write(Lane::Command(id), "room_delete", params);
    }

    pub(super) fn link(&mut self, id: String, code: &str, sends_history: bool) {
        let Some(grant) = grant(&mut self.cx, code) else {
            return self.cx.done(id, Err(Cause::LinkCodeInvalid.into()));
        };
        if sends_history {
            self.history.links.insert(id.clone(), grant.history_secret);
        }
        self.cx.calls.write(Lane::Command(id), "device_set", grant.params);
    }

    /// Takes the answer to any command's call, and returns the answer with which the command continues.
    pub(super) fn continue_history_command(
        &mut self,
        id: &str,
        call: &Call,
        outcome: Result<Value, Failure>,
    ) -> Result<Value, Failure> {
        if outcome.is_ok()
            && call.method == "device_set"
            && let Some(secret) = self.history.links.remove(id)
        {
            self.begin_vault(secret, Role::Sender { device: call.params.text("device").into() });
            self.restart_listing();
        }

        match outcome {
            Err(error) if call.method == "room_delete" && error.name == "room_unknown" => Ok(Value::Null),
            outcome => outcome,
        }
    }

    /// Whether a logout must wait, because the store may have the only copy of texts that are about to be uploaded.
    pub(super) fn delays_logout(&mut self) -> bool {
        let deadline = *self.history.logout_at.get_or_insert_with(|| {
            self.history.vaults.values_mut().for_each(Vault::flush);
            self.cx.now + LOGOUT_WAIT
        });
        if self.has_uploaded() || self.cx.is_due(deadline) {
            self.history.logout_at = None;
        }
        self.history.logout_at.is_some()
    }

    pub(super) fn has_unsaved_history(&self) -> bool {
        self.history.vaults.values().any(Vault::has_unsaved_texts)
    }

    fn has_uploaded(&self) -> bool {
        self.history.vaults.values().filter(|it| it.is_writer()).all(Vault::is_flushed)
    }

    pub(super) fn interrupt_vaults(&mut self) {
        self.history.vaults.values_mut().for_each(|it| it.interrupt(&mut self.cx));
    }

    pub(super) fn on_vault_reply(&mut self, name: &str, call: &Call, outcome: Result<Value, Failure>) {
        if let Some(vault) = self.history.vaults.get_mut(name) {
            if vault.expects_texts() && call.method == "history" && outcome.is_ok() {
                self.history.catch_ups.iter_mut().for_each(|it| it.extend(self.cx.now));
            }
            vault.on_reply(&mut self.cx, &mut self.rooms, call, outcome);
        }
    }

    pub(super) fn on_history_texts(&mut self, id: u64, texts: &[Text]) {
        self.history.vaults.values_mut().for_each(|it| it.on_texts(&mut self.cx, &self.rooms, id, texts));
        self.rooms.values_mut().for_each(|it| it.keep_stored_texts(id, texts));
    }

    fn history_status(&self) -> HistoryStatus {
        let mut status = HistoryStatus::default();
        self.history.vaults.values().for_each(|it| it.add_status(&self.cx, &mut status));
        status
    }

    /// It follows all else that stores texts in a poll.
    pub(super) fn poll_history(&mut self) {
        if let Some(Source { secret, role }) = self.account.history_source.take() {
            self.begin_vault(secret, role);
        }

        let is_caught_up = !self.history.vaults.is_empty()
            && self.has_listed_all()
            && self.rooms.values().all(Room::is_read);
        for vault in self.history.vaults.values_mut() {
            vault.note_writes(&mut self.cx);
            if self.cx.is_listed && self.cx.keys.registered > 0 {
                vault.poll(&mut self.cx, &mut self.rooms, is_caught_up);
            }
        }
        self.poll_catch_ups(self.history.vaults.values().any(Vault::expects_texts));

        let is_restoring = self.history.vaults.values().any(Vault::is_restoring);
        let may_log_out = self.history.logout_at.is_some() && self.has_uploaded();
        if std::mem::replace(&mut self.cx.is_restoring, is_restoring) != is_restoring || may_log_out {
            // The rooms and the commands have been polled already.
            self.cx.out.wake_at = self.cx.now;
        }
        self.report_history();
    }

    fn report_history(&mut self) {
        let status = self.history_status();
        if status != self.history.reported {
            self.history.reported = status.clone();
            self.cx.emit(Event::HistoryChanged { status: status.clone() });
        }

        if self.history.vaults.values().all(Vault::is_flushed) {
            for id in std::mem::take(&mut self.history.flushes) {
                let error = self.history.vaults.values().find_map(|it| it.error.clone());
                self.cx.done(id, error.map_or_else(|| Ok(json!(status)), Err));
            }
        }
    }

    pub(super) fn save_history(&mut self) {
        self.history.vaults.retain(|_, it| it.save(&mut self.cx.out.writes));
    }
}
