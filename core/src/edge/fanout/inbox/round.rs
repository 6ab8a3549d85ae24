//! A round of `room_changed` pushes, in slices. It first marks the members of the changed rooms, and then visits each
//! connection that is owed a push once.
//!
//! Invariant: a change during a round marks its room or connection again, so the next round has what this one misses.

use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use super::{Inboxes, Name};
use crate::edge::connections::Connections;
use crate::edge::env::Env;
use crate::edge::fanout::Rooms;
use crate::types::{ConnectionId, TenantId};

/// The least time between two rounds of pushes, and the pause that each push adds.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_PUSH: Duration = Duration::from_micros(50);
/// Marking this many members costs less than one write to a socket.
const MARKS_PER_WRITE: usize = 4;

#[derive(Debug)]
pub(super) struct Round {
    rooms: Vec<ChangedRoom>,
    /// The lowest id that has not been visited.
    next_connection: ConnectionId,
    pushes: u32,
}

#[derive(Debug)]
struct ChangedRoom {
    tenant: TenantId,
    name: Name,
    /// The last user who has been marked.
    marked: Option<Name>,
}

impl Inboxes {
    /// Sends a slice of a round of pushes, if one is due. A client that is behind stays owed.
    pub(crate) fn push(&mut self, env: &mut Env, connections: &mut Connections, subscribed: &Rooms) {
        let now = env.now.mono;
        if self.deadline().is_none_or(|at| at > now) {
            return;
        }

        let mut round = self.round.take().unwrap_or_else(|| self.begin_round());
        self.mark_members(&mut round, MARKS_PER_WRITE * env.slicing.size);

        if round.rooms.is_empty() && self.push_slice(env, connections, subscribed, &mut round) {
            self.paused_until = now.after(PAUSE.max(PAUSE_PER_PUSH * round.pushes));
        } else {
            self.paused_until = env.next_slice();
            self.round = Some(round);
        }
    }

    fn begin_round(&mut self) -> Round {
        self.has_changed_rooms = false;

        let mut rooms = Vec::new();
        for (id, tenant) in &mut self.tenants {
            for name in core::mem::take(&mut tenant.changed) {
                rooms.push(ChangedRoom { tenant: *id, name, marked: None });
            }
        }
        Round { rooms, next_connection: ConnectionId(0), pushes: 0 }
    }

    /// Owes a push to at most `left` further members of the changed rooms.
    fn mark_members(&mut self, round: &mut Round, mut left: usize) {
        while let Some(room) = round.rooms.pop() {
            let Some(tenant) = self.tenants.get(&room.tenant) else { continue };
            let Some(watched) = tenant.rooms.get(&room.name) else { continue };

            let start = room.marked.as_deref().map_or(Unbounded, Excluded);
            for user in watched.users.range::<str, _>((start, Unbounded)) {
                if tenant.listed_unread(user, &room.name).is_some() {
                    tenant.owe(user, &room.name, &mut self.owed);
                }

                left -= 1;
                if left == 0 {
                    return round.rooms.push(ChangedRoom { marked: Some(user.clone()), ..room });
                }
            }
        }
    }

    /// Returns whether the round has visited all connections.
    fn push_slice(
        &mut self,
        env: &mut Env,
        connections: &mut Connections,
        subscribed: &Rooms,
        round: &mut Round,
    ) -> bool {
        for _ in 0..env.slicing.size {
            let Some((&connection, _)) = self.owed.range(round.next_connection..).next() else { return true };
            let mut rooms = self.owed.remove(&connection).expect("found");
            round.pushes += self.push_to(env, connections, subscribed, connection, &mut rooms);
            if !rooms.is_empty() {
                self.owed.insert(connection, rooms);
            }

            let Some(next) = connection.0.checked_add(1) else { return true };
            round.next_connection = ConnectionId(next);
        }
        false
    }
}
