//! The check that a connection is that of the store's user, tenant and deployment.
//!
//! Invariant: on each connection, no other call is sent before the check has passed.
//!
//! A restore gives a cluster a new id, and the same deployment can have several addresses. So neither identifies a deployment,
//! and at a new address the server must show something that the store knows.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Device;
use crate::SECOND;
use crate::api::{Call, Command};
use crate::calls::Lane;
use crate::crypto::Crypto;
use crate::failure::{Cause, Failure};
use crate::json::Members as _;
use crate::room::Room;
use crate::storage::{Records, Stored};

/// The rooms in which an entry of the store is looked for.
const PROBES_MAX: usize = 4;
/// After this time without the list of its user's devices, a device reads the rooms of other shards.
const ACCOUNT_TIMEOUT: u64 = 5 * SECOND;

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Owner {
    /// `None` in a new store, and in a store of the first release.
    tenant: Option<u64>,
    address: Option<String>,
}

#[derive(Default, PartialEq)]
enum Step {
    #[default]
    Due,
    Asking,
    /// With the time at which the account's check is overdue.
    Passed(u64),
    /// It has passed, and the tenant's first shard has not answered in time.
    PassedWithoutAccount,
}

pub(super) struct OwnerCheck {
    owner: Stored<Owner>,
    step: Step,
    /// The tenant of this connection.
    tenant: u64,
    /// The cluster's id according to the login, or empty.
    pub(super) cluster: String,
    /// It has passed on some connection since the store was opened.
    has_passed: bool,
    is_offline: bool,
    /// The commands that wait for the first check, and the ids of those that were accepted offline before it.
    held: Vec<(String, Command)>,
    unchecked: Vec<String>,
}

impl OwnerCheck {
    pub(super) fn load(records: &mut Records) -> Self {
        Self {
            owner: Stored::load(records, "owner".into()),
            step: Step::Due,
            tenant: 0,
            cluster: String::new(),
            has_passed: false,
            is_offline: false,
            held: Vec::new(),
            unchecked: Vec::new(),
        }
    }

    pub(super) fn check_tenant(&self, tenant: u64) -> Result<(), Cause> {
        if self.owner.tenant.is_none_or(|it| it == tenant) { Ok(()) } else { Err(Cause::StoreOfOtherTenant) }
    }

    pub(super) fn on_connected(&mut self) {
        self.step = Step::Due;
        self.is_offline = false;
        self.cluster.clear();
    }

    pub(super) fn is_passed(&self) -> bool {
        matches!(self.step, Step::Passed(_) | Step::PassedWithoutAccount)
    }

    pub(super) fn is_offline(&self) -> bool {
        self.is_offline
    }

    pub(super) fn allows_writes(&self) -> bool {
        self.has_passed || !self.unchecked.is_empty()
    }
}

impl<C: Crypto> Device<C> {
    /// Whether the device's registration cannot be checked at present.
    pub(super) fn is_account_unreachable(&self) -> bool {
        self.owner.is_offline || (self.owner.step == Step::PassedWithoutAccount && !self.cx.is_listed)
    }

    /// A client with another address may be of another deployment, so its commands wait for the check.
    pub(super) fn on_offline(&mut self) {
        let address = &self.owner.owner.address;
        if self.cx.keys.registered > 0 && (address.is_none() || *address == self.cx.options.address) {
            self.owner.is_offline = true;
            self.release_commands();
        }
    }

    pub(super) fn admit_command(&mut self, id: String, command: Command) {
        if !self.owner.has_passed {
            if !self.owner.is_offline {
                return self.owner.held.push((id, command));
            }
            self.owner.unchecked.push(id.clone());
        }
        self.on_command(id, command);
    }

    fn release_commands(&mut self) {
        for (id, command) in std::mem::take(&mut self.owner.held) {
            self.admit_command(id, command);
        }
    }

    pub(super) fn poll_owner(&mut self) {
        match self.owner.step {
            Step::Due => {
                self.owner.step = Step::Asking;
                self.cx.calls.write(Lane::Owner, "whoami", json!({}));
            }
            Step::Passed(overdue_at) if self.cx.cluster.is_empty() && self.cx.is_due(overdue_at) => {
                self.owner.step = Step::PassedWithoutAccount;
                self.cx.cluster.clone_from(&self.owner.cluster);
            }
            Step::PassedWithoutAccount if self.cx.is_listed => self.owner.step = Step::Passed(u64::MAX),
            _ => {}
        }
    }

    pub(super) fn on_owner_reply(&mut self, call: &Call, outcome: Result<Value, Failure>) {
        match (call.method, outcome) {
            ("whoami", Ok(login)) => self.on_login(&login).unwrap_or_else(|cause| self.refuse(cause.into())),
            ("whoami", Err(error)) => self.refuse(error),
            (_, Ok(reply)) if self.is_evidence(call, &reply) => self.accept(),
            _ if self.cx.calls.count(&Lane::Owner) > 0 => {}
            _ => self.refuse(Cause::StoreOfOtherDeployment.into()),
        }
    }

    fn on_login(&mut self, login: &Value) -> Result<(), Cause> {
        if self.cx.keys.user.is_empty() {
            self.cx.keys.user = login.text("user").into();
        }
        if login["user"] != *self.cx.keys.user {
            return Err(Cause::StoreOfOtherUser);
        }
        self.owner.tenant = login.number("tenant");
        self.owner.check_tenant(self.owner.tenant)?;

        let is_blank = self.cx.keys.registered == 0 && !self.lock.is_set();
        if is_blank || self.cx.options.adopt || *self.owner.owner == self.connection_owner() {
            self.accept();
        } else {
            self.ask_for_evidence();
        }
        Ok(())
    }

    fn connection_owner(&self) -> Owner {
        Owner { tenant: Some(self.owner.tenant), address: self.cx.options.address.clone() }
    }

    fn ask_for_evidence(&mut self) {
        self.cx.calls.read(Lane::Owner, "devices", json!({"users": [self.cx.keys.user]}));

        let probes = self.rooms.values().filter_map(Room::cursor_query);
        for params in probes.take(PROBES_MAX) {
            self.cx.calls.read(Lane::Owner, "history", params);
        }
    }

    /// Whether the server has this device, or an entry that it has read. Its identity is no evidence, because a user can
    /// enter one recovery key in two deployments.
    fn is_evidence(&self, call: &Call, reply: &Value) -> bool {
        if call.method == "history" {
            let room = self.rooms.get(call.params.text("room"));
            return room.is_some_and(|it| it.position().0 == reply["messages"][0].number("time"));
        }
        reply["users"][0].list("devices").iter().any(|it| it["device"] == *self.cx.keys.device)
    }

    fn accept(&mut self) {
        let owner = self.connection_owner();
        if *self.owner.owner != owner {
            *self.owner.owner = owner;
            self.owner.owner.save(&mut self.cx.out.writes);
        }

        self.cx.calls.forget(&|lane| *lane == Lane::Owner);
        self.owner.step = Step::Passed(self.cx.now + ACCOUNT_TIMEOUT);
        self.owner.has_passed = true;
        self.owner.unchecked.clear();
        self.release_commands();
    }

    /// What another login has queued offline must never be sent to the owner's rooms.
    fn refuse(&mut self, error: Failure) {
        for id in &self.owner.unchecked {
            for room in self.rooms.values_mut() {
                room.cancel(&mut self.cx, id);
            }
        }
        self.stop(error);
    }
}
