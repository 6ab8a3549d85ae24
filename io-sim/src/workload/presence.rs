//! The list of a room's users that a subscriber maintains, as `docs/clients/retries.md` prescribes.
//!
//! After each `live` push the subscriber reads `presence`, page by page, and replaces its list. It applies
//! every presence push on arrival. A `vopr` checker rebuilds the lists from the observations and judges them.

use std::collections::BTreeSet;
use std::time::Duration;

use tigerchat_core::wire::frame::Command;

use crate::observe::history::CallId;
use crate::observe::history::clients::ClientEvent;
use crate::observe::situations::Situation;
use crate::workload::client_codec::{PresenceChange, PresenceCount, PresenceList};
use crate::workload::edge_options::EdgeOptions;
use crate::workload::users::{Kind, Mode, Request, User, Users};
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// How long the lists may take to become correct once everything else is at rest. An edge needs a few seconds
/// to leave a replica that lags.
const CONVERGENCE: Duration = Duration::from_secs(10);
/// Lists are judged at the end, and a wrong one is repaired by the next read. The last calls of a run therefore
/// mostly enter and leave rooms, so that pushes race with reads.
const LAST_CALLS: u32 = 20;
const CHURN: Ppm = 700_000;
const POLL: Duration = Duration::from_millis(50);

/// The share of runs that end with a staged race. Its read would repair what other races have left.
const STAGED_RACE: Ppm = 150_000;

/// The share of users that list presence in small pages.
const SMALL_PAGES: Ppm = 200_000;

/// How a user tracks presence.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// It asks for counts in place of changes in large rooms.
    pub(crate) counts: bool,
    /// The number of users that it requests per page, if it sets a limit.
    pub(crate) page: Option<u64>,
}

impl Style {
    pub(crate) fn sample_all(seed: u64, options: EdgeOptions, users: &mut [User]) {
        let mut random = Random::new(seed, "presence", 0);
        // Any subscriber's list repairs its edge's count, so in some runs all of them ask for counts.
        let counting: Ppm = *random.pick(&[500_000, 1_000_000]);
        for user in users.iter_mut().filter(|user| user.tracks_presence) {
            let sizes = if user.kind == Kind::Visitor { 30..=100 } else { 1..=3 };
            let page = random.chance(SMALL_PAGES).then(|| random.within(sizes));
            let counts = options.counts_above.is_some() && random.chance(counting);
            user.presence_style = Self { counts, page };
        }
    }
}

/// One subscription's list of users.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    pub(crate) names: BTreeSet<String>,
    /// The number of users, while the edge sends only that.
    count: Option<usize>,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The subscription has not been live yet.
    #[default]
    Unlisted,
    /// A read is in flight. With `again`, the listing must then start over.
    Reading {
        call: CallId,
        again: bool,
    },
    Listed,
}

impl Roster {
    fn matches(&self, present: &[String]) -> bool {
        let present: BTreeSet<&String> = present.iter().collect();
        self.state == State::Listed
            && self
                .count
                .map_or_else(|| self.names.iter().eq(present.iter().copied()), |count| count == present.len())
    }
}

impl Users {
    /// Two users without calls in flight, and a room to which both are subscribed.
    fn two_in_a_room(&self) -> Option<(usize, usize, String)> {
        self.rooms.iter().find_map(|room| {
            let fits = |user: &User| {
                user.kind == Kind::App && user.in_flight.is_empty() && user.rosters.contains_key(room)
            };
            let mut users = (0..self.users.len()).filter(|user| fits(&self.users[*user]));
            Some((users.next()?, users.next()?, room.clone()))
        })
    }

    /// Near the end of a run, mostly chooses to enter or leave a room as a user's next call.
    pub(crate) fn some_churn(&mut self, user: usize) -> Option<Request> {
        if self.left >= LAST_CALLS || !self.random.chance(CHURN) {
            return None;
        }
        let rooms = self.rooms_of(user);
        let room = self.random.pick(&self.rooms[rooms]).clone();
        if self.is_changing_subscription(user, &room) {
            None
        } else if self.users[user].subscriptions.contains_key(&room) {
            // Most subscriptions stay, with any error that they have gathered.
            self.random.chance(CHURN / 3).then_some(Request::Unsubscribe(room))
        } else {
            Some(Request::Subscribe { room, mode: Mode::Now })
        }
    }
}

