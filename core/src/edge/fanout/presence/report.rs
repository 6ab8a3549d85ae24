//! Reporting of this edge's users to the shard.
//!
//! Invariant: the shard eventually learns each user's current state. Reports use only part of the session's
//! queue, so that a burst of them does not cause publishes to be refused.

use alloc::sync::Arc;

use super::ShardPresence;
use crate::edge::fanout::Fanout;
use crate::edge::upstream::{NOBODY, Waiter, Waiting};
use crate::types::{ConnectionId, Instant, TenantId};
use crate::wire::chat::Command as ChatCommand;
use crate::wire::rooms::{Action, Guard, Guarded, RoomCommand, Subject};

/// A user's open subscriptions to one room.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attendance {
    foreground: u32,
    background: u32,
}

/// What the shard is told of an [`Attendance`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Report {
    Absent,
    Background,
    Foreground,
}

impl Attendance {
    fn add(&mut self, is_background: bool, change: i32) {
        let count = if is_background { &mut self.background } else { &mut self.foreground };
        *count = count.saturating_add_signed(change);
    }

    fn report(self) -> Report {
        match self {
            Self { foreground: 1.., .. } => Report::Foreground,
            Self { background: 1.., .. } => Report::Background,
            _ => Report::Absent,
        }
    }
}

impl ShardPresence {
    pub(crate) fn has_reports(&self) -> bool {
        !self.unreported.is_empty()
    }

    pub(crate) fn forget_reports(&mut self) {
        self.unreported.clear();
    }

    /// Notes that the shard has rejected a report because its table or a share is full.
    pub(crate) fn note_refusal(&mut self, now: Instant, Subject { tenant, room, user }: Subject<'_>) {
        self.refused.insert((tenant, room.into(), user.into()));
        self.refused_at.get_or_insert(now);
    }
}

impl Fanout<'_> {
    /// Repeats the refused reports after some time.
    pub(crate) fn retry_refused_reports(&mut self) {
        let (now, retry) = (self.env.now.mono, self.env.timeouts.presence_retry);
        if self.presence.refused_at.take_if(|since| now.since(*since) >= retry).is_some() {
            self.presence.unreported.extend(core::mem::take(&mut self.presence.refused));
            self.report_rest();
        }
    }

    fn report<'a>(&self, tenant: TenantId, room: &'a str, user: &'a str, report: Report) -> Guarded<'a> {
        if report != Report::Absent {
            let is_background = report == Report::Background && self.upstream.support.rules().attention;
            let guard = is_background.then(|| Guard { is_background, ..Guard::default() });
            let context = self.upstream.context(self.env, tenant, false);
            let command =
                RoomCommand { context, action: Action::Plain(ChatCommand::Enter { tenant, room, user }) };
            Guarded { terms: self.upstream.terms(self.env, tenant), guard, command }
        } else {
            ChatCommand::Leave { tenant, room, user }.into()
        }
    }

    /// Counts a user's connection into or out of a room.
    pub(crate) fn count_user(&mut self, connection: ConnectionId, at: usize, name: &Arc<str>, enters: bool) {
        let subscription = self.connections.get(&connection).and_then(|client| client.cursors.of(at));
        let is_background = subscription.is_some_and(|it| it.presence.is_background);
        self.change_attendance(connection, at, name, &|it| {
            it.add(is_background, if enters { 1 } else { -1 });
        });
    }

    /// Counts a subscription that has moved to the background or the foreground.
    pub(crate) fn count_attention(
        &mut self,
        connection: ConnectionId,
        at: usize,
        name: &Arc<str>,
        is_background: bool,
    ) {
        self.change_attendance(connection, at, name, &|it| {
            it.add(!is_background, -1);
            it.add(is_background, 1);
        });
    }

    /// The shard is told only if the [`Report`] changes.
    fn change_attendance(
        &mut self,
        connection: ConnectionId,
        at: usize,
        name: &Arc<str>,
        change: &dyn Fn(&mut Attendance),
    ) {
        let Some(room) = self.rooms.get_mut(at) else { return };
        let users = &mut room.presence.local;
        let before = users.get(name).copied().unwrap_or_default();
        let mut after = before;
        change(&mut after);

        let enters = after.report() != Report::Absent;
        if !enters {
            users.remove(name);
        } else {
            users.insert(name.clone(), after);
        }
        if before.report() == after.report() {
            return;
        }
        let room = self.rooms.get(at).expect("found");
        let command = self.report(room.tenant, &room.name, name, after.report());
        let client = self.connections.get_mut(&connection).filter(|client| enters && client.line().is_some());
        let waiter =
            if client.is_some() { Waiter { connection, id: 0, what: Waiting::Enter } } else { NOBODY };
        if self.upstream.session.is_backlogged() || !self.upstream.submit(self.env, &command, waiter) {
            self.presence.unreported.insert((room.tenant, room.name.clone(), name.clone()));
        } else if let Some(mut client) = client {
            client.begin_write(false, self.env.now.mono);
        }
    }

    /// Reports all present users, for example to a new session.
    pub(crate) fn report_presence(&mut self) {
        for (_, room) in self.rooms.iter_mut().filter(|(_, room)| room.shard == self.upstream.id) {
            let names = room.presence.local.keys();
            self.presence.unreported.extend(names.map(|name| (room.tenant, room.name.clone(), name.clone())));
        }
        self.report_rest();
    }

    /// Reports the users in the background again, if the shard has turned out to tell them from the others.
    pub(crate) fn report_background(&mut self) {
        if !self.upstream.support.rules().attention {
            return;
        }

        for (_, room) in self.rooms.iter_mut().filter(|(_, room)| room.shard == self.upstream.id) {
            for (name, _) in room.presence.local.iter().filter(|(_, it)| it.report() == Report::Background) {
                self.presence.unreported.insert((room.tenant, room.name.clone(), name.clone()));
            }
        }
    }

    /// Retries deferred reports using the current state, so that a user who has left does not stay present.
    pub(crate) fn report_rest(&mut self) {
        while let Some((tenant, name, user)) = self.presence.unreported.first() {
            let room = self.rooms.find_on(self.upstream.id, *tenant, name).and_then(|at| self.rooms.get(at));
            let attendance = room.and_then(|room| room.presence.local.get(user)).copied().unwrap_or_default();
            let command = self.report(*tenant, name, user, attendance.report());
            if self.upstream.session.is_backlogged() || !self.upstream.submit(self.env, &command, NOBODY) {
                return;
            }
            self.presence.unreported.pop_first();
        }
    }
}
