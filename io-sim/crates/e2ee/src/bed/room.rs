//! A room of the test bed's server.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tigerchat_e2ee_core::envelope::{EDIT, ERASURE, HANDSHAKE, MEMBER, MESSAGE, SETTINGS, entry_key};

use super::server::{BACKEND, Reply, items, refusal, text};
use crate::backend::is_fence;
use crate::link::number;

const BODY_MAX: usize = 16 * 1024;

#[derive(Clone, Debug, Default)]
pub struct Member {
    /// It is `none` after a removal.
    pub role: String,
    pub is_muted: bool,
    pub first_joined: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Room {
    pub name: String,
    pub epoch: u64,
    pub is_encrypted: bool,
    /// All entries from the sequence 1 on. Those before `first` have expired.
    pub entries: Vec<Value>,
    pub first: u64,
    pub members: BTreeMap<String, Member>,
    retain_bytes: u64,
    /// An operator's limit by number.
    pub retain_entries: Option<u64>,
    /// Handshakes count toward `retain_bytes`, as in shard release 3.
    pub counts_handshakes: bool,
    /// Each write, by its key followed by its author.
    keys: BTreeMap<String, KeyedWrite>,
}

#[derive(Clone, Debug)]
struct KeyedWrite {
    seq: u64,
    body: Value,
}

impl Room {
    pub(super) fn new(creator: &str, params: &Value, epoch: u64) -> Self {
        let users = items(&params["members"]).iter().map(text).chain([creator]).filter(|it| *it != BACKEND);
        let member = Member { role: "member".into(), ..Member::default() };
        Self {
            name: text(&params["room"]).into(),
            epoch,
            is_encrypted: params["encrypted"] == true,
            first: 1,
            members: users.map(|it| (it.into(), member.clone())).collect(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn head(&self) -> u64 {
        self.entries.len() as u64
    }

    #[must_use]
    pub fn basis(&self) -> u64 {
        self.entries.iter().rposition(is_fence).map_or(1, |at| at as u64 + 1)
    }

    pub fn entry(&mut self, seq: u64) -> &mut Value {
        &mut self.entries[seq as usize - 1]
    }

    pub(super) fn has(&self, user: &str) -> bool {
        self.members.get(user).is_some_and(|it| it.role != "none" && it.role != "banned")
    }

    fn bounds(&self) -> Value {
        json!({"epoch": self.epoch.to_string(), "first": self.first.to_string(), "head": self.head().to_string()})
    }

    /// The room as `rooms` lists it.
    pub(super) fn item(&self) -> Value {
        json!({
            "room": self.name,
            "epoch": self.epoch.to_string(),
            "head": self.head().to_string(),
            "encrypted": self.is_encrypted,
        })
    }

    pub(super) fn call(&mut self, user: &str, method: &str, params: &Value, time: u64) -> Reply {
        let key = entry_key(params["idempotency_key"].as_str().unwrap_or(&time.to_string()));
        if let Some(KeyedWrite { seq, body }) = self.keys.get(&format!("{key}{user}")) {
            return if *body == params["body"] {
                Ok(self.position(*seq, true))
            } else {
                Err(refusal("key_conflict"))
            };
        } else if user != BACKEND && !self.has(user) {
            let is_banned = self.members.get(user).is_some_and(|it| it.role == "banned");
            return Err(refusal(if is_banned { "banned" } else { "not_member" }));
        } else if ![0, self.epoch].contains(&number(&params["epoch"])) {
            return Err(refusal("epoch_mismatch"));
        }

        let mut entry = match method {
            "room_info" => return Ok(self.describe(user)),
            "history" => return self.history(params),
            "members" => return Ok(self.list_members()),
            "subscribe" | "inbox_set" => return Ok(self.bounds()),
            "publish" | "edit" => self.message(user, method == "edit", params)?,
            "handshake" => self.handshake(params)?,
            "erase" => self.erase(number(&params["seq"]))?,
            "member_set" | "member_remove" => match self.set_member(method, params, time) {
                Some(entry) => entry,
                None => return Ok(self.position(self.head(), true)),
            },
            "room_update" => {
                self.retain_bytes = number(&params["retain_bytes"]);
                json!({"kind": SETTINGS, "body": {}})
            }
            _ => return Err(refusal("unknown_method")),
        };

        let seq = self.head() + 1;
        self.keys.insert(format!("{key}{user}"), KeyedWrite { seq, body: params["body"].clone() });
        entry["seq"] = seq.to_string().into();
        entry["epoch"] = self.epoch.to_string().into();
        entry["time"] = time.to_string().into();
        entry["chain"] = format!("{time:064x}").into();
        entry["author"] = user.into();
        entry["key"] = key.into();
        self.entries.push(entry);
        self.retain();
        Ok(self.position(seq, false))
    }

    fn position(&self, seq: u64, is_duplicate: bool) -> Value {
        let mut position = json!({"duplicate": is_duplicate});
        for name in ["seq", "epoch", "time", "chain"] {
            position[name] = self.entries[seq as usize - 1][name].clone();
        }
        position
    }

    fn retain(&mut self) {
        if let Some(limit) = self.retain_entries {
            self.first = self.first.max(self.head().saturating_sub(limit) + 1);
        }
        if self.retain_bytes == 0 {
            return;
        }

        let mut bytes = 0;
        let oldest = self.entries.iter().rposition(|it| {
            if self.counts_handshakes || it["kind"] != HANDSHAKE {
                bytes += it["body"].to_string().len() as u64;
            }
            bytes > self.retain_bytes
        });
        self.first = self.first.max(oldest.unwrap_or(0) as u64 + 1);
    }

    fn describe(&self, user: &str) -> Value {
        let member = self.members.get(user).cloned().unwrap_or_default();
        let mut info = self.bounds();
        info["role"] = member.role.into();
        info["encrypted"] = self.is_encrypted.into();
        info["retain_bytes"] = self.retain_bytes.to_string().into();
        info["retain_messages"] = self.retain_entries.unwrap_or(0).to_string().into();
        info["basis"] = self.basis().to_string().into();
        info["first_joined"] = member.first_joined.to_string().into();
        info
    }

    fn list_members(&self) -> Value {
        let listed = self.members.iter().filter(|(_, it)| it.role != "none" || it.is_muted);
        let members = listed.map(|(user, it)| json!({"user": user, "role": it.role, "muted": it.is_muted}));
        json!({"members": Vec::from_iter(members), "more": false})
    }

    fn check_position(&self, seq: u64, last: u64) -> Result<(), Value> {
        let mut error = refusal(if seq < self.first { "position_gone" } else { "position_ahead" });
        error["seq"] = self.first.to_string().into();
        if (self.first..=last).contains(&seq) { Ok(()) } else { Err(error) }
    }

    fn history(&self, params: &Value) -> Reply {
        let since = number(&params["since_time"]);
        let earlier = self.entries.partition_point(|it| number(&it["time"]) < since) as u64;
        let from = params.get("from").map_or(self.first.max(earlier + 1), number);
        self.check_position(from, self.head() + 1)?;

        let to = self.head().min(from - 1 + params["limit"].as_u64().unwrap_or(50));
        let mut page = self.bounds();
        page["messages"] = self.entries[from as usize - 1..to as usize].into();
        page["newer"] = (to < self.head()).into();
        Ok(page)
    }

    fn check_basis(&self, params: &Value) -> Result<(), Value> {
        match params.get("basis").map(number) {
            None if self.is_encrypted => Err(refusal("room_encrypted")),
            Some(_) if !self.is_encrypted => Err(refusal("not_encrypted")),
            Some(basis) if basis != self.basis() => Err(refusal("basis_stale")),
            _ => Ok(()),
        }
    }

    fn handshake(&self, params: &Value) -> Reply {
        self.check_basis(params)?;
        assert!(text(&params["data"]).len() <= 16_000, "a handshake has at most 12,000 bytes");
        let body = json!({"basis": self.basis().to_string(), "fence": params["fence"] == true, "data": params["data"]});
        Ok(json!({"kind": HANDSHAKE, "body": body}))
    }

    fn message(&mut self, user: &str, is_edit: bool, params: &Value) -> Reply {
        match self.members.get(user) {
            Some(member) if member.is_muted => return Err(refusal("muted")),
            Some(member) if member.role == "reader" => return Err(refusal("forbidden")),
            _ => self.check_basis(params)?,
        }
        assert!(params["body"].to_string().len() <= BODY_MAX, "a body has at most 16 KiB");

        let mut entry = json!({"kind": if is_edit { EDIT } else { MESSAGE }, "body": params["body"]});
        if let Some(seq) = params.get(if is_edit { "seq" } else { "parent" }).map(number) {
            self.check_position(seq, self.head())?;
            let parent = self.entry(seq);
            if parent["kind"] != MESSAGE {
                return Err(refusal("parent_unknown"));
            } else if is_edit && parent["erased"] == true {
                return Err(refusal("message_erased"));
            } else if is_edit && parent["author"] != user {
                return Err(refusal("forbidden"));
            }
            entry["parent"] = seq.to_string().into();
        }
        Ok(entry)
    }

    /// A message takes its edits with it.
    fn erase(&mut self, seq: u64) -> Reply {
        self.check_position(seq, self.head())?;
        if [ERASURE, HANDSHAKE].contains(&number(&self.entry(seq)["kind"])) {
            return Err(refusal("not_erasable"));
        }

        for entry in &mut self.entries[seq as usize - 1..] {
            if number(&entry["seq"]) == seq || (entry["kind"] == EDIT && number(&entry["parent"]) == seq) {
                entry["erased"] = true.into();
                entry["body"] = Value::Null;
            }
        }
        Ok(json!({"kind": ERASURE, "body": {"erased": seq.to_string()}}))
    }

    /// `None` if nothing changes.
    fn set_member(&mut self, method: &str, params: &Value, time: u64) -> Option<Value> {
        let outsider = Member { role: "none".into(), is_muted: false, first_joined: time };
        let member = self.members.entry(text(&params["user"]).into()).or_insert(outsider);
        let unchanged =
            if params["muted"].is_null() && member.role == "none" { "member" } else { &member.role };
        let role =
            if method == "member_remove" { "none" } else { params["role"].as_str().unwrap_or(unchanged) };
        let is_muted = params["muted"].as_bool().unwrap_or(member.is_muted);
        if role == member.role && is_muted == member.is_muted {
            return None;
        }

        member.role = role.into();
        member.is_muted = is_muted;
        Some(
            json!({"kind": MEMBER, "body": {"user": params["user"], "role": member.role, "muted": is_muted}}),
        )
    }
}
