//! The rules about users. This file has profiles and blocks.

pub(crate) mod deletion;
pub(crate) mod export;
pub(crate) mod reports;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};

use self::reports::Report;
use crate::call::Call;
use crate::encryption::Devices;
use crate::json::{self, Members as _};
use crate::state::Room;
use crate::{Verdict, require};

pub(crate) const PROFILE: [&str; 3] = ["name", "avatar", "meta"];
/// A page of profiles has space for this many bytes.
const SPACE_LEAST: usize = 1_000;

/// What a tenant has beside its rooms. Its writes are alone in their rounds, so they have one order across shards, and each
/// state has the version from the time of its own write.
#[derive(Clone, Debug, Default)]
pub(crate) struct People {
    pub(crate) version: u64,
    profiles: BTreeMap<String, Value>,
    /// How often each block has begun or ended, by the blocker and the blocked user.
    blocks: BTreeMap<String, BTreeMap<String, u64>>,
    pub(crate) reports: Vec<Rc<Report>>,
    pub(crate) devices: Devices,
}

impl People {
    pub(crate) fn block_changes(&self, blocker: &str, user: &str) -> u64 {
        self.blocks.get(blocker).and_then(|all| all.get(user)).copied().unwrap_or(0)
    }

    /// The blocker and the blocked user of each block that has ever begun.
    pub(crate) fn block_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.blocks.iter().flat_map(|(blocker, all)| {
            all.iter().filter(|(_, changes)| **changes > 0).map(move |(user, _)| (&**blocker, &**user))
        })
    }

    /// The users who have set a profile or a block.
    pub(crate) fn users(&self) -> impl Iterator<Item = &str> {
        self.profiles.keys().chain(self.blocks.keys()).map(String::as_str)
    }

    pub(crate) fn has_profiles(&self) -> bool {
        !self.profiles.is_empty()
    }

    fn has_blocked(&self, blocker: &str, user: &str) -> bool {
        self.block_changes(blocker, user) % 2 == 1
    }

    pub(crate) fn blocked_by<'a>(&'a self, blocker: &'a str) -> impl Iterator<Item = &'a str> {
        let users = self.blocks.get(blocker).into_iter().flat_map(|all| all.keys());
        users.map(String::as_str).filter(move |user| self.has_blocked(blocker, user))
    }

    /// Whether a user's blocks apply to a command.
    pub(crate) fn stops(&self, blocker: &str, call: &Call) -> bool {
        !call.is_admin() && self.has_blocked(blocker, call.user())
    }

    pub(crate) fn stops_in(&self, room: &Room, call: &Call) -> bool {
        room.partner(call.user()).is_some_and(|partner| self.stops(partner, call))
    }

    /// The members in whose inboxes a new message changes nothing.
    pub(crate) fn ignoring(&self, room: &Room, call: &Call) -> Vec<String> {
        let members = room.members().map(|(user, _)| user);
        members.filter(|user| room.kind == "direct" && self.stops(user, call)).cloned().collect()
    }

    /// A room without the reactions of the users whom a reader has blocked.
    pub(crate) fn as_seen_by<'a>(&self, reader: &str, room: &'a Room) -> Cow<'a, Room> {
        let mut seen = Cow::Borrowed(room);
        for reaction in room.reactions.iter().filter(|(.., user)| self.has_blocked(reader, user)) {
            seen.to_mut().reactions.remove(reaction);
        }
        seen
    }

    pub(crate) fn set_block(&mut self, call: &Call) {
        let changes =
            self.blocks.entry(call.user().into()).or_default().entry(call.text("user").into()).or_default();
        *changes += u64::from((*changes % 2 == 1) != (call.method == "block"));
    }

    pub(crate) fn set_profile(&mut self, call: &Call) {
        let user = call.members["user"].as_str().unwrap_or(call.user());
        let profile = self.profiles.entry(user.into()).or_default();
        for name in PROFILE.into_iter().filter(|name| call.gives(name)) {
            profile[name] = json!(Some(&call.members[name]).filter(|value| *value != ""));
        }
    }

    fn profile(&self, user: &str) -> &Value {
        self.profiles.get(user).unwrap_or(&Value::Null)
    }

    fn check_profile(&self, user: &str, item: &Value) -> Verdict {
        item.has("user", user)?;
        PROFILE.into_iter().try_for_each(|name| item.has(name, self.profile(user)[name].clone()))
    }

    pub(crate) fn check_profiles(&self, call: &Call, result: &Value) -> Verdict {
        let (items, asked) = (json::items(&result["users"]), call.names("users").count());
        let size: usize = call.names("users").map(|user| self.profile(user).to_string().len()).sum();
        let least = if size > SPACE_LEAST { 1 } else { asked };
        require!((least..=asked).contains(&items.len()), "expected {asked} profiles");
        result.has("more", items.len() < asked)?;
        call.names("users").zip(items).try_for_each(|(user, item)| self.check_profile(user, item))
    }

    pub(crate) fn check_blocks(&self, call: &Call, result: &Value) -> Verdict {
        let mut users = self.blocked_by(call.user()).filter(|user| *user > call.text("after"));
        let page: Vec<_> = users.by_ref().take(call.number("limit").unwrap_or(100) as usize).collect();
        require!(json::items(&result["users"]) == page, "expected {page:?}");
        result.has("more", users.next().is_some())
    }
}
