//! A small honest server: the methods that devices and their backends use, without tokens, limits or replicas.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use tigerchat_e2ee_core::{Cause, Failure};

use super::room::Room;
use crate::link::number;

/// The user of a server token.
pub const BACKEND: &str = "backend";
const DEVICES_MAX: usize = 10;
const PACKAGES_MAX: usize = 32;
const IDLE_AFTER: u64 = 90 * 86_400_000_000_000;

/// A result, or an error in the form of the client protocol.
pub type Reply = Result<Value, Value>;

/// It has a code only if a device compares that.
#[must_use]
pub fn refusal(name: &str) -> Value {
    let known = [Cause::NotMember, Cause::NotEncrypted, Cause::DeviceUnknown, Cause::RoomDeleted];
    let code = known.map(Failure::from).iter().find(|it| it.name == name).map_or(0, |it| it.code);
    json!({"code": code, "name": name, "message": name})
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[derive(Clone, Debug, Default)]
pub struct Registered {
    pub certificate: Value,
    pub time: u64,
    pub version: u64,
    pub packages: VecDeque<Value>,
    pub last_resort: Value,
    pub used: u64,
    pub label: Value,
}

#[derive(Clone, Debug)]
struct Removed {
    user: String,
    device: String,
    /// `None` if the removal is permanent.
    certificate: Option<Value>,
}

/// A push `room_changed`.
#[derive(Clone, Debug)]
pub struct Change {
    pub user: String,
    pub room: String,
    /// `None` if the room has left the user's inbox.
    pub entry: Option<Value>,
}

/// A clone is a backup.
#[derive(Clone, Debug, Default)]
pub struct Server {
    pub restores: u64,
    /// Unix nanoseconds. Each call has a later time than the one before.
    pub time: u64,
    pub rooms: BTreeMap<String, Room>,
    /// By user and id.
    pub devices: BTreeMap<String, BTreeMap<String, Registered>>,
    /// The pushes that have not been delivered.
    pub changes: Vec<Change>,
    removed: Vec<Removed>,
    last_epoch: u64,
}

impl Server {
    #[must_use]
    pub fn cluster(&self) -> String {
        format!("{:032x}", self.restores + 1)
    }

    /// The result of `connect`.
    #[must_use]
    pub fn session(&self, user: &str) -> Value {
        json!({"user": user, "tenant": "demo", "cluster": self.cluster(), "features": ["encryption"]})
    }

    /// Takes the data of a backup, and a new cluster id.
    pub fn restore(&mut self, backup: &Self) {
        self.rooms = backup.rooms.clone();
        self.devices = backup.devices.clone();
        self.devices.values_mut().flatten().for_each(|(_, it)| it.packages.clear());
        self.removed = backup.removed.clone();
        self.changes.clear();
        self.restores += 1;
    }

    pub fn set_clock(&mut self, unix_ms: u64) {
        self.time = self.time.max(unix_ms * 1_000_000);
    }

    pub fn call(&mut self, user: &str, method: &str, params: &Value) -> Reply {
        self.time += 1;
        match method {
            "status" | "whoami" => Ok(self.session(user)),
            "devices" => Ok(self.list_devices(params)),
            "device_set" => self.set_device(user, params),
            "device_remove" => Ok(self.remove_device(user, params)),
            "key_package_claim" => self.claim(params),
            "rooms" => Ok(self.list_rooms(user, params)),
            "room_create" => self.create_room(user, params),
            "room_delete" => self.delete_room(text(&params["room"])),
            _ if params["room"].is_string() => self.call_room(user, method, params),
            _ => Err(refusal("unknown_method")),
        }
    }

    fn list_devices(&self, params: &Value) -> Value {
        let users = items(&params["users"]).iter().map(|user| {
            let devices = self.devices.get(text(user)).into_iter().flatten().map(|(id, it)| {
                json!({
                    "device": id,
                    "certificate": it.certificate,
                    "time": it.time.to_string(),
                    "version": it.version,
                    "key_packages": it.packages.len(),
                    "last_resort": !it.last_resort.is_null(),
                    "used": it.used.to_string(),
                    "idle": self.time >= it.used + IDLE_AFTER,
                    "label": it.label,
                })
            });
            let devices = Vec::from_iter(devices);
            let had_devices = devices.is_empty() && self.removed.iter().any(|it| it.user == text(user));
            json!({"user": user, "devices": devices, "had_devices": had_devices})
        });
        json!({"users": Vec::from_iter(users), "more": false})
    }

    fn set_device(&mut self, user: &str, params: &Value) -> Reply {
        let devices = self.devices.entry(user.into()).or_default();
        let id = text(&params["device"]);
        let version = number(&params["version"]);
        let mut removals = self.removed.iter().filter(|it| it.user == user && it.device == id);
        if !devices.contains_key(id) && version != 1 {
            return Err(refusal("device_unknown"));
        } else if removals.any(|it| it.certificate.as_ref().is_none_or(|it| *it == params["certificate"])) {
            return Err(refusal("forbidden"));
        } else if !devices.contains_key(id) && devices.len() == DEVICES_MAX {
            return Err(refusal("too_many_devices"));
        }

        let device =
            devices.entry(id.into()).or_insert(Registered { time: self.time, ..Registered::default() });
        if version <= device.version {
            return Ok(json!({}));
        }

        device.version = version;
        device.used = self.time;
        device.label = params.get("label").unwrap_or(&device.label).clone();
        device.certificate = params.get("certificate").unwrap_or(&device.certificate).clone();
        device.last_resort = params.get("last_resort").unwrap_or(&device.last_resort).clone();
        device.packages.retain(|_| params["replace"] != true);
        device.packages.extend(items(&params["key_packages"]).iter().cloned());
        device.packages.drain(..device.packages.len().saturating_sub(PACKAGES_MAX));
        Ok(json!({}))
    }

    fn remove_device(&mut self, caller: &str, params: &Value) -> Value {
        let user = params["user"].as_str().unwrap_or(caller);
        let device = text(&params["device"]);
        let is_permanent = params["permanent"] == true;
        let registered = self.devices.entry(user.into()).or_default().remove(device);
        if is_permanent || registered.is_some() {
            let certificate = registered.filter(|_| !is_permanent).map(|it| it.certificate);
            self.removed.push(Removed { user: user.into(), device: device.into(), certificate });
        }
        json!({})
    }

    fn claim(&mut self, params: &Value) -> Reply {
        let devices = self.devices.entry(text(&params["user"]).into()).or_default();
        let device = devices.get_mut(text(&params["device"])).ok_or_else(|| refusal("device_unknown"))?;
        Ok(match device.packages.pop_front() {
            Some(package) => json!({"key_package": package, "last_resort": false}),
            None => json!({"key_package": device.last_resort, "last_resort": true}),
        })
    }

    /// No room is hidden. Its cursor is a number of rooms.
    fn list_rooms(&self, user: &str, params: &Value) -> Value {
        let skipped = number(&params["before"]) as usize;
        let limit = params["limit"].as_u64().unwrap_or(100) as usize;
        let mut rooms =
            self.rooms.values().filter(|it| it.has(user) && params["hidden"] != true).skip(skipped);
        let page = Vec::from_iter(rooms.by_ref().take(limit).map(Room::item));
        json!({"rooms": page, "more": rooms.next().is_some(), "before": (skipped + limit).to_string()})
    }

    fn create_room(&mut self, user: &str, params: &Value) -> Reply {
        let name = text(&params["room"]);
        if self.rooms.contains_key(name) {
            return Err(refusal("room_exists"));
        }

        self.last_epoch += 1;
        self.rooms.insert(name.into(), Room::new(user, params, self.last_epoch));
        self.call_room(user, "room_update", params)
    }

    fn delete_room(&mut self, name: &str) -> Reply {
        let room = self.rooms.remove(name).ok_or_else(|| refusal("room_unknown"))?;
        self.changes.extend(room.members.into_keys().map(|user| Change {
            user,
            room: name.into(),
            entry: None,
        }));
        Ok(json!({}))
    }

    fn call_room(&mut self, user: &str, method: &str, params: &Value) -> Reply {
        let room = self.rooms.get_mut(text(&params["room"])).ok_or_else(|| refusal("room_unknown"))?;
        let head = room.head();
        let reply = room.call(user, method, params, self.time)?;

        if room.head() > head {
            for user in room.members.keys().filter(|it| room.has(it) || params["user"] == **it) {
                let entry = room.entries.last().filter(|_| room.has(user)).cloned();
                self.changes.push(Change { user: user.clone(), room: room.name.clone(), entry });
            }
        }
        Ok(reply)
    }
}
