//! The handling of the replies and pushes that users receive.

use tigerchat_core::errors::ErrorCode;

use super::{CONNECT_ID, Kind, REMEMBERED, Request, Subscription};
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::{CallId, Ends, What};
use crate::observe::situations::Situation;
use crate::workload::client_codec::{self, Frame};
use crate::workload::presence::Roster;
use crate::world::World;

impl World<'_> {
    /// Handles all complete frames or lines, and returns the remaining bytes.
    pub(super) fn listen(&mut self, user: usize, mut input: &[u8]) -> Vec<u8> {
        match self.users.users[user].kind {
            Kind::Model if self.is_model_terminal(user) => {
                while let Some(end) = input.iter().position(|byte| *byte == b'\n') {
                    self.on_model_frame(user, &input[..end]);
                    input = &input[end + 1..];
                }
            }
            Kind::App | Kind::Visitor | Kind::Resident | Kind::Model | Kind::Greedy => {
                while let Some((text, end)) = client_codec::first_frame(input) {
                    // `io-real` consumes the pong that answers a WebSocket ping, so none is sent.
                    if let Some(payload) = text {
                        self.on_frame(user, payload);
                    }
                    input = &input[end..];
                }
                std::mem::take(&mut self.users.turn).into_iter().for_each(|call| self.ask(call));
            }
            Kind::Line => {
                while let Some(end) = input.iter().position(|byte| *byte == b'\n') {
                    if client_codec::is_error(input, ErrorCode::ClockUncertain) {
                        // Its login has failed, and it would go on as a guest.
                        self.disconnect(user);
                    }
                    if let Some(attachment) = &mut self.users.users[user].attachment {
                        attachment.joined |= input.starts_with(b"* joined ");
                        attachment.joined &= !client_codec::is_error(input, ErrorCode::PositionGone);
                    }
                    input = &input[end + 1..];
                }
            }
            Kind::Hostile | Kind::Prober | Kind::Sockets => input = &[],
        }
        input.to_vec()
    }

    fn on_frame(&mut self, user: usize, payload: &[u8]) {
        if self.users.users[user].kind == Kind::Resident {
            return self.on_session_frame(user, payload);
        }
        // The user may have closed the connection because of an earlier frame of the same read.
        if self.users.users[user].attachment.is_none() {
            return;
        }
        if payload == b"{}" || payload.is_empty() {
            // A ping.
            if let Some(attachment) = &self.users.users[user].attachment {
                self.send_input(attachment.connection, payload.to_vec());
            }
            return;
        }
        match self.users.users[user].kind {
            Kind::Model => self.on_model_frame(user, payload),
            Kind::Greedy => self.on_greedy_frame(user, payload),
            _ => self.on_app_frame(user, payload),
        }
    }

    fn on_app_frame(&mut self, user: usize, payload: &[u8]) {
        if !self.users.users[user].tracks_presence && client_codec::is_lobby_presence(payload) {
            return;
        }
        if let Some((op, message)) = self.users.interner.lookup(payload) {
            return self.on_message(user, op, message);
        }
        let Frame {
            id,
            error,
            push,
            publish,
            erase,
            subscribe,
            history,
            room_open,
            unsubscribe,
            connect,
            presence,
        } = client_codec::read(payload);
        let call = CallId(id.into());
        if push.is_none() {
            let rate_limited = error.as_ref().is_some_and(|error| error.error() == ErrorCode::RateLimited);
            self.observe_answer(user, call, rate_limited);
        }
        if let Some(push) = push {
            self.on_push(user, *push, payload);
        } else if let Some(error) = error {
            self.on_error(user, call, error.error(), error.seq);
        } else if let Some(published) = publish.or(erase) {
            self.on_published(user, call, &published);
        } else if let Some(subscribed) = subscribe {
            self.on_subscribed(user, call, &subscribed);
        } else if let Some(page) = history {
            self.on_page(user, call, *page);
        } else if let Some(client_codec::Opened { op }) = room_open {
            self.note_op(user, op);
            if self.users.finish(user, call).is_some() && self.users.users[user].in_flight.is_empty() {
                self.users.users[user].opened = true;
            }
        } else if let Some(list) = presence {
            if let Some(Request::Presence { room, after }) = self.users.finish(user, call) {
                self.on_presence_list(user, call, (room, after), list);
            }
        } else if unsubscribe.is_some() {
            if let Some(Request::Unsubscribe(room)) = self.users.finish(user, call) {
                self.end_subscription(user, room);
            }
        } else {
            assert!(connect.is_some(), "an edge sent an empty frame");
        }
    }

    pub(crate) fn end_subscription(&mut self, user: usize, room: String) {
        self.users.users[user].subscriptions.remove(&room);
        self.users.users[user].rosters.remove(&room);
        let user = self.users.users[user].id;
        self.observe(What::Unsubscribed { user, room: room.clone() });
        self.observe(What::Left { user, room });
    }

    pub(crate) fn note_op(&mut self, user: usize, op: u64) {
        let one = &mut self.users.users[user];
        if op > one.floor {
            one.floor = op;
            if self.users.erasers.enabled {
                let user = one.id;
                self.observe_client(ClientEvent::FloorRaised { user, op });
            }
        }
    }

    fn on_error(&mut self, user: usize, call: CallId, error: ErrorCode, seq: u64) {
        let id = self.users.users[user].id;
        if error.entry().temporary && call.0 == u64::from(CONNECT_ID) {
            return self.disconnect(user);
        }
        if error.entry().temporary {
            self.observe_client(ClientEvent::Deferred { user: id, call, error });
            let asked = self.postpone_call(user, call, error);
            if let Some(call) = self.users.calls.get_mut(&call) {
                (call.owed, call.asked, call.waits) = (false, asked, error == ErrorCode::TooManyInFlight);
            }
            return;
        }
        let again = self.users.calls.get(&call).is_some_and(|call| call.attempts > 1);
        let refused = What::Refused { user: id, call, error, again };
        match self.users.finish(user, call) {
            Some(
                Request::Publish(_) | Request::Erase(_) | Request::History { .. } | Request::Subscribe { .. },
            ) => {
                self.observe(refused);
                if error == ErrorCode::KeyConflict {
                    self.situations.reach(Situation::KeyConflict);
                    self.observe_client(ClientEvent::Conflict { user: id, call, seq });
                }
            }
            // A scenario may make calls that random users never do, such as with an invalid room name.
            Some(_) if self.users.are_scripted() => self.observe(refused),
            // The subscription had already ended, and the user was notified.
            Some(Request::Unsubscribe(_)) if error == ErrorCode::NotSubscribed => {}
            // The shard no longer keeps what the user missed.
            Some(Request::Resume(room)) if error == ErrorCode::PositionGone => {
                self.end_subscription(user, room);
            }
            Some(Request::Resume(room)) => panic!("user {} cannot resume {room}: {error:?}", id.0),
            Some(other) => panic!("{other:?} was rejected: {error:?}"),
            None => assert!(call.0 > 0, "user {} received {error:?} without a call", id.0),
        }
    }

    fn on_published(&mut self, user: usize, call: CallId, published: &client_codec::Published) {
        let client_codec::Published { seq, op, index, time, epoch, chain, duplicate } = *published;
        let Some(wanted) = self.users.finish(user, call) else { return };
        self.note_op(user, op);
        match wanted {
            Request::Publish(message) => {
                self.users.note_head(&message.room, seq);
                self.users.readers.note_time(&message.room, time);
                self.users.erasers.on_acknowledged(user, &message, (epoch, seq));
                let remembered = &mut self.users.users[user].remembered;
                if remembered.len() < REMEMBERED && !remembered.iter().any(|other| other.call == call) {
                    remembered.push(message);
                }
            }
            Request::Erase(erasure) => {
                self.users.note_head(&erasure.room, seq);
                self.users.erasers.ops.insert(op);
                self.users.erasers.erased(user, erasure);
            }
            other => panic!("{other:?} received a publish reply"),
        }
        let user = self.users.users[user].id;
        self.observe(What::Acknowledged { user, call, seq, op, index, time, chain, epoch, duplicate });
    }

    fn on_subscribed(&mut self, user: usize, call: CallId, subscribed: &client_codec::Subscribed) {
        let client_codec::Subscribed { op, epoch, head, next } = *subscribed;
        self.note_op(user, op);
        let Some(Request::Subscribe { room, .. } | Request::Resume(room)) = self.users.finish(user, call)
        else {
            return;
        };
        let one = &mut self.users.users[user];
        let id = one.id;
        // A resumed subscription must continue at the user's position, whatever the edge replies.
        let next = one.subscriptions.get(&room).map_or(next, |before| before.next);
        one.subscriptions.insert(room.clone(), Subscription { epoch, next, live: true });
        let tracks_presence = one.tracks_presence;
        if tracks_presence {
            one.rosters.insert(room.clone(), Roster::default());
        }
        self.observe(What::Entered { user: id, room: room.clone() });
        self.observe(What::Subscribed { user: id, room: room.clone(), epoch, next });
        self.observe_client(ClientEvent::SubscriptionOpened { user: id, room, head, tracks_presence });
    }

    fn on_page(&mut self, user: usize, call: CallId, page: client_codec::Page<'_>) {
        let Some(Request::History { room, asked, .. }) = self.users.finish(user, call) else { return };
        let parent = page.thread.as_ref().map_or(0, |thread| thread.parent);
        assert_eq!(parent, asked.thread, "a page must belong to the requested thread");
        let (first, head) = (page.first, page.head);
        let thread = page.thread.map(|thread| (thread.first, thread.head));
        let ends = Ends { older: page.older, newer: page.newer, thread };
        self.note_op(user, page.op);
        let interner = &mut self.users.interner;
        let messages = page.messages.into_iter().map(|message| interner.share(message.seen(&room))).collect();
        let user = self.users.users[user].id;
        self.observe(What::HistoryRead { user, call, room, first, head, ends, messages });
    }
}