impl World<'_> {
    /// Handles a `live` push. A subscriber that gets only counts keeps no list, so the edge alone must correct its
    /// count.
    pub(crate) fn on_live(&mut self, user: usize, room: String) {
        let has_no_list = |roster: &Roster| roster.count.is_some() && roster.state == State::Listed;
        if !self.users.users[user].rosters.get(&room).is_some_and(has_no_list) {
            self.list_presence(user, room);
        }
    }

    /// Lists a room's users from the start, if the user tracks them.
    pub(crate) fn list_presence(&mut self, user: usize, room: String) {
        match self.users.users[user].rosters.get_mut(&room) {
            Some(Roster { state: State::Reading { again, .. }, .. }) => *again = true,
            _ => self.request_presence(user, room, String::new()),
        }
    }

    fn request_presence(&mut self, user: usize, room: String, after: String) {
        let Some(roster) = self.users.users[user].rosters.get_mut(&room) else { return };
        let call = CallId(self.users.next_call);
        roster.state = State::Reading { call, again: false };
        let id = self.users.users[user].id;
        self.observe_client(ClientEvent::PresenceRequested { user: id, call, room: room.clone() });
        self.make_call(user, Request::Presence { room, after });
    }

    /// Handles the reply to a `presence` read, which replaces its range of the list.
    pub(crate) fn on_presence_list(
        &mut self,
        user: usize,
        call: CallId,
        (room, after): (String, String),
        list: PresenceList,
    ) {
        let PresenceList { users: names, more } = list;
        let Some(roster) = self.users.users[user].rosters.get_mut(&room) else { return };
        // The read may belong to an earlier subscription.
        let State::Reading { call: awaited, again } = roster.state else { return };
        if awaited != call {
            return;
        }
        let end = more.then(|| names.last().expect("a page that has more is not empty").clone());
        roster.names.retain(|name| *name <= after || end.as_ref().is_some_and(|end| name > end));
        roster.names.extend(names.iter().cloned());
        roster.state = State::Listed;
        let id = self.users.users[user].id;
        self.observe_client(ClientEvent::PresenceListed {
            user: id,
            call,
            room: room.clone(),
            after,
            names,
            more,
        });
        if let Some(after) = again.then(String::new).or(end) {
            self.request_presence(user, room, after);
        }
    }

    /// Handles a `presence_count` push. When single changes resume, the list is read again.
    pub(crate) fn on_presence_count(&mut self, user: usize, room: String, count: PresenceCount) {
        let PresenceCount { users, counts_only } = count;
        let one = &mut self.users.users[user];
        assert!(one.presence_style.counts, "user {} got a count that it did not ask for", one.id.0);
        if let Some(roster) = one.rosters.get_mut(&room) {
            roster.count = counts_only.then_some(users);
        }
        let id = one.id;
        self.observe_client(ClientEvent::PresenceCounted {
            user: id,
            room: room.clone(),
            users,
            counts_only,
        });
        if !counts_only {
            self.list_presence(user, room);
        }
    }

    /// Handles a presence push.
    pub(crate) fn on_presence_change(&mut self, user: usize, room: String, change: PresenceChange) {
        let PresenceChange { user: name, present } = change;
        let one = &mut self.users.users[user];
        if !one.tracks_presence {
            return;
        }
        if let Some(Roster { names, state, .. }) = one.rosters.get_mut(&room) {
            let changed = if present { names.insert(name.clone()) } else { names.remove(&name) };
            if changed && *state == State::Listed {
                self.situations.reach(Situation::PresencePushAfterRead);
            }
        }
        let user = one.id;
        self.observe_client(ClientEvent::PresencePushed { user, room, name, present });
    }

    /// At quiescence, sometimes holds back the answer to a subscriber's read while another user leaves the room.
    /// The reply is then older than a push, and no later read repairs the list.
    pub(crate) fn race_presence(&mut self) {
        let is_due = !self.stopped && self.users.random.chance(STAGED_RACE);
        let Some((reader, leaver, room)) = self.users.two_in_a_room().filter(|_| is_due) else { return };
        let attachment = self.users.users[reader].attachment.as_ref();
        let edge = attachment.and_then(|it| self.connections.edge_of(it.connection));
        self.held_frames.hold(Command::Answer, edge.into_iter().collect());
        self.list_presence(reader, room.clone());
        self.make_call(leaver, Request::Unsubscribe(room));
        self.run_until(self.now.after(POLL));
        self.release_frames();
        let deadline = self.now.after(CONVERGENCE);
        while !self.stopped && self.now < deadline && !self.users.are_done() {
            self.run_until(self.now.after(POLL));
        }
    }

    /// At the end of a run, waits until every list is correct or has had the time to become so.
    pub(crate) fn await_presence(&mut self) {
        let deadline = self.now.after(CONVERGENCE);
        let mut is_over = self.rosters_match();
        while !self.stopped && !is_over && self.now < deadline {
            self.run_until(self.now.after(POLL));
            is_over = self.rosters_match()
                && self.has_settled()
                && self.users.are_done()
                && !self.connections.has_ghosts();
        }
    }

    fn rosters_match(&self) -> bool {
        self.users.connected(&self.connections).iter().all(|(room, present)| {
            let mut rosters = self.users.users.iter().filter_map(|user| user.rosters.get(room));
            rosters.all(|roster| roster.matches(present))
        })
    }
}
