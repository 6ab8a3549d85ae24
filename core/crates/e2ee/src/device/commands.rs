//! The application's commands.

use serde_json::{Value, json};

use super::Device;
use super::revoking::Revoking;
use crate::account::linking::RECOVERY_KEY;
use crate::api::{Call, Command, Event};
use crate::archive;
use crate::calls::Lane;
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::failure::{Cause, Failure};
use crate::history::{ArchivePart, HistoryCommand};
use crate::identity::{Credential, safety_number, to_code};
use crate::json::Members as _;
use crate::room::Room;
use crate::sending::SendOptions;

pub(super) enum Awaited {
    /// The device's registration, or for an import the end of another one.
    Turn(Command),
    /// The user's devices, among which this one must be.
    Revocation(String),
    /// The handshakes that tell all rooms of a new device, and then this command.
    Announcements(Command),
    Revoking(Revoking),
    /// A free place for this grant, which was refused with this error.
    Eviction(Value, Failure),
    Import,
}

impl<C: Crypto> Device<C> {
    pub(super) fn on_command(&mut self, id: String, command: Command) {
        if let Some((_, outcome)) = self.cx.outcomes.values().find(|it| it.0 == id) {
            return self.cx.done(id, outcome.clone());
        }
        let is_logout = matches!(&command, Command::Revoke(device) if *device == self.cx.keys.device);
        if is_logout && !self.account.stored.is_leaving && self.awaited.iter().all(|it| it.0 != id) {
            if self.delays_logout() {
                return self.awaited.push((id, Awaited::Turn(command)));
            } else if self.has_unsaved_history() {
                return self.cx.done(id, Err(Cause::HistoryUnsaved.into()));
            }
        }

        let is_importing = self.awaited.iter().any(|(_, it)| matches!(it, Awaited::Import));
        let is_cut_off = self.is_cut_off();
        let cx = &self.cx;
        match command {
            _ if self.awaited.iter().any(|it| it.0 == id) => {}
            _ if cx.keys.registered == 0 => self.awaited.push((id, Awaited::Turn(command))),
            Command::Import(..) | Command::History(HistoryCommand::ImportPart(..)) if is_importing => {
                self.awaited.push((id, Awaited::Turn(command)));
            }
            Command::Describe if is_cut_off => self.describe(id, true),
            // What is sent from then on must be readable here, even if the application exits at once.
            Command::Describe | Command::Ready
                if self.account.stored.is_new || self.account.stored.is_announcing =>
            {
                self.awaited.push((id, Awaited::Announcements(command)));
            }
            Command::Describe | Command::Ready if !cx.is_listed => {
                self.awaited.push((id, Awaited::Turn(command)));
            }
            _ => self.execute(id, command),
        }
    }

