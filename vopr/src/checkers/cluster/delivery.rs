//! The `cluster-delivery` checker (I61): every acknowledged message is stored once and where its acknowledgement says,
//! and every subscriber gets each entry once and in order, and is at its room's head at the end. A fork may take back only
//! what is after its op.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::cluster::record::{ClientEvent, Entry, Record, Snapshot, User};
use tigerchat_core::client::Discontinuity;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;

use super::forks::Origin;
use super::{Checker, Run, require};

type RoomKey = (TenantId, String);

#[derive(Debug)]
struct Acknowledgement {
    room: RoomKey,
    seq: u64,
    origin: Origin,
}

#[derive(Debug)]
struct Received {
    entry: Entry,
    origin: Origin,
}

/// The first and the last entry that a user has received in a room.
#[derive(Debug)]
struct Followed {
    first: Origin,
    last: Origin,
}

#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// By body.
    acknowledged: BTreeMap<String, Acknowledgement>,
    /// The bodies whose outcome a fork has hidden. A later fork may return to the history that has them.
    uncertain: BTreeSet<String>,
    /// All that subscribers have received at each position.
    received: BTreeMap<(RoomKey, u64), Vec<Received>>,
    /// The first entry that each user has written to a room. It proves that the room exists, and that the user may enter it.
    written: BTreeMap<(User, String), Origin>,
    followed: BTreeMap<(User, String), Followed>,
    /// The last sequence of each subscription. `None` until the edge has said where one from now on begins.
    subscriptions: BTreeMap<(User, String), Option<u64>>,
}

impl Delivery {
    fn on_received(&mut self, run: &Run, user: User, room: &str, entry: &Entry) -> Result<(), String> {
        let seq = entry.seq;
        let last = self.subscriptions.insert((user, room.into()), Some(seq)).flatten();
        require(last == Some(seq - 1), || format!("{user} received entry {seq} of {room} after {last:?}"))?;

        let origin = run.forks.origin(user);
        let followed = self.followed.entry((user, room.into()));
        followed.or_insert(Followed { first: origin, last: origin }).last = origin;

        let is_kept = |origin| !run.may_be_lost(user.tenant, room, origin);
        let earlier = self.received.entry(((user.tenant, room.into()), seq)).or_default();
        if let Some(other) =
            earlier.iter().find(|it| it.entry != *entry && is_kept(it.origin) && is_kept(origin))
        {
            return Err(format!("{user} received {entry:?} in {room}, and another user {:?}", other.entry));
        }
        earlier.push(Received { entry: entry.clone(), origin });
        Ok(())
    }

    fn on_discontinuity(
        &mut self,
        run: &Run,
        user: User,
        room: &str,
        cause: &Discontinuity,
    ) -> Result<(), String> {
        let has_forked = run.last_fork_of(user.tenant, room).is_some();
        let is_explained = match *cause {
            Discontinuity::Retracted { from } => {
                // A position that an application has stored is checked against all forks of its session.
                let is_past_fork = |it: &Received| {
                    let shard = run.first_shard_of(it.origin);
                    run.may_be_lost(user.tenant, room, Origin { known_forks: 0, shard, ..it.origin })
                        || run.is_past_inherited_fork(it.origin)
                };
                let received = self.received.get(&((user.tenant, room.into()), from));
                has_forked && received.is_none_or(|all| all.iter().any(is_past_fork))
            }
            Discontinuity::Deleted if self.may_be_missing(run, user, room) => true,
            Discontinuity::Deleted if self.may_follow_lost_room(run, user, room) => {
                // The subscription ends with an error. The user's next write proves again that the room exists.
                self.written.remove(&(user, room.into()));
                true
            }
            Discontinuity::Restored => {
                run.forks.restores > 0 || run.has_lost_fork() || self.may_be_missing(run, user, room)
            }
            _ => false,
        };

        let last = if let Discontinuity::Retracted { from } = cause { Some(from - 1) } else { None };
        self.subscriptions.insert((user, room.into()), last);
        require(is_explained, || format!("{user} follows {room} and got {cause:?}, which no fork explains"))
    }

    /// Whether a fork may have lost a room's creation or the user's membership.
    fn may_be_missing(&self, run: &Run, user: User, room: &str) -> bool {
        let Some(forks) = run.last_fork_of(user.tenant, room) else { return false };
        let first = self.written.get(&(user, room.into()));
        first.is_none_or(|it| it.known_forks >= forks || run.may_be_lost(user.tenant, room, *it))
    }

