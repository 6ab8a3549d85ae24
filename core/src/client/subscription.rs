//! Subscriptions: keeping those of the edge in step with those of the application.
//!
//! Invariant: a room has at most one command in flight, so a retried `unsubscribe` never overtakes a later
//! `subscribe`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::conditions::Target;
use super::context::{Context, Purpose};
use super::cursor::{Cursor, SubscribeOptions};
use super::failure::{Failure, ServerError};
use super::frames::{self, Garbled, Push, Reply};
use super::json::quoted;
use super::output::{Output, Ticket, Update};
use super::roster::Roster;
use crate::errors::ErrorCode;
use crate::types::Instant;

/// The most unanswered commands for subscriptions. The edge serves a few at a time, and the rest would time out.
const IN_FLIGHT_MAX: usize = 8;

/// What the edge has for a room on the current connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Remote {
    #[default]
    Absent,
    Open,
    /// A subscription whose pushes are ignored, and which must be ended.
    Stale,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    /// For the subscription with this ticket.
    Subscribe(Ticket),
    Unsubscribe,
    /// For the list that the room had begun this many times.
    Presence(u64),
}

#[derive(Debug, Default)]
struct Room {
    /// `None` once the application has unsubscribed, or the subscription has failed.
    cursor: Option<Cursor>,
    remote: Remote,
    in_flight: Option<Command>,
    send_at: Instant,
    /// Consecutive attempts that did not deliver anything.
    failures: u32,
    /// How often the list of present users was begun.
    listings: u64,
}