    /// Runs a command whose turn has come.
    fn execute(&mut self, id: String, command: Command) {
        let cx = &mut self.cx;
        match command {
            Command::Send(draft) => self.on_command(id, Command::SendWith(draft, SendOptions::default())),
            Command::SendWith(draft, options) => {
                let cluster = self.account.cluster().to_owned();
                self.with_room(&draft.room.clone(), |room, cx| room.queue(cx, id, draft, options, &cluster));
            }
            Command::Cursor(room) => cx.done(id, Ok(self.rooms.get(&room).map_or(0, Room::cursor).into())),
            Command::Describe | Command::Ready => self.describe(id, false),
            Command::Forget(room) => self.with_room(&room, |room, cx| room.forget(cx, id)),
            Command::Cancel(draft) => {
                let is_cancelled = self.rooms.values_mut().any(|room| room.cancel(cx, &draft));
                cx.done_once(id, Ok(is_cancelled.into()));
            }
            Command::Sync(room, until) => self.with_room(&room, |room, cx| room.sync(cx, id, until)),
            Command::AskAgain(room) => self.with_room(&room, |room, cx| room.ask_again(cx, id)),
            Command::Approve(room, readers, is_approved) => {
                cx.done(id, Ok(Value::Null));
                self.with_room(&room, |room, cx| room.on_approval(cx, &readers, is_approved));
            }
            Command::Identities(user) => cx.done(id, Ok(json!(cx.identities(user.as_deref())))),
            Command::SafetyNumber { user, identity } => cx.done(id, cx.safety_number_of(&user, identity)),
            Command::Decide { user, identity, is_confirmed } => {
                let outcome = cx.decide(&user, &identity, is_confirmed);
                self.rooms.values_mut().for_each(|room| room.on_trust_changed(cx, &user));
                cx.done_once(id, outcome);
            }
            Command::Verify(texts) => {
                cx.done(id, Ok(texts.iter().map(|it| cx.is_text_approved(it)).collect()));
            }
            Command::Devices(other) => {
                cx.calls.read(Lane::Command(id), "devices", json!({"users": [other, cx.keys.user]}));
            }
            Command::Link(code) => self.link(id, &code, true),
            Command::AcknowledgeDevice(device) => {
                self.account.stored.siblings.acknowledge(device);
                cx.done(id, Ok(Value::Null));
            }
            Command::ConfirmRecoveryKey => {
                self.account.stored.is_key_unsaved = false;
                cx.done(id, Ok(Value::Null));
            }
            Command::Revoke(device) => {
                cx.calls.read(Lane::Command(id.clone()), "devices", json!({"users": [cx.keys.user]}));
                self.awaited.push((id, Awaited::Revocation(device)));
            }
            Command::Export(texts) => {
                let archive = archive::encode(cx, &self.rooms, None, texts);
                cx.done(id, Ok(archive.into()));
            }
            Command::Import(archive, code) => self.import(id, None, &archive, code.as_deref()),
            Command::History(command) => self.on_history_command(id, command),
        }
    }

    /// Whether the device has done what it can until a connection or a shard is back.
    fn is_cut_off(&self) -> bool {
        let is_new = self.account.stored.is_new || self.account.stored.is_announcing;
        self.is_account_unreachable() || (is_new && self.has_announced_where_possible())
    }

    fn describe(&mut self, id: String, is_outstanding: bool) {
        let keys = &self.cx.keys;
        let description = json!({
            "device": keys.device,
            "outstanding": is_outstanding,
            "recovery_key": to_code(RECOVERY_KEY, &keys.user, &keys.secret),
            "recovery_key_is_new": self.account.stored.is_key_unsaved,
            "pending": Vec::from_iter(self.rooms.values().flat_map(Room::pending)),
            "rooms": Vec::from_iter(self.rooms.iter().filter(|(_, room)| room.is_pinned()).map(|(name, _)| name)),
        });
        self.cx.done(id, Ok(description));
    }

    pub(super) fn import(&mut self, id: String, part: Option<ArchivePart>, data: &str, code: Option<&str>) {
        let decode = |secret| archive::decode(&self.cx, &secret, part, data).ok_or(Cause::ArchiveInvalid);
        let mut texts = match self.recovery_secret(code).and_then(decode) {
            Ok(texts) => texts,
            Err(cause) => return self.cx.done(id, Err(cause.into())),
        };

        for of_room in texts.chunk_by_mut(|one, next| one.room == next.room) {
            let lines = archive::take_lists(&mut of_room[0]);
            self.with_room(&of_room[0].room, |room, cx| room.import(cx, of_room, &lines));
        }
        self.awaited.push((id, Awaited::Import));
    }

