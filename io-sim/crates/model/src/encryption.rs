//! End-to-end encrypted rooms, as far as the server knows of them: fences, handshakes, devices and key packages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::{Value, json};

use crate::call::Call;
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{Entry, HANDSHAKE, MEMBER, Room};
use crate::{Verdict, require};

pub(crate) const DEVICE_WRITES: [&str; 3] = ["device_set", "device_remove", "key_package_claim"];
pub(crate) const DEVICES_MAX: usize = 10;
const PACKAGES_MAX: usize = 32;

/// The sequence of a room's latest fence.
pub(crate) fn basis(room: &Room) -> u64 {
    let is_fence = |it: &Entry| it.kind == MEMBER || (it.kind == HANDSHAKE && it.body["fence"] == true);
    room.entries.iter().rfind(|it| is_fence(it)).map_or(1, |it| it.seq)
}

pub(crate) fn check_request(call: &Call, refusals: &mut Refusals) {
    refusals.when(
        call.is_set("encrypted") && (call.text("kind") == "open" || call.gives("regions")),
        "malformed",
    );
    refusals.when(call.number("version") == Some(1) && !call.gives("certificate"), "malformed");
}

pub(crate) fn check_basis(room: &Room, call: &Call, refusals: &mut Refusals) {
    if ["publish", "edit", "handshake", "attachment_remove"].contains(&call.method) {
        let given = call.number("basis");
        refusals.when(!room.is_encrypted && given.is_some(), "not_encrypted");
        refusals.when(room.is_encrypted && given.is_none(), "room_encrypted");
        refusals.when(room.is_encrypted && given.is_some_and(|it| it != basis(room)), "basis_stale");
    }
}

pub(crate) fn handshake_body(call: &Call) -> Value {
    json!({"basis": call.members.number("basis").to_string(), "fence": call.is_set("fence"), "data": call.text("data")})
}

pub(crate) fn check_info(room: &Room, user: &str, result: &Value) -> Verdict {
    result.has("encrypted", room.is_encrypted.then_some(true))?;
    result.has("basis", room.is_encrypted.then(|| basis(room)))?;
    let is_founder = room.founders.contains(user);
    let first = room.entries.iter().find(|it| it.kind == MEMBER && it.body["user"] == user && !is_founder);
    result.has("first_joined", room.is_encrypted.then(|| first.and_then(|it| it.time).unwrap_or(0)))
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Device {
    pub(crate) version: u64,
    certificate: String,
    label: Option<String>,
    last_resort: Option<String>,
    packages: VecDeque<String>,
    /// A claim whose answer was lost may take a package at any time, and a fork ends all packages.
    has_lost_claim: bool,
}

/// By user and id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Devices {
    listed: BTreeMap<(String, String), Device>,
    /// The ids that were removed with `permanent`.
    refused: BTreeSet<(String, String)>,
    /// The certificates of removed devices. The generator uses each for one device.
    removed: BTreeSet<String>,
}

fn named(call: &Call) -> (String, String) {
    (call.members["user"].as_str().unwrap_or(call.user()).into(), call.text("device").into())
}

impl Devices {
    pub(crate) fn of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = (&'a str, &'a Device)> {
        self.listed
            .iter()
            .filter(move |((owner, _), _)| owner == user)
            .map(|((_, id), device)| (&**id, device))
    }

