//! Users that act only on a scenario's commands.

use tigerchat_core::wire::chat::{Key, Query};
use tigerchat_core::wire::frame::{Command, FrameHeader};
use tigerchat_core::wire::rooms::Asker;
use zerocopy::FromBytes;

use crate::observe::history::{Asked, CallId};
use crate::workload::client_codec::json_body;
use crate::workload::users::{Kind, Message, Mode, Request, User};
use crate::world::World;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::process::Inbound;

impl World<'_> {
    /// Whether this input is a presence query in a scenario, or the answer to one. An edge sends such queries
    /// unprompted. They take no random delay, because that would shift all later ones and with them the
    /// transcripts of scripts that never use presence.
    pub(crate) fn is_scripted_presence_read(&mut self, inbound: &Inbound) -> bool {
        let (0, Inbound::Frame { bytes, .. }) = (self.drawn.work.users, inbound) else { return false };
        let Ok((header, body)) = FrameHeader::ref_from_prefix(bytes) else { return false };
        match Command::from_code(header.command) {
            Some(Command::Query)
                if matches!(Query::decode(Asker::split(body).1), Ok(Query::Presence { .. })) =>
            {
                self.presence_queries.insert(header.question_id());
                true
            }
            Some(Command::Answer) => self.presence_queries.remove(&header.question_id()),
            _ => false,
        }
    }

    pub(crate) fn add_user(&mut self, name: &str, home: Place) {
        let user = self.users.users.len();
        let id = u32::try_from(user).expect("few users");
        self.users.users.push(User::new(id, name.to_owned(), Kind::App));
        self.identify(user);
        self.settle(user, home);
    }

    /// Adds a user that subscribes to a room and does nothing else.
    pub(crate) fn add_visitor(&mut self, name: &str, home: Place, room: &str) {
        let user = self.users.users.len();
        self.add_user(name, home);
        self.user_subscribes(user, room, None, None);
    }

    /// The users in a subscriber's list for a room, if it has one.
    pub(crate) fn roster(&self, user: usize, room: &str) -> Option<Vec<&str>> {
        Some(self.users.users[user].rosters.get(room)?.names.iter().map(String::as_str).collect())
    }

    pub(crate) fn user_opens(&mut self, user: usize, room: &str) {
        self.make_call(user, Request::Open(room.to_owned()));
    }

    pub(crate) fn user_publishes(&mut self, user: usize, room: &str, parent: u64, text: &str) {
        let key = Key::new(wall(self.now).0 / 1_000_000, self.users.random.bytes());
        let call = CallId(self.users.next_call);
        let body = json_body(text).into_bytes();
        self.make_call(user, Request::Publish(Message { call, room: room.to_owned(), key, parent, body }));
    }

    pub(crate) fn user_reads(&mut self, user: usize, room: &str, asked: Asked) {
        self.make_call(user, Request::History { room: room.to_owned(), asked, linearizable: false });
    }

    pub(crate) fn user_subscribes(&mut self, user: usize, room: &str, since: Option<u64>, last: Option<u64>) {
        let mode = match (since, last) {
            (Some(seq), _) => Mode::Since(seq),
            (None, Some(count)) => Mode::Last(count),
            (None, None) => Mode::Now,
        };
        self.make_call(user, Request::Subscribe { room: room.to_owned(), mode });
    }

    pub(crate) fn user_unsubscribes(&mut self, user: usize, room: &str) {
        self.make_call(user, Request::Unsubscribe(room.to_owned()));
    }

    /// Resends all unanswered calls.
    pub(crate) fn user_retries(&mut self, user: usize) {
        self.users.users[user].in_flight.clone().into_iter().for_each(|call| self.ask(call));
    }

    /// Resends the last acknowledged message.
    pub(crate) fn user_sends_again(&mut self, user: usize) {
        if let Some(last) = self.users.users[user].remembered.pop() {
            self.users.users[user].remembered = vec![last];
            self.send_again(user);
        }
    }

    /// Connects to another edge, resumes subscriptions and resends unanswered calls.
    pub(crate) fn user_moves(&mut self, user: usize, home: Place) {
        self.disconnect(user);
        self.settle(user, home);
    }
}