    pub(super) fn continue_command(&mut self, id: String, call: &Call, outcome: Result<Value, Failure>) {
        let outcome = self.continue_history_command(&id, call, outcome);
        let awaited = self.awaited.iter().position(|it| it.0 == id).map(|at| self.awaited.remove(at).1);
        let outcome = match (outcome, awaited) {
            (Ok(reply), Some(Awaited::Revocation(device))) => {
                return self.revoke(id, device, reply["users"][0].list("devices"));
            }
            (Ok(reply), Some(Awaited::Eviction(grant, error))) => {
                return self.continue_eviction(id, call, &reply, grant, error);
            }
            (Err(error), _) if error.name == "too_many_devices" => {
                self.cx.calls.read(
                    Lane::Command(id.clone()),
                    "devices",
                    json!({"users": [self.cx.keys.user]}),
                );
                return self.awaited.push((id, Awaited::Eviction(call.params.clone(), error)));
            }
            (Ok(reply), _) if call.method == "devices" => {
                Ok(self.describe_devices(call.params.list("users"), &reply))
            }
            (outcome, _) => outcome.map(|_| call.params["device"].clone()),
        };
        self.cx.done(id, outcome);
    }

    fn describe_device(&self, user: &str, listed: &Value, identity: Option<&str>) -> Value {
        let device = listed.text("device");
        let is_own_user = user == self.cx.keys.user;
        let is_known = device == self.cx.keys.device || self.account.stored.siblings.is_acknowledged(device);
        json!({
            "device": device,
            "time": listed["time"],
            "identity": identity,
            "label": is_own_user.then(|| self.cx.label_of(listed)),
            "used": listed["used"],
            "idle": listed["idle"] == true,
            "unacknowledged": is_own_user && !is_known,
        })
    }

    /// The number is made of the pins, so a server that shows other keys later causes an event.
    fn describe_devices(&mut self, users: &[Value], reply: &Value) -> Value {
        let [(other, theirs, devices), (user, own, _)] = [0, 1].map(|at| {
            let (user, mut credentials, mut devices) =
                (users[at].as_str().unwrap_or_default(), Vec::new(), Vec::new());
            for listed in reply["users"][at].list("devices") {
                let credential = self.cx.credential_of(user, listed, &|_| false);
                let identity = credential.as_deref().and_then(Credential::parse).map(|it| hex(it.identity));
                devices.push(self.describe_device(user, listed, identity.as_deref()));
                credentials.extend(credential);
            }
            credentials.extend((user == self.cx.keys.user).then(|| self.cx.keys.credential.clone()));
            self.cx.pin(user, &credentials, true);
            (user, self.cx.pinned(user).identities, devices)
        });
        self.rooms.values_mut().for_each(Room::doubt_devices);
        json!({"devices": devices, "safety_number": (!theirs.is_empty()).then(|| safety_number([(other, &theirs), (user, &own)]))})
    }

    pub(super) fn poll_commands(&mut self) {
        if self.account.stored.is_announcing && self.rooms.values().all(Room::has_announced) {
            self.account.stored.is_announcing = false;
        }
        for (id, awaited) in std::mem::take(&mut self.awaited) {
            let stored = &self.account.stored;
            let is_announced = || {
                !stored.is_new
                    && stored.revocations.is_empty()
                    && self.rooms.values().all(Room::has_announced)
            };
            match awaited {
                Awaited::Turn(command) => self.resume(id, command),
                Awaited::Announcements(command) if is_announced() => self.resume(id, command),
                Awaited::Revoking(revoking) => self.poll_revocation(id, revoking),
                Awaited::Announcements(Command::Describe) if self.is_cut_off() => self.describe(id, true),
                Awaited::Import if !self.rooms.values().any(Room::imports_archive) => {
                    let count: u64 = self.rooms.values_mut().map(Room::take_imported).sum();
                    self.cx.emit(Event::Imported);
                    self.cx.done(id, Ok(count.into()));
                }
                awaited => self.awaited.push((id, awaited)),
            }
        }
    }

    fn resume(&mut self, id: String, command: Command) {
        self.on_command(id.clone(), command);
        // The rooms have been polled already.
        if !matches!(self.awaited.last(), Some((last, Awaited::Turn(_))) if *last == id) {
            self.cx.out.wake_at = self.cx.now;
        }
    }
}
