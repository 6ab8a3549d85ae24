//! Subscriptions: keeping those of the edge in step with those of the application.
//!
//! Invariant: a room has at most one command in flight, so a retried `unsubscribe` never overtakes a later
//! `subscribe`. Its stream is never ahead of a cursor that reads it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::conditions::Target;
use super::context::{Context, Purpose};
use super::cursor::{Cursor, Stream, SubscribeOptions};
use super::failure::{Failure, ServerError};
use super::frames::{self, Garbled, Push, Reply};
use super::json::quoted;
use super::output::{Output, Ticket, Update};
use super::roster::Roster;
use crate::errors::ErrorCode;
use crate::types::Instant;

/// The most unanswered commands for subscriptions. The edge serves a few at a time, and the rest would time out.
const IN_FLIGHT_MAX: usize = 8;

type Step<'a> = dyn FnMut(&mut Context, &mut Stream, &mut Cursor) -> Result<(), Failure> + 'a;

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
    /// At the position of the cursor with this ticket.
    Subscribe(Ticket),
    Unsubscribe,
    Attention {
        is_background: bool,
    },
    /// For the list that the room had begun this many times.
    Presence(u64),
}

#[derive(Debug, Default)]
struct Room {
    cursors: Vec<Cursor>,
    stream: Stream,
    roster: Option<Roster>,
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
        let (command, method, params) = match (self.remote, &self.roster) {
            (Remote::Absent, _) => {
                let Some((ticket, params)) = self.plan_stream(cx, name) else { return };
                (Command::Subscribe(ticket), "subscribe", params)
            }
            (Remote::Open, _) if self.is_background(cx) != self.stream.is_background => {
                let is_background = !self.stream.is_background;
                let params = format!(r#"{{"room":{},"background":{is_background}}}"#, quoted(name));
                (Command::Attention { is_background }, "attention", params)
            }
            (Remote::Open, None) => return,
            (Remote::Open, Some(roster)) => {
                (Command::Presence(self.listings), "presence", roster.params(name))
            }
            (Remote::Stale, _) => {
                (Command::Unsubscribe, "unsubscribe", format!(r#"{{"room":{}}}"#, quoted(name)))
            }
        };
        if !cx.fits(method, &params) {
            return self.visit(cx, &mut |_, _, _| Err(ErrorCode::RoomNameInvalid.into()));
        }
        self.in_flight = Some(command);
        cx.send(Purpose::Room(name.into()), method, params);
    }

    fn is_background(&self, cx: &Context) -> bool {
        cx.has_attention && self.cursors.iter().all(|cursor| cursor.is_paused() || cursor.options.background)
    }

    /// Chooses the next `subscribe`: at a position that the edge has yet to check, or else at the lowest.
    fn plan_stream(&mut self, cx: &Context, name: &str) -> Option<(Ticket, String)> {
        let active = || self.cursors.iter().filter(|cursor| !cursor.is_paused());
        let lead = active().min_by_key(|cursor| (cursor.is_checked, cursor.seq()))?;
        let thread = lead.options.thread;
        self.stream = Stream {
            thread: thread.filter(|_| lead.seq().is_none() || active().all(|it| it.options.thread == thread)),
            counts: active().all(|cursor| cursor.options.presence_counts),
            markers: active().any(|cursor| cursor.options.markers),
            omits_presence: !cx.needs_presence && active().all(|cursor| cursor.options.presence_none),
            has_summaries: active().all(|cursor| cursor.takes_summaries(cx)),
            is_background: self.is_background(cx),
            ..Stream::default()
        };
        Some((lead.ticket, lead.params(cx, name, &self.stream)))
    }

    /// Adds the waiting cursors to the stream, and abandons it if one of them cannot join.
    fn admit(&mut self, cx: &mut Context) {
        let (is_open, mut serves_all, mut should_list) = (self.remote == Remote::Open, true, false);
        self.visit(cx, &mut |cx, stream, cursor| {
            if cursor.options.markers && !cx.has_people {
                return Err(ErrorCode::Unsupported.into());
            }
            if is_open && !cursor.is_reading && !cursor.is_paused() {
                serves_all &= cursor.join(cx, stream);
                should_list |= cursor.options.list_presence && stream.is_live;
            }
            Ok(())
        });
        if !serves_all {
            self.detach();
        } else if should_list {
            self.list_presence();
        }
    }

    fn list_presence(&mut self) {
        let is_wanted = self.cursors.iter().any(|cursor| cursor.is_reading && cursor.options.list_presence);
        self.roster = (is_wanted && self.stream.crowd.is_none()).then(Roster::default);
        self.listings += 1;
    }

    /// Ignores the rest of the edge's subscription.
    fn detach(&mut self) {
        if self.remote == Remote::Open {
            self.remote = Remote::Stale;
        }
        self.roster = None;
        self.cursors.iter_mut().for_each(|cursor| cursor.is_reading = false);
    }

    /// Abandons a stream that has no reader left, or that replays what none of them needs.
    fn on_left(&mut self) {
        if self.cursors.iter().all(|cursor| !cursor.is_reading || cursor.seq() > Some(self.stream.seq)) {
            self.detach();
        }
    }

    /// Takes a step for each cursor, and ends those for which it fails.
    fn visit(&mut self, cx: &mut Context, step: &mut Step<'_>) {
        let before = self.cursors.len();
        self.cursors.retain_mut(|cursor| {
            let Err(failure) = step(cx, &mut self.stream, cursor) else { return true };
            cx.emit(Output::Room(cursor.ticket, Err(failure)));
            false
        });
        if self.cursors.len() < before {
            // The others do not wait for the backoff of a cursor that has ended.
            (self.send_at, self.failures) = (cx.now, 0);
            self.on_left();
        }
    }

    fn report(&self, cx: &mut Context, update: &Update) {
        for cursor in self.cursors.iter().filter(|cursor| cursor.is_reading) {
            match update {
                Update::Present(_) if !cursor.options.list_presence => {}
                Update::Presence { .. } | Update::PresenceCount { .. } if cursor.options.presence_none => {}
                Update::Marker { .. } if !cursor.options.markers => {}
                Update::ThreadRead { thread, .. }
                    if cursor.options.thread.is_some_and(|own| own != *thread) => {}
                _ => cursor.report(cx, update.clone()),
            }
        }
    }

    fn postpone(&mut self, cx: &mut Context, error: &ServerError) {
        self.send_at = cx.retry_at(error, self.failures);
        self.failures = self.failures.saturating_add(1);
    }

    /// Handles the end of the stream, or the refusal of the cursor that was to lead it.
    fn on_error(&mut self, cx: &mut Context, error: &ServerError, lead: Option<Ticket>) {
        self.remote = Remote::Absent;
        self.postpone(cx, error);
        self.visit(cx, &mut |cx, _, cursor| {
            let is_affected = cursor.is_reading || Some(cursor.ticket) == lead;
            if is_affected { cursor.on_error(cx, error.clone()) } else { Ok(()) }
        });
        self.detach();
    }

    fn on_reply(&mut self, cx: &mut Context, name: &str, reply: Reply<'_>) -> Result<(), Garbled> {
        let Some(command) = self.in_flight.take() else { return Ok(()) };
        let leads = |cursor: &Cursor| command == Command::Subscribe(cursor.ticket) && !cursor.is_paused();
        match (command, reply) {
            (_, Err(error)) if error.temporary => self.postpone(cx, &error),
            (Command::Unsubscribe, _) => self.remote = Remote::Absent,
            // A permanent refusal means that the stream has ended.
            (Command::Attention { is_background }, _) => self.stream.is_background = is_background,
            (Command::Subscribe(_), Ok(result)) => {
                let reply = frames::parse(result)?;
                let lead = self.cursors.iter_mut().find(|it| leads(it));
                if lead.is_none_or(|it| it.cancel_wrong_skip(&reply)) {
                    self.remote = Remote::Stale;
                    return Ok(());
                }

                self.remote = Remote::Open;
                cx.cluster.note_followed(name);
                self.visit(cx, &mut |cx, stream, it| {
                    if leads(it) { it.lead(cx, stream, &reply) } else { Ok(()) }
                });
                self.admit(cx);
            }
            (Command::Subscribe(_), Err(error)) if self.stream.omits_presence && refuses_presence(&error) => {
                cx.needs_presence = true;
            }
            (Command::Subscribe(ticket), Err(error)) => {
                if self.cursors.iter().any(leads) {
                    self.on_error(cx, &error, Some(ticket));
                }
            }
            (Command::Presence(listing), reply) => {
                let roster = self.roster.take_if(|_| listing == self.listings);
                // A permanent refusal means that access has ended, which a `resync` reports.
                let (Some(mut roster), Ok(page)) = (roster, reply) else { return Ok(()) };
                match roster.on_page(frames::parse(page)?) {
                    Some(users) => self.report(cx, &Update::Present(users)),
                    None => self.roster = Some(roster),
                }
            }
        }
        Ok(())
    }

    fn on_push(&mut self, cx: &mut Context, name: &str, push: Push<'_>) {
        if self.remote != Remote::Open {
            return;
        }
        let mut is_continuous = true;
        if let Some(entry) = push.event {
            self.stream.seq = self.stream.seq.max(entry.seq);
            let mut copies = core::iter::repeat_n(entry, self.cursors.len());
            self.visit(cx, &mut |cx, stream, cursor| {
                if let Some(entry) = copies.next().filter(|_| cursor.is_reading) {
                    is_continuous &= cursor.on_entry(cx, name, stream, entry)?;
                }
                Ok(())
            });
        } else if let Some(live) = push.live {
            (self.stream.seq, self.stream.is_live) = (self.stream.seq.max(live.seq), true);
            for cursor in self.cursors.iter_mut().filter(|cursor| cursor.is_reading) {
                is_continuous &= cursor.on_live(cx, &self.stream, live.seq);
            }
            self.list_presence();
        } else if let Some(summary) = push.summary {
            self.stream.seq = self.stream.seq.max(summary.seq);
            self.stream.summarized = self.stream.seq;
            for cursor in self.cursors.iter_mut().filter(|cursor| cursor.is_reading) {
                cursor.on_summary(cx, summary.clone());
            }
        } else if let Some(error) = push.resync {
            let error = error.into();
            cx.epochs.on_error(name, &Target::default(), &error);
            return self.on_error(cx, &error, None);
        } else if let Some(frames::PresenceChange { user, present }) = push.presence {
            self.roster.iter_mut().for_each(|roster| roster.on_change(&user, present));
            self.report(cx, &Update::Presence { user, present });
        } else if let Some(frames::PresenceCount { users, counts_only }) = push.presence_count {
            self.stream.crowd = counts_only.then_some(users);
            self.report(cx, &Update::PresenceCount { users, counts_only });
            self.list_presence();
        } else if let Some(frames::Signal { user, body }) = push.signal {
            self.report(cx, &Update::Signal { user, body });
        } else if let Some(frames::Marker { user, seq }) = push.marker {
            self.report(cx, &Update::Marker { user, seq });
        } else if let Some(frames::ThreadRead { thread, seq, unread }) = push.thread_read {
            self.report(cx, &Update::ThreadRead { thread, seq, unread });
        }
        if is_continuous {
            self.failures = 0;
        } else {
            self.detach();
            self.postpone(cx, &ServerError::default());
        }
    }
}

fn refuses_presence(error: &ServerError) -> bool {
    error.kind() == Some(ErrorCode::Malformed)
        && error.member.as_deref().is_none_or(|name| name == "presence")
}

#[derive(Debug, Default)]
pub(super) struct Subscriptions(BTreeMap<String, Room>);

impl Subscriptions {
    pub(super) fn add(&mut self, ticket: Ticket, room: &str, options: SubscribeOptions) {
        self.0.entry(room.into()).or_default().cursors.push(Cursor::new(ticket, options));
    }

    fn find(&mut self, ticket: Ticket) -> Option<(usize, &mut Room)> {
        self.0
            .values_mut()
            .find_map(|room| Some((room.cursors.iter().position(|it| it.ticket == ticket)?, room)))
    }

    pub(super) fn cursor(&mut self, ticket: Ticket) -> Option<&mut Cursor> {
        self.find(ticket).map(|(at, room)| &mut room.cursors[at])
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        if let Some((at, room)) = self.find(ticket) {
            room.cursors.remove(at);
            room.on_left();
        }
    }

    pub(super) fn set_paused(&mut self, ticket: Ticket, is_paused: bool) {
        if let Some((at, room)) = self.find(ticket) {
            room.cursors[at].is_behind = is_paused;
            room.cursors[at].is_reading &= !is_paused;
            room.on_left();
        }
    }

    pub(super) fn advance(&mut self, cx: &mut Context, is_connected: bool) {
        let mut in_flight = self.0.values().filter(|room| room.in_flight.is_some()).count();
        self.0.retain(|name, room| {
            if is_connected {
                room.admit(cx);
            }
            if is_connected && in_flight < IN_FLIGHT_MAX && room.in_flight.is_none() && room.send_at <= cx.now
            {
                room.advance(cx, name);
                in_flight += usize::from(room.in_flight.is_some());
            }
            !room.cursors.is_empty() || room.remote != Remote::Absent || room.in_flight.is_some()
        });
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.0.values().filter_map(|room| cx.future(room.send_at)).min()
    }

    pub(super) fn on_reply(&mut self, cx: &mut Context, room: &str, reply: Reply<'_>) -> Result<(), Garbled> {
        reply.as_ref().err().inspect(|error| cx.epochs.on_error(room, &Target::default(), error));
        self.0.get_mut(room).map_or(Ok(()), |it| it.on_reply(cx, room, reply))
    }

    pub(super) fn on_push(&mut self, cx: &mut Context, name: &str, push: Push<'_>) {
        if let Some(room) = self.0.get_mut(name) {
            room.on_push(cx, name, push);
        }
    }

    pub(super) fn on_disconnect(&mut self) {
        for room in self.0.values_mut() {
            *room = Room { cursors: core::mem::take(&mut room.cursors), ..Room::default() };
            room.cursors.iter_mut().for_each(Cursor::on_disconnect);
        }
    }

    pub(super) fn on_restored(&mut self) {
        self.0.values_mut().flat_map(|room| &mut room.cursors).for_each(Cursor::on_restored);
    }

    pub(super) fn fail_all(&mut self, cx: &mut Context, failure: &Failure) {
        for mut room in core::mem::take(&mut self.0).into_values() {
            room.visit(cx, &mut |_, _, _| Err(failure.clone()));
        }
    }
}
