//! Rooms as their entries describe them, following `docs/clients/rooms.md`.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::observe::history::teams::{Entry, TeamEvent};
use serde_json::Value;

pub(super) const MESSAGE: u8 = 1;
pub(super) const ERASURE: u8 = 2;
pub(super) const EDIT: u8 = 3;
pub(super) const REACTION: u8 = 4;
pub(super) const MEMBER: u8 = 5;
pub(super) const SETTINGS: u8 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    None,
    Banned,
    Reader,
    Member,
    Moderator,
    Owner,
}

impl Role {
    pub(super) fn named(name: &str) -> Self {
        match name {
            "banned" => Self::Banned,
            "reader" => Self::Reader,
            "member" => Self::Member,
            "moderator" => Self::Moderator,
            "owner" => Self::Owner,
            _ => Self::None,
        }
    }
}

/// One incarnation of a room.
#[derive(Debug, Default)]
pub(super) struct Room {
    pub(super) epoch: u64,
    pub(super) kind: String,
    /// The entries from sequence 1 on, up to the first that was not reported.
    pub(super) entries: Vec<Entry>,
    /// Retention removed an entry before it could be reported, so nothing after `entries` is known.
    pub(super) has_gap: bool,
    /// The first retained sequence, once retention has removed any.
    pub(super) trimmed_to: Option<u64>,
    /// The last op at which it was seen, and the first at which it was gone.
    pub(super) deleted: Option<(u64, u64)>,
    /// Each user's roles, with the sequences that gave them.
    roles: BTreeMap<String, Vec<(u64, Role)>>,
    pub(super) muted: BTreeSet<String>,
    pub(super) erased: BTreeSet<u64>,
}

impl Room {
    pub(super) fn head(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(super) fn entry(&self, seq: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(seq.checked_sub(1)?).ok()?)
    }

    /// The head after an op.
    pub(super) fn head_at(&self, op: u64) -> u64 {
        self.entries.partition_point(|entry| entry.op <= op) as u64
    }

    /// A user's role after entry `seq`.
    pub(super) fn role(&self, user: &str, seq: u64) -> Role {
        let mut changes = self.roles.get(user).into_iter().flatten();
        changes.rfind(|(at, _)| *at <= seq).map_or(Role::None, |(_, role)| *role)
    }

    pub(super) fn may_read(&self, user: &str, seq: u64) -> bool {
        match self.role(user, seq) {
            Role::None => self.kind == "open",
            role => role != Role::Banned,
        }
    }

    /// Whether some op may have left the room in a state that was not reported.
    pub(super) fn has_unknown_states(&self) -> bool {
        self.has_gap || self.deleted.is_some_and(|(after, by)| by > after + 1)
    }

    fn append(&mut self, entry: &Entry, body: &str) {
        self.has_gap |= entry.seq != self.head() + 1;
        if self.has_gap {
            return;
        }
        self.entries.push(entry.clone());
        let body = parse(entry, body);
        let mut give = |user: &str, role: &str| {
            self.roles.entry(user.to_owned()).or_default().push((entry.seq, Role::named(role)));
        };
        let user = body["user"].as_str().unwrap_or_default();
        body["role"].as_str().into_iter().for_each(|role| give(user, role));
        for (user, role) in body["members"].as_object().into_iter().flatten() {
            give(user, role.as_str().unwrap_or_default());
        }
        body["kind"].as_str().into_iter().for_each(|kind| kind.clone_into(&mut self.kind));
        match body["muted"].as_bool() {
            Some(true) => drop(self.muted.insert(user.to_owned())),
            Some(false) => drop(self.muted.remove(user)),
            None => {}
        }
        self.erased.extend(erased(&body));
    }
}

/// The body of an entry that the edge wrote, or null for a client's.
pub(super) fn parse(entry: &Entry, body: &str) -> Value {
    let is_parsed = [ERASURE, MEMBER, SETTINGS].contains(&entry.kind);
    is_parsed.then(|| serde_json::from_str(body).ok()).flatten().unwrap_or_default()
}

/// The sequence that an erasure's body names.
pub(super) fn erased(body: &Value) -> Option<u64> {
    body["erased"].as_str()?.parse().ok()
}

/// Every incarnation of each room, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Rooms(BTreeMap<String, Vec<Room>>);

impl Rooms {
    pub(super) fn observe(&mut self, event: &TeamEvent) {
        match event {
            TeamEvent::Appended { entry, body } => self.get_mut(&entry.room, entry.epoch).append(entry, body),
            TeamEvent::Trimmed { room, epoch, first } => {
                let room = self.get_mut(room, *epoch);
                room.trimmed_to = Some(*first);
                room.has_gap |= *first > room.head() + 1;
            }
            TeamEvent::Deleted { room, epoch, after, by } => {
                self.get_mut(room, *epoch).deleted = Some((*after, *by));
            }
            _ => {}
        }
    }

    fn get_mut(&mut self, name: &str, epoch: u64) -> &mut Room {
        let all = self.0.entry(name.to_owned()).or_default();
        let at = all.iter().position(|room| room.epoch == epoch).unwrap_or_else(|| {
            all.push(Room { epoch, ..Room::default() });
            all.len() - 1
        });
        &mut all[at]
    }

    pub(super) fn incarnations(&self, name: &str) -> &[Room] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn get(&self, name: &str, epoch: u64) -> Option<&Room> {
        self.incarnations(name).iter().find(|room| room.epoch == epoch)
    }

    pub(super) fn current(&self, name: &str) -> Option<&Room> {
        self.incarnations(name).last().filter(|room| room.deleted.is_none())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}