impl Room {
    fn advance(&mut self, cx: &mut Context, name: &str) {
        let cursor = self.cursor.as_ref().filter(|cursor| !cursor.is_paused);
        let (command, method, params) = match (self.remote, cursor) {
            (Remote::Absent, None) => return,
            (Remote::Absent, Some(cursor)) => {
                (Command::Subscribe(cursor.ticket), "subscribe", cursor.params(cx, name))
            }
            (Remote::Open, Some(cursor)) => {
                let Some(roster) = &cursor.roster else { return };
                (Command::Presence(self.listings), "presence", roster.params(name))
            }
            _ => (Command::Unsubscribe, "unsubscribe", format!(r#"{{"room":{}}}"#, quoted(name))),
        };
        if !cx.fits(method, &params) {
            return self.fail(cx, ErrorCode::RoomNameInvalid.into());
        }
        self.in_flight = Some(command);
        cx.send(Purpose::Room(name.into()), method, params);
    }

    /// Ignores the rest of the edge's subscription.
    fn detach(&mut self) {
        if self.remote == Remote::Open {
            self.remote = Remote::Stale;
        }
    }

    fn fail(&mut self, cx: &mut Context, failure: Failure) {
        self.detach();
        if let Some(cursor) = self.cursor.take() {
            cx.emit(Output::Room(cursor.ticket, Err(failure)));
        }
    }

    fn postpone(&mut self, cx: &mut Context, error: &ServerError) {
        self.send_at = cx.retry_at(error, self.failures);
        self.failures = self.failures.saturating_add(1);
    }

    fn on_error(&mut self, cx: &mut Context, error: ServerError) {
        self.postpone(cx, &error);
        if let Some(Err(failure)) = self.cursor.as_mut().map(|cursor| cursor.on_error(cx, error)) {
            self.fail(cx, failure);
        }
    }

    fn on_reply(&mut self, cx: &mut Context, reply: Reply<'_>) -> Result<(), Garbled> {
        let Some(command) = self.in_flight.take() else { return Ok(()) };
        let is_wanted =
            |cursor: &&mut Cursor| command == Command::Subscribe(cursor.ticket) && !cursor.is_paused;
        match (command, reply) {
            (_, Err(error)) if error.temporary => self.postpone(cx, &error),
            (Command::Unsubscribe, _) => self.remote = Remote::Absent,
            (Command::Subscribe(_), Ok(result)) => {
                let (reply, cursor) = (frames::parse(result)?, self.cursor.as_mut().filter(is_wanted));
                self.remote = if cursor.is_some() { Remote::Open } else { Remote::Stale };
                if let Some(Err(failure)) = cursor.map(|cursor| cursor.on_subscribed(cx, &reply)) {
                    self.fail(cx, failure);
                }
            }
            (Command::Subscribe(_), Err(error)) => {
                if self.cursor.as_mut().filter(is_wanted).is_some() {
                    self.on_error(cx, error);
                }
            }
            (Command::Presence(listing), reply) => {
                let Some(cursor) = self.cursor.as_mut().filter(|_| listing == self.listings) else {
                    return Ok(());
                };
                // A permanent refusal means that access has ended, which a `resync` reports.
                let (Some(mut roster), Ok(page)) = (cursor.roster.take(), reply) else { return Ok(()) };
                match roster.on_page(frames::parse(page)?) {
                    Some(users) => cursor.report(cx, Update::Present(users)),
                    None => cursor.roster = Some(roster),
                }
            }
        }
        Ok(())
    }

    fn on_push(&mut self, cx: &mut Context, name: &str, push: Push<'_>) {
        let Some(cursor) = self.cursor.as_mut().filter(|_| self.remote == Remote::Open) else { return };
        let (mut is_continuous, mut should_list) = (true, false);
        if let Some(entry) = push.event {
            match cursor.on_entry(cx, name, entry) {
                Ok(is_next) => is_continuous = is_next,
                Err(failure) => return self.fail(cx, failure),
            }
        } else if let Some(live) = push.live {
            is_continuous = cursor.on_live(cx, live.seq);
            should_list = is_continuous;
        } else if let Some(error) = push.resync {
            self.remote = Remote::Absent;
            let error = error.into();
            cx.epochs.on_error(name, &Target::default(), &error);
            return self.on_error(cx, error);
        } else if let Some(frames::PresenceChange { user, present }) = push.presence {
            cursor.roster.iter_mut().for_each(|roster| roster.on_change(&user, present));
            cursor.report(cx, Update::Presence { user, present });
        } else if let Some(frames::PresenceCount { users, counts_only }) = push.presence_count {
            (cursor.counts_only, should_list) = (counts_only, true);
            cursor.report(cx, Update::PresenceCount { users, counts_only });
        } else if let Some(frames::Signal { user, body }) = push.signal {
            cursor.report(cx, Update::Signal { user, body });
        }
        if should_list {
            cursor.roster = (cursor.options.list_presence && !cursor.counts_only).then(Roster::default);
            self.listings += 1;
        }
        if is_continuous {
            self.failures = 0;
        } else {
            self.detach();
            self.postpone(cx, &ServerError::default());
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Subscriptions(BTreeMap<String, Room>);

impl Subscriptions {
    pub(super) fn add(
        &mut self,
        ticket: Ticket,
        room: &str,
        options: SubscribeOptions,
    ) -> Result<(), Failure> {
        let room = self.0.entry(room.into()).or_default();
        if room.cursor.is_some() {
            return Err(ErrorCode::AlreadySubscribed.into());
        }
        room.cursor = Some(Cursor::new(ticket, options));
        Ok(())
    }

    fn find(&mut self, ticket: Ticket) -> Option<&mut Room> {
        self.0.values_mut().find(|room| room.cursor.as_ref().is_some_and(|cursor| cursor.ticket == ticket))
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        if let Some(room) = self.find(ticket) {
            room.cursor = None;
            room.detach();
        }
    }

    pub(super) fn set_paused(&mut self, ticket: Ticket, is_paused: bool) {
        if let Some(room) = self.find(ticket) {
            room.cursor.iter_mut().for_each(|cursor| cursor.is_paused = is_paused);
            if is_paused {
                room.detach();
            }
        }
    }

    pub(super) fn advance(&mut self, cx: &mut Context, is_connected: bool) {
        let mut in_flight = self.0.values().filter(|room| room.in_flight.is_some()).count();
        self.0.retain(|name, room| {
            if is_connected && in_flight < IN_FLIGHT_MAX && room.in_flight.is_none() && room.send_at <= cx.now
            {
                room.advance(cx, name);
                in_flight += usize::from(room.in_flight.is_some());
            }
            room.cursor.is_some() || room.remote != Remote::Absent || room.in_flight.is_some()
        });
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.0.values().filter_map(|room| cx.future(room.send_at)).min()
    }

    pub(super) fn on_reply(&mut self, cx: &mut Context, room: &str, reply: Reply<'_>) -> Result<(), Garbled> {
        reply.as_ref().err().inspect(|error| cx.epochs.on_error(room, &Target::default(), error));
        self.0.get_mut(room).map_or(Ok(()), |room| room.on_reply(cx, reply))
    }

    pub(super) fn on_push(&mut self, cx: &mut Context, name: &str, push: Push<'_>) {
        if let Some(room) = self.0.get_mut(name) {
            room.on_push(cx, name, push);
        }
    }

    pub(super) fn on_disconnect(&mut self) {
        for room in self.0.values_mut() {
            *room = Room { cursor: room.cursor.take(), ..Room::default() };
            room.cursor.iter_mut().for_each(|cursor| cursor.roster = None);
        }
    }

    pub(super) fn on_restored(&mut self) {
        self.0.values_mut().filter_map(|room| room.cursor.as_mut()).for_each(Cursor::on_restored);
    }

    pub(super) fn fail_all(&mut self, cx: &mut Context, failure: &Failure) {
        core::mem::take(&mut self.0).into_values().for_each(|mut room| room.fail(cx, failure.clone()));
    }
}