    /// Whether a fork may have lost all that the user has received in a room. The user's stored position may then be of a
    /// room that was created again, even if the user has written to the new one.
    fn may_follow_lost_room(&self, run: &Run, user: User, room: &str) -> bool {
        let may_be_lost = |origin| run.may_be_lost(user.tenant, room, origin);
        let followed = self.followed.get(&(user, room.into()));
        followed.is_some_and(|it| may_be_lost(it.first) && may_be_lost(it.last))
    }

    fn on_client(&mut self, run: &Run, user: User, event: &ClientEvent) -> Result<(), String> {
        let origin = run.forks.origin(user);
        match event {
            ClientEvent::Acknowledged { room, body, seq } => {
                self.written.entry((user, room.clone())).or_insert(origin);
                let room = (user.tenant, room.clone());
                self.acknowledged.insert(body.clone(), Acknowledgement { room, seq: *seq, origin });
            }
            ClientEvent::Created { room } => _ = self.written.entry((user, room.clone())).or_insert(origin),
            ClientEvent::Uncertain { body } => _ = self.uncertain.insert(body.clone()),
            ClientEvent::Subscribing { room, after } => {
                self.subscriptions.insert((user, room.clone()), *after);
            }
            ClientEvent::Unsubscribed { room } => {
                self.subscriptions.remove(&(user, room.clone()));
            }
            ClientEvent::Subscribed { room, next } => {
                let last =
                    *self.subscriptions.entry((user, room.clone())).or_default().get_or_insert(next - 1);
                require(last + 1 == *next, || {
                    format!("{user} has {room} up to {last}, but resumes at {next}")
                })?;
            }
            ClientEvent::Received { room, entry, .. } => self.on_received(run, user, room, entry)?,
            ClientEvent::Discontinued { room, cause } => self.on_discontinuity(run, user, room, cause)?,
            ClientEvent::Missing { room, .. } if self.may_be_missing(run, user, room) => {}
            ClientEvent::Missing { what, .. } | ClientEvent::Failed { what } => {
                return Err(format!("{user} got a permanent error for {what}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&self, run: &Run, end: &Snapshot) -> Result<(), String> {
        let stored = |room: &RoomKey, seq: u64| end.rooms.get(room)?.iter().find(|entry| entry.seq == seq);
        for (body, Acknowledgement { room, seq, origin }) in &self.acknowledged {
            let is_stored = stored(room, *seq).is_some_and(|entry| entry.body == *body);
            require(is_stored || run.may_be_lost(room.0, &room.1, *origin), || {
                format!(
                    "{body} was acknowledged as entry {seq} of {}, but is not stored there: {origin:?}",
                    room.1
                )
            })?;
        }
        let mut bodies = BTreeSet::new();
        for Entry { body, .. } in end.rooms.values().flatten().filter(|entry| entry.is_message) {
            require(bodies.insert(body), || format!("{body} is stored twice"))?;
            require(self.acknowledged.contains_key(body) || self.uncertain.contains(body), || {
                format!("{body} is stored, but was never acknowledged")
            })?;
        }
        for ((room, seq), all) in &self.received {
            let is_owed = |it: &&Received| {
                stored(room, *seq) != Some(&it.entry) && !run.may_be_lost(room.0, &room.1, it.origin)
            };
            if let Some(lost) = all.iter().find(is_owed) {
                return Err(format!("{lost:?} was delivered in {}, but is not stored", room.1));
            }
        }
        self.subscriptions.iter().try_for_each(|((user, room), last)| {
            let head = end
                .rooms
                .get(&(user.tenant, room.clone()))
                .map(|entries| entries.last().map_or(0, |it| it.seq));
            require(head.is_some() && head == *last, || {
                format!("{user} follows {room} and is at {last:?}, but its head is {head:?}")
            })
        })
    }
}

impl Checker for Delivery {
    fn name(&self) -> &'static str {
        "cluster-delivery"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Client(user, event) => self.on_client(run, *user, event),
            Record::Unsettled { clients, .. } => {
                Err(format!("long after healing, {}", clients.join(", and ")))
            }
            // The login may have failed. Any other permanent error tells the client that its message is not stored.
            Record::StrayRetry(Some(
                ErrorCode::NotConnected | ErrorCode::KeyTooOld | ErrorCode::KeyFromFuture,
            )) => Ok(()),
            Record::StrayRetry(Some(error)) => require(error.entry().temporary, || {
                format!("an acknowledged publish got {error:?} when it was repeated at the wrong shard")
            }),
            Record::End(end) => self.finish(run, end),
            _ => Ok(()),
        }
    }
}
