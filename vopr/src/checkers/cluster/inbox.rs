//! The `cluster-inbox` checker (I61): `rooms` lacks no room unless it says `partial`, and at the end `rooms` and each
//! connection's last `room_changed` agree with the rooms' entries.

use std::collections::BTreeMap;

use io_sim::cluster::record::{ClientEvent, Entry, Phase, Record, Snapshot, Standing, User};

use super::forks::Origin;
use super::{Checker, Run, require};

type Standings = BTreeMap<String, Standing>;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    users: BTreeMap<User, Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The private rooms in which a write of the user has been acknowledged, now and when it last called `rooms`.
    written: Vec<(String, Origin)>,
    expected: Vec<(String, Origin)>,
    /// The last push for each room on its current connection.
    pushed: Standings,
    /// The answer to its last call, if that was complete.
    last_list: Option<Standings>,
}

/// A user's state in a room, if they are a member. No user of these runs sets a read marker or leaves.
fn standing(user: User, entries: &[Entry]) -> Option<Standing> {
    let joins = |entry: &Entry| {
        !entry.is_message && (entry.author == user.name || entry.body.contains(&format!("\"{}\"", user.name)))
    };
    let since = &entries[entries.iter().position(joins)?..];
    let unread = since.iter().filter(|entry| entry.is_message && entry.author != user.name).count() as u64;
    Some(Standing { head: entries.last()?.seq, unread })
}

fn is_private(room: &str) -> bool {
    room.starts_with("team")
}

impl Known {
    fn on_event(&mut self, run: &Run, user: User, event: &ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::Connected { .. } => self.pushed.clear(),
            ClientEvent::Created { room } | ClientEvent::Acknowledged { room, .. } if is_private(room) => {
                self.written.push((room.clone(), run.forks.origin(user)));
            }
            ClientEvent::RoomChanged { room, standing } => {
                let standing = standing.ok_or_else(|| format!("{user} is told that it has left {room}"))?;
                self.pushed.insert(room.clone(), standing);
            }
            ClientEvent::Listing => self.expected.clone_from(&self.written),
            ClientEvent::Listed { rooms, is_partial } => {
                let listed: Standings = rooms.iter().map(|it| (it.room.clone(), it.standing)).collect();
                require(listed.len() == rooms.len(), || {
                    format!("the rooms of {user} have one twice: {rooms:?}")
                })?;
                let is_owed = |(room, origin): &&(String, Origin)| {
                    !listed.contains_key(room)
                        && !run.may_be_lost(user.tenant, room, *origin)
                        && !run.forks.has_forgotten_floor(user, *origin)
                };
                if let Some((room, _)) = self.expected.iter().find(is_owed).filter(|_| !is_partial) {
                    return Err(format!("the rooms of {user} lack {room}, but do not say `partial`"));
                }
                self.last_list = (run.phase == Phase::Listing && !is_partial).then_some(listed);
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&self, user: User, end: &Snapshot) -> Result<(), String> {
        let rooms = end.rooms.iter().filter(|((tenant, room), _)| *tenant == user.tenant && is_private(room));
        let actual: Standings =
            rooms.filter_map(|((_, room), entries)| Some((room.clone(), standing(user, entries)?))).collect();
        require(self.last_list.as_ref() == Some(&actual), || {
            format!(
                "at the end, the rooms of {user} are {actual:?}, but its complete list is {:?}",
                self.last_list
            )
        })?;
        // After `connect`, only the rooms with unread messages are pushed.
        let unread = actual.iter().filter(|(_, standing)| standing.unread > 0).map(|(room, _)| room);
        self.pushed.keys().chain(unread).try_for_each(|room| {
            let (pushed, actual) = (self.pushed.get(room), actual.get(room));
            require(pushed == actual, || {
                format!("at the end, {user} has {actual:?} in {room}, but was last pushed {pushed:?}")
            })
        })
    }
}

impl Checker for Inbox {
    fn name(&self) -> &'static str {
        "cluster-inbox"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Client(user, event) => self.users.entry(*user).or_default().on_event(run, *user, event),
            Record::End(end) => self.users.iter().try_for_each(|(user, known)| known.finish(*user, end)),
            _ => Ok(()),
        }
    }
}
