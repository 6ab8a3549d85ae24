//! The `access` checker. Nothing of a room reaches a user who may not read it, and every entry's author
//! had the right to add it. Both are judged by the entries of that incarnation of the room, in that tenant.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::teams::{Entry, TeamEvent};
use serde_json::Value;

use super::model::{self, EDIT, ERASURE, MEMBER, MESSAGE, REACTION, Role, Room, Rooms};
use crate::checkers::{Checker, violated};

const NAME: &str = "access";

#[derive(Debug, Default)]
pub struct Access {
    rooms: Rooms,
}

impl Checker for Access {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::Team(event) = event else { return Ok(()) };
        let verdict = self.check(event);
        self.rooms.observe(event);
        verdict
    }
}

impl Access {
    fn check(&self, event: &TeamEvent) -> Result<(), Violation> {
        match event {
            TeamEvent::Appended { entry, body } => {
                let Entry { room: name, epoch, seq, author, kind, .. } = entry;
                let room = self.rooms.get(name, *epoch).filter(|room| room.head() + 1 == *seq);
                if room.is_some_and(|room| !may_append(room, entry, &model::parse(entry, body))) {
                    let what =
                        format!("{author} had no right to add entry {seq} of {name}: kind {kind}, {body}");
                    return violated(NAME, what);
                }
                Ok(())
            }
            TeamEvent::Received { user, entry, subscription } => self.received(user, entry, *subscription),
            TeamEvent::Disclosed { user, room, what, floor, op } => {
                if self.rooms.incarnations(room).iter().any(|room| was_readable(room, user, (*floor, *op))) {
                    return Ok(());
                }
                violated(NAME, format!("{user} got {what} of {room}, without access from op {floor} to {op}"))
            }
            _ => Ok(()),
        }
    }

    /// An entry may reach those who could read the room just before it, or at any time since.
    fn received(&self, user: &str, entry: &Entry, subscription: Option<u64>) -> Result<(), Violation> {
        let Entry { room: name, epoch, seq, .. } = entry;
        let fault = match self.rooms.get(name, *epoch) {
            _ if subscription.is_some_and(|of| of != *epoch) => "in a subscription to another epoch",
            Some(room) if *seq > room.head() && (room.has_gap || room.deleted.is_some()) => return Ok(()),
            Some(room) if room.entry(*seq) == Some(entry) => {
                let since = (seq - 1).max(1);
                if room.has_unknown_states() || (since..=room.head()).any(|at| room.may_read(user, at)) {
                    return Ok(());
                }
                "without access since before it"
            }
            _ => "but the room has no such entry",
        };
        violated(NAME, format!("{user} received entry {seq} of {name} (epoch {epoch}) {fault}"))
    }
}

/// Whether the user could read the room after some op in the range.
fn was_readable(room: &Room, user: &str, (floor, op): (u64, u64)) -> bool {
    let existed = room.epoch <= op && room.deleted.is_none_or(|(_, by)| floor < by);
    let mut heads = room.head_at(floor).max(1)..=room.head_at(op);
    existed && (room.has_unknown_states() || heads.any(|seq| room.may_read(user, seq)))
}

/// Whether an entry's author may append it to the room as it is.
fn may_append(room: &Room, entry: &Entry, body: &Value) -> bool {
    let (author, head) = (&*entry.author, room.head());
    let role = room.role(author, head);
    let may_write = role != Role::Reader && !room.muted.contains(author);
    let is_own = |seq| room.entry(seq).is_some_and(|target| target.author == author);
    let has_message = room.entry(entry.parent).is_some_and(|parent| parent.kind == MESSAGE)
        && !room.erased.contains(&entry.parent);
    room.may_read(author, head)
        && match entry.kind {
            MESSAGE => may_write,
            EDIT => may_write && has_message && is_own(entry.parent),
            REACTION => may_write && has_message,
            ERASURE => role >= Role::Moderator || model::erased(body).is_some_and(is_own),
            MEMBER => {
                let user = body["user"].as_str().unwrap_or_default();
                let old = room.role(user, head);
                let new = body["role"].as_str().map_or(old, Role::named);
                // A reader who has left returns as a reader.
                let joins = old == Role::None && [Role::Member, Role::Reader].contains(&new);
                let steps_down_or_joins = (new < old && new != Role::Banned) || joins;
                room.kind != "direct"
                    && (role == Role::Owner
                        || (role == Role::Moderator && old.max(new) < Role::Moderator)
                        || (user == author && body["muted"].is_null() && steps_down_or_joins))
            }
            _ => role == Role::Owner,
        }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Team;
    use super::*;

    fn received(user: &str, entry: &Entry) -> TeamEvent {
        TeamEvent::Received { user: user.into(), entry: entry.clone(), subscription: Some(1) }
    }

    #[test]
    fn h56_a_removed_user_gets_the_removal_and_nothing_after_it() {
        let mut team = Team::<Access>::new();
        let removal = team.add("ada", MEMBER, r#"{"user":"bob","role":"none"}"#);
        let later = team.add("ada", MESSAGE, "1");
        team.accepts(received("bob", &removal));
        team.rejects(received("bob", &later), "without access");
        team.rejects(received("eve", &removal), "without access");
        team.add("ada", MEMBER, r#"{"user":"bob","role":"reader"}"#);
        team.accepts(received("bob", &later));
    }

    #[test]
    fn h56_a_read_needs_access_at_or_above_its_floor() {
        let mut team = Team::<Access>::new();
        let op = team.add("ada", MEMBER, r#"{"user":"bob","role":"banned"}"#).op;
        let members = |floor| TeamEvent::Disclosed {
            user: "bob".into(),
            room: "team".into(),
            what: "members".into(),
            floor,
            op,
        };
        team.accepts(members(op - 1));
        team.rejects(members(op), "bob got members of team");
    }

    #[test]
    fn entries_stay_in_their_tenant_and_epoch() {
        let mut team = Team::<Access>::new();
        let entry = team.add("ada", MESSAGE, "1");
        team.rejects(received("ada", &Entry { room: "t2/team".into(), ..entry.clone() }), "no such entry");
        team.rejects(received("ada", &Entry { epoch: 9, ..entry }), "another epoch");
    }

    #[test]
    fn h56_an_author_needs_the_right_at_the_position_of_the_entry() {
        let forbidden = [
            ("eve", MESSAGE, "1"),
            ("bob", MESSAGE, "1"),
            ("bob", ERASURE, r#"{"erased":"2"}"#),
            ("bob", MEMBER, r#"{"user":"bob","role":"owner"}"#),
            ("bob", MEMBER, r#"{"user":"bob","muted":false}"#),
        ];
        for (author, kind, body) in forbidden {
            let mut team = Team::<Access>::new();
            team.add("ada", MESSAGE, "1");
            team.add("ada", MEMBER, r#"{"user":"bob","muted":true}"#);
            let entry = team.next(author, kind);
            team.rejects(TeamEvent::Appended { entry, body: body.into() }, "had no right");
        }
    }
}