    /// Each device's user and id.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &(String, String)> {
        self.listed.keys()
    }

    pub(crate) fn remove(&mut self, user: &str, id: &str) {
        self.removed.extend(self.listed.remove(&(user.into(), id.into())).map(|it| it.certificate));
    }

    pub(crate) fn remove_all(&mut self, user: &str) {
        self.listed.retain(|(owner, _), _| owner != user);
    }

    pub(crate) fn refusals(&self, call: &Call) -> Refusals {
        let (mut refusals, adds) = (Refusals::default(), call.number("version") == Some(1));
        if !self.listed.contains_key(&named(call)) {
            refusals.when(call.method != "device_remove" && !adds, "device_unknown");
            refusals.when(adds && self.of(call.user()).count() == DEVICES_MAX, "too_many_devices");
        }
        refusals.when(adds && self.refused.contains(&named(call)), "forbidden");
        // Release 3 does not remember a removal.
        refusals.perhaps(self.removed.contains(call.text("certificate")), "forbidden");
        // The share is a part of the file's size.
        refusals.perhaps(call.method == "device_set" && !self.listed.is_empty(), "quota_exceeded");
        refusals
    }

    /// Notes a claim whose package no client has seen.
    pub(crate) fn lose_claim(&mut self, call: &Call) {
        self.listed.entry(named(call)).and_modify(|device| device.has_lost_claim = true);
    }

    /// Takes the devices of a lost history. A claim's reply has the op of a later read, so a fork may have kept its write.
    pub(crate) fn doubt_claims_in(&mut self, lost: &Self) {
        for (name, device) in &mut self.listed {
            let next_in_lost = lost.listed.get(name).and_then(|it| it.packages.front());
            device.has_lost_claim |= device.packages.front().is_some_and(|it| Some(it) != next_in_lost);
        }
    }

    fn apply_removal(&mut self, call: &Call) {
        let (user, id) = named(call);
        self.remove(&user, &id);
        self.refused.extend(call.is_set("permanent").then_some((user, id)));
    }

    pub(crate) fn apply(&mut self, call: &Call, result: &Value, is_repeated: bool) -> Verdict {
        if call.method == "device_remove" {
            self.apply_removal(call);
            return Ok(());
        }

        let device = self.listed.entry(named(call)).or_default();
        device.has_lost_claim |= is_repeated && call.method == "key_package_claim";
        match call.method {
            "key_package_claim" => return device.claim(result),
            _ if call.members.number("version") > device.version => device.update(call),
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn check_list(&self, call: &Call, result: &Value) -> Verdict {
        let (items, asked) = (json::items(&result["users"]), call.names("users").count());
        require!((1..=asked).contains(&items.len()), "expected {asked} users");
        result.has("more", items.len() < asked)?;
        for (user, item) in call.names("users").zip(items) {
            let listed = json::items(&item["devices"]);
            require!(
                item["user"] == user && listed.len() == self.of(user).count(),
                "{user} has other devices"
            );
            for (id, device) in self.of(user) {
                let found = listed.iter().find(|it| it["device"] == id).unwrap_or(&Value::Null);
                found.has("certificate", &*device.certificate)?;
                found.has("label", device.label.clone())?;
                found.has("version", device.version)?;
                let packages = device.packages.len() as u64;
                found.has_between(
                    "key_packages",
                    if device.has_lost_claim { 0 } else { packages },
                    packages,
                )?;
                found.has("last_resort", device.last_resort.is_some())?;
            }
        }
        Ok(())
    }
}

impl Device {
    fn update(&mut self, call: &Call) {
        self.version = call.members.number("version");
        self.certificate = call.members["certificate"].as_str().unwrap_or(&self.certificate).into();
        self.label = call.members["label"].as_str().map(str::to_owned).or(self.label.take());
        self.last_resort =
            call.members["last_resort"].as_str().map(str::to_owned).or(self.last_resort.take());
        self.packages.retain(|_| !call.is_set("replace"));
        self.packages.extend(call.names("key_packages").map(str::to_owned));
        self.packages.drain(..self.packages.len().saturating_sub(PACKAGES_MAX));
    }

    /// A claim has no key, so attempts whose replies were lost may have taken the older packages.
    fn claim(&mut self, result: &Value) -> Verdict {
        while let Some(package) = self.packages.pop_front() {
            if result["key_package"] == package {
                return result.has("last_resort", false);
            }
        }
        result
            .has("key_package", self.last_resort.clone())
            .and(result.has("last_resort", self.last_resort.as_ref().map(|_| true)))
    }
}
