//! Reporting of this edge's users to the shard.
//!
//! Invariant: the shard eventually learns each user's current state. Reports use only part of the session's
//! queue, so that a burst of them does not cause publishes to be refused.

use alloc::sync::Arc;

use crate::edge::Edge;
use crate::edge::session::{NOBODY, Waiter, Waiting};
use crate::types::{ConnectionId, TenantId};
use crate::wire::chat::Command as ChatCommand;
use crate::wire::rooms::{Action, RoomCommand};

impl Edge {
    fn report<'a>(
        &self,
        (tenant, room, user): (TenantId, &'a str, &'a str),
        enters: bool,
    ) -> RoomCommand<'a> {
        if enters {
            RoomCommand {
                context: self.context(tenant, false),
                action: Action::Plain(ChatCommand::Enter { tenant, room, user }),
            }
        } else {
            ChatCommand::Leave { tenant, room, user }.into()
        }
    }

    /// Counts a user's connection into or out of a room. Only the first and the last are reported to the shard.
    pub(in crate::edge) fn count_user(
        &mut self,
        connection: ConnectionId,
        at: usize,
        name: &Arc<str>,
        enters: bool,
    ) {
        let Some(room) = self.rooms.get_mut(at) else { return };
        let users = &mut room.presence.local;
        let before = users.get(name).copied().unwrap_or(0);
        let after = if enters { before + 1 } else { before.saturating_sub(1) };
        if after == 0 {
            users.remove(name);
        } else {
            users.insert(name.clone(), after);
        }
        if (before == 0) == (after == 0) {
            return;
        }
        let room = self.rooms.get(at).expect("found");
        let command = self.report((room.tenant, &room.name, name), enters);
        let client = self.connections.get_mut(&connection).filter(|client| enters && client.line.is_some());
        let waiter =
            if client.is_some() { Waiter { connection, id: 0, what: Waiting::Enter } } else { NOBODY };
        if self.shard.session.is_backlogged()
            || !self.shard.session.push(&command, waiter, self.now.mono, &self.shard.pool)
        {
            self.shard.presence.unreported.insert((room.tenant, room.name.clone(), name.clone()));
        } else if let Some(client) = client {
            client.in_flight += 1;
            self.busy.note(connection, client, self.now.mono);
        }
    }

    /// Reports all present users, for example to a new session.
    pub(in crate::edge) fn report_presence(&mut self) {
        for (_, room) in self.rooms.iter_mut().filter(|(_, room)| room.shard == self.shard.id) {
            let names = room.presence.local.keys();
            self.shard
                .presence
                .unreported
                .extend(names.map(|name| (room.tenant, room.name.clone(), name.clone())));
        }
        self.report_rest();
    }

    /// Retries deferred reports using the current state, so that a user who has left does not stay present.
    pub(in crate::edge) fn report_rest(&mut self) {
        while let Some((tenant, name, user)) = self.shard.presence.unreported.first() {
            let room = self.room_here(*tenant, name).and_then(|at| self.rooms.get(at));
            let is_here = room.is_some_and(|room| room.presence.local.contains_key(user));
            let command = self.report((*tenant, name, user), is_here);
            if self.shard.session.is_backlogged()
                || !self.shard.session.push(&command, NOBODY, self.now.mono, &self.shard.pool)
            {
                return;
            }
            self.shard.presence.unreported.pop_first();
        }
    }
}
