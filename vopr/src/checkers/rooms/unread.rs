//! The `unread` checker. At quiescence, `rooms` and each connection's last `room_changed` list the user's
//! rooms, with the number of other users' messages after the read marker. No acknowledged marker is lost.

use std::collections::BTreeMap;

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::teams::{InboxRoom, TeamEvent};

use super::model::{MESSAGE, Role, Room, Rooms};
use crate::checkers::{Checker, violated};

const NAME: &str = "unread";

#[derive(Debug, Default)]
pub struct Unread {
    rooms: Rooms,
    /// The acknowledged markers, as user, room, sequence and op.
    markers: Vec<(String, String, u64, u64)>,
}

type Inbox = BTreeMap<String, InboxRoom>;

impl Checker for Unread {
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

impl Unread {
    fn check(&mut self, event: &TeamEvent) -> Result<(), Violation> {
        match event {
            TeamEvent::Marked { user, room, seq, op } => {
                self.markers.push((user.clone(), room.clone(), *seq, *op));
                Ok(())
            }
            TeamEvent::Inbox { user, tenant, listed, total, pushed } => {
                if listed.values().map(|room| room.unread).sum::<u64>() != *total {
                    return violated(NAME, format!("{user} has a total of {total} unread, but {listed:?}"));
                }
                let of_tenant = |name: &&str| name.strip_prefix(tenant).is_some_and(|it| !it.contains('/'));
                let shown = listed.keys().chain(pushed.keys()).map(String::as_str);
                let mut names = self.rooms.names().filter(of_tenant).chain(shown);
                names.try_for_each(|name| self.room(user, name, listed, pushed))
            }
            _ => Ok(()),
        }
    }

    fn room(&self, user: &str, name: &str, listed: &Inbox, pushed: &Inbox) -> Result<(), Violation> {
        let (room, listed, pushed) = (self.rooms.current(name), listed.get(name), pushed.get(name));
        if room.is_some_and(|room| room.has_gap) {
            return Ok(());
        }
        let fault = match (room.filter(|room| room.role(user, room.head()) >= Role::Reader), listed) {
            (None, None) if pushed.is_none() => return Ok(()),
            (None, _) => "is no member".to_owned(),
            (Some(_), None) => "is a member".to_owned(),
            (Some(room), Some(listed)) => {
                let markers =
                    self.markers.iter().filter(|it| it.0 == user && it.1 == name && it.3 > room.epoch);
                let marker = markers.map(|it| it.2).max().unwrap_or(0);
                let (least, most) = unread(room, user, listed.read);
                let is_right = |it: &InboxRoom| {
                    (Role::named(&it.role), it.head, it.read)
                        == (room.role(user, room.head()), room.head(), listed.read)
                        && (least..=most).contains(&it.unread)
                };
                if listed.read < marker {
                    format!("has read up to {marker}")
                } else if is_right(listed) && pushed.map_or(least == 0, is_right) {
                    return Ok(());
                } else {
                    format!("has {most} unread at head {}", room.head())
                }
            }
        };
        violated(
            NAME,
            format!("in {name}, {user} {fault}, but `rooms` shows {listed:?} and the last push {pushed:?}"),
        )
    }
}

/// The least and the most that may be shown as unread. They differ if retention has removed unread messages,
/// because expiry by age causes no push.
fn unread(room: &Room, user: &str, read: u64) -> (u64, u64) {
    let unread = room.entries.iter().filter(|it| it.seq > read && it.kind == MESSAGE && it.author != user);
    let count = unread.count() as u64;
    (count.min(room.head() + 1 - room.trimmed_to.unwrap_or(1)), count)
}

#[cfg(test)]
mod tests {
    use super::super::model::REACTION;
    use super::super::testing::Team;
    use super::*;

    /// Bob's inbox, with the unread counts that are listed and pushed.
    fn inbox(listed: Option<u64>, pushed: Option<u64>) -> TeamEvent {
        let room =
            |unread| ("team".to_owned(), InboxRoom { role: "member".into(), head: 5, read: 1, unread });
        let [rooms, pushed] = [listed, pushed].map(|unread| unread.map(room).into_iter().collect());
        let total = listed.unwrap_or(0);
        TeamEvent::Inbox { user: "bob".into(), tenant: String::new(), listed: rooms, total, pushed }
    }

    fn team() -> Team<Unread> {
        let mut team = Team::new();
        for (author, kind) in [("ada", MESSAGE), ("bob", MESSAGE), ("ada", REACTION), ("ada", MESSAGE)] {
            team.add(author, kind, "1");
        }
        team
    }

    #[test]
    fn only_messages_of_others_count_in_the_listing_and_in_the_push() {
        let mut team = team();
        team.accepts(inbox(Some(2), Some(2)));
        for (listed, pushed) in [(3, Some(2)), (2, Some(1)), (2, None)] {
            team.rejects(inbox(Some(listed), pushed), "has 2 unread");
        }
        team.accepts(TeamEvent::Trimmed { room: "team".into(), epoch: 1, first: 5 });
        team.accepts(inbox(Some(1), Some(2)));
    }

    #[test]
    fn the_inbox_has_exactly_the_users_rooms_and_keeps_its_markers() {
        let mut team = team();
        team.rejects(inbox(None, None), "is a member");
        team.accepts(TeamEvent::Marked { user: "bob".into(), room: "team".into(), seq: 2, op: 6 });
        team.rejects(inbox(Some(2), Some(2)), "has read up to 2");
        team.accepts(TeamEvent::Deleted { room: "team".into(), epoch: 1, after: 6, by: 7 });
        team.accepts(inbox(None, None));
        team.rejects(inbox(None, Some(2)), "is no member");
    }
}
