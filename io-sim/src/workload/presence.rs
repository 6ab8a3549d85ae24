//! The list of a room's users that a subscriber maintains, as `docs/clients/retries.md` prescribes.
//!
//! After each `live` push the subscriber reads `presence` and replaces its list with the reply. It applies
//! every presence push on arrival. A `vopr` checker rebuilds the lists from the observations and judges them.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::observe::history::CallId;
use crate::observe::history::clients::ClientEvent;
use crate::workload::client_codec::{PresenceChange, PresenceList};
use crate::workload::users::{Mode, Request, Users};
use crate::world::World;
use crate::world::random::Ppm;

/// How long the lists may take to become correct once everything else is at rest. An edge needs a few seconds
/// to leave a replica that lags.
const CONVERGENCE: Duration = Duration::from_secs(10);
/// Lists are judged at the end, and a wrong one is repaired by the next read. The last calls of a run therefore
/// mostly enter and leave rooms, so that pushes race with reads.
const LAST_CALLS: u32 = 20;
const CHURN: Ppm = 700_000;
const POLL: Duration = Duration::from_millis(50);

/// One subscription's list of users.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    pub(crate) names: BTreeSet<String>,
    /// The last reply was incomplete.
    partial: bool,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The subscription has not been live yet.
    #[default]
    Unlisted,
    /// A read is in flight. With `again`, the subscription became live once more meanwhile.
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
            && self.names.iter().all(|name| present.contains(name))
            && (self.partial || self.names.len() == present.len())
    }
}

impl Users {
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
    /// Handles a `live` push.
    pub(crate) fn on_live(&mut self, user: usize, room: String) {
        let Some(roster) = self.users.users[user].rosters.get_mut(&room) else { return };
        if let State::Reading { again, .. } = &mut roster.state {
            *again = true;
            return;
        }
        let call = CallId(self.users.next_call);
        roster.state = State::Reading { call, again: false };
        let id = self.users.users[user].id;
        self.observe_client(ClientEvent::PresenceRequested { user: id, call, room: room.clone() });
        self.make_call(user, Request::Presence(room));
    }

    /// Handles the reply to a `presence` read.
    pub(crate) fn on_presence_list(&mut self, user: usize, call: CallId, room: String, list: PresenceList) {
        let PresenceList { users: names, more } = list;
        let Some(roster) = self.users.users[user].rosters.get_mut(&room) else { return };
        // The read may belong to an earlier subscription.
        let State::Reading { call: awaited, again } = roster.state else { return };
        if awaited != call {
            return;
        }
        *roster = Roster { names: names.iter().cloned().collect(), partial: more, state: State::Listed };
        let id = self.users.users[user].id;
        self.observe_client(ClientEvent::PresenceListed { user: id, call, room: room.clone(), names, more });
        if again {
            self.on_live(user, room);
        }
    }

    /// Handles a presence push.
    pub(crate) fn on_presence_change(&mut self, user: usize, room: String, change: PresenceChange) {
        let PresenceChange { user: name, present } = change;
        let one = &mut self.users.users[user];
        if !one.tracks_presence {
            return;
        }
        match one.rosters.get_mut(&room) {
            Some(roster) if present => drop(roster.names.insert(name.clone())),
            Some(roster) => drop(roster.names.remove(&name)),
            None => {}
        }
        let user = one.id;
        self.observe_client(ClientEvent::PresencePushed { user, room, name, present });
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
