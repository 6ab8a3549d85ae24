//! What one connection is pushed: its subscriptions, signals, markers, and changes of its inbox and its blocks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::call::{Call, Login, When};
use crate::json::{self, Members as _};
use crate::reads::{check_entry, check_extent, check_own_state};
use crate::refusals::Refusals;
use crate::shards::Versions;
use crate::state::{ERASURE, Entry, MESSAGE, Room, State};
use crate::summaries::Counts;
use crate::{Verdict, Violation, attention, require, terminal};

#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub(crate) login: Login,
    /// The login of an unanswered `refresh`, whose effects are pushed before its reply.
    pub(crate) offered: Option<Login>,
    pub(crate) subscriptions: BTreeMap<String, Subscription>,
    /// The subscription to the room of the last command, when that was sent.
    pub(crate) subscription_at_call: Option<Subscription>,
    /// The last `room_changed` of each room that the user is in.
    inbox: BTreeMap<String, Value>,
    /// Not all rooms are pushed: the token has changed, or this is the line protocol.
    pub(crate) lacks_inbox: bool,
    pub(crate) signals: BTreeSet<String>,
    /// The highest marker that the client knows of each member, for the subscriptions that ask for them.
    markers: BTreeMap<String, BTreeMap<String, u64>>,
    /// For the subscriptions that get summaries.
    counts: BTreeMap<String, Counts>,
    pub(crate) is_owed_blocks: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Subscription {
    pub(crate) epoch: u64,
    pub(crate) next: u64,
    thread: Option<u64>,
    wants_presence: bool,
    /// The client's floor when it subscribed.
    pub(crate) since: u64,
}

impl Subscription {
    /// The entry that must be delivered next. `arrived` is the sequence of the event that is being judged, or zero.
    fn due<'a>(&self, room: &'a Room, counts: Option<&Counts>, arrived: u64) -> Option<&'a Entry> {
        let concerns = |entry: &&Entry| match (self.thread, entry.kind) {
            _ if counts.is_some_and(|counts| counts.leaves_out(room, entry, arrived)) => false,
            (None, _) => true,
            (Some(thread), MESSAGE) => entry.parent == thread,
            (Some(thread), ERASURE) => entry.body.number("erased") >= thread,
            (Some(thread), _) => entry.parent >= thread,
        };
        room.entries.iter().map(|entry| &**entry).filter(concerns).find(|entry| entry.seq >= self.next)
    }
}

/// Judges the answer to `subscribe` against one state.
pub(crate) fn judge_subscription(state: &State, call: &Call, outcome: &Result<Value, Value>) -> Verdict {
    let (since, mut refusals) = (&call.members["since"], Refusals::default());
    let room = match state.enter_for(call) {
        Ok(room) if json::number(&since["epoch"]).is_some_and(|epoch| epoch != room.epoch) => {
            return Refusals::only("epoch_mismatch").judge(outcome).map(drop);
        }
        Ok(room) => room,
        Err(refusals) => return refusals.judge(outcome).map(drop),
    };
    let after = json::number(&since["seq"]);
    if let Some(seq) = after {
        refusals.when(seq > room.head(), "position_ahead");
        room.check_retained(seq + 1, "position_gone", &mut refusals);

        let chain = room.entry(seq).and_then(|entry| entry.chain.as_deref());
        refusals.when(since["chain"].as_str().is_some_and(|given| chain != Some(given)), "position_diverged");
    }
    let Some(result) = refusals.judge(outcome)? else { return Ok(()) };
    let first = check_extent(room, result)?;
    let newest = (room.head() + 1).saturating_sub(call.members.number("last")).max(first);
    let position = after.unwrap_or(newest - 1);
    let counted = call.number("counted").map_or(position, |counted| counted.min(position));
    result.has("next", position + 1)?;
    result.has("counted", (call.text("reactions") == "counts").then_some(counted))
}

impl Stream {
    pub(crate) fn new(login: Login) -> Self {
        Self { login, ..Self::default() }
    }

    /// The subscription by which the edge has answered a call. It checks that of a signal on arrival, and may end it while it
    /// asks the shard for the user's rights.
    pub(crate) fn subscription_for(
        &self,
        call: &Call,
        outcome: &Result<Value, Value>,
    ) -> Option<Subscription> {
        let has_passed_check = !outcome.as_ref().is_err_and(|error| error["name"] == "not_subscribed");
        let earlier = self.subscription_at_call.filter(|_| call.method == "signal" && has_passed_check);
        self.subscriptions.get(call.room()).copied().or(earlier)
    }

    pub(crate) fn subscribed(&mut self, call: &Call, since: u64, result: &Value) {
        let (epoch, next, thread) = (result.number("epoch"), result.number("next"), call.number("thread"));
        let wants_presence = call.text("presence") != "none";
        self.subscriptions
            .insert(call.room().into(), Subscription { epoch, next, thread, wants_presence, since });

        self.counts.remove(call.room());
        if let Some(counted) = json::number(&result["counted"]) {
            self.counts
                .insert(call.room().into(), Counts::new(self.login.user(), thread.unwrap_or(0), counted));
        }

        self.markers.remove(call.room());
        self.markers.extend(call.is_set("markers").then(|| (call.room().into(), BTreeMap::new())));
    }

    /// `signals` has the room and the sender of each signal that may have been accepted, by its body.
    pub(crate) fn judge_push(
        &mut self,
        versions: &Versions,
        signals: &BTreeMap<String, (String, String)>,
        push: &Value,
    ) -> Verdict {
        let name = push.text("room");
        if push.get("blocks_changed").is_some() {
            self.is_owed_blocks = false;
            return Ok(());
        }
        if let Some(change) = push.get("room_changed") {
            return self.judge_change(versions, name, change);
        }
        let Some(mut subscription) = self.subscriptions.get(name).copied() else {
            return Err(Violation("there is no subscription".into()));
        };
        let room = versions.last_of(name, subscription.epoch).expect("its subscription was judged");
        if let Some(event) = push.get("event").or(push.get("line")) {
            subscription.next = self.judge_event(versions, (name, room), subscription, event)? + 1;
        } else if let Some(summary) = push.get("summary") {
            subscription.next = self.judge_position(name, room, subscription, summary)? + 1;
            self.check_access(versions, name, subscription, subscription.next - 1)?;
            let counts = self.counts.get_mut(name).ok_or(Violation("it has not asked for counts".into()))?;
            counts.judge(versions, name, room, summary)?;
        } else if push.get("presence").or(push.get("presence_count")).is_some() {
            require!(subscription.wants_presence, "it has asked for no presence");
        } else if let Some(live) = push.get("live") {
            subscription.next = self.judge_position(name, room, subscription, live)? + 1;
            // A client now reads `members`.
            if let Some(known) = self.markers.get_mut(name) {
                known.extend(room.members().map(|(user, it)| (user.clone(), it.marker)));
            }
        } else if let Some(marker) = push.get("marker") {
            self.judge_marker(versions, (name, room.epoch), marker)?;
        } else if let Some(signal) = push.get("signal") {
            let (body, sent) = (signal["body"].to_string(), (name.into(), signal.text("user").into()));
            require!(signals.get(&body) == Some(&sent), "no such signal was accepted");
            require!(self.signals.insert(body), "the signal has arrived before");
        } else if let Some(resync) = push.get("resync") {
            self.subscriptions.remove(name);
            return self.judge_end(versions, name, subscription, resync.text("name"));
        }
        attention::check_push(versions, subscription.epoch, self.login.user(), push)?;
        self.subscriptions.insert(name.into(), subscription);
        Ok(())
    }

    /// Returns the position of `live` or of a summary.
    fn judge_position(
        &self,
        name: &str,
        room: &Room,
        subscription: Subscription,
        push: &Value,
    ) -> Verdict<u64> {
        let seq = push.has_between("seq", subscription.next - 1, room.head())?;
        let counts = self.counts.get(name);
        require!(
            subscription.due(room, counts, 0).is_none_or(|entry| entry.seq > seq),
            "an entry was skipped"
        );

        if counts.is_some() {
            push.has_between("op", room.entry(seq).map_or(0, |entry| entry.op), u64::MAX)?;
        }
        Ok(seq)
    }

    fn judge_marker(&mut self, versions: &Versions, (name, epoch): (&str, u64), marker: &Value) -> Verdict {
        let (user, seq, login) = (marker.text("user"), marker.number("seq"), &self.login);
        let known = self.markers.get_mut(name).ok_or(Violation("it has not asked for markers".into()))?;
        let fits = |state: &State| {
            let standing = state.rooms.get(name).filter(|it| it.epoch == epoch).map(|it| it.standing(user));
            standing.is_some_and(|it| it.role.is_member() && it.marker == seq)
        };
        let mut later = versions.since(0).skip_while(|state| !fits(state));
        require!(
            user != login.user() && later.any(|it| it.enter(name, login.user(), login.is_admin()).is_ok()),
            "no other member has had this marker before the user's access ended"
        );
        let highest = known.entry(user.into()).or_default();
        *highest = seq.max(*highest);
        Ok(())
    }

    /// Returns the sequence of the entry.
    fn judge_event(
        &self,
        versions: &Versions,
        (name, room): (&str, &Room),
        subscription: Subscription,
        event: &Value,
    ) -> Verdict<u64> {
        let entry = subscription.due(room, self.counts.get(name), event.number("seq"));
        let entry = entry.ok_or(Violation("no entry is due".into()))?;
        let same_room = |state: &State| state.rooms.get(name).filter(|it| it.epoch == room.epoch).cloned();
        let at_start = versions.between(subscription.since, subscription.since).last().and_then(same_room);
        let was_erased = at_start.is_some_and(|room| room.erased.contains(&entry.seq));
        let seems_erased =
            event["erased"] == true || event.as_str().is_some_and(|it| it.ends_with(terminal::ERASED));
        let is_erased = was_erased || (seems_erased && room.erased.contains(&entry.seq));
        match event.as_str() {
            Some(line) => terminal::check_line(name, entry, is_erased, line)?,
            None => check_entry(room, entry, event, is_erased)?,
        }
        self.check_access(versions, name, subscription, entry.seq)?;
        Ok(entry.seq)
    }

    /// The entry that ends a user's access is the last that they get.
    fn check_access(&self, versions: &Versions, name: &str, subscription: Subscription, seq: u64) -> Verdict {
        let allows = |state: &State| {
            state
                .rooms
                .get(name)
                .is_some_and(|room| room.epoch == subscription.epoch && room.head() + 1 >= seq)
                && state.enter(name, self.login.user(), self.login.is_admin()).is_ok()
        };
        require!(
            versions.since(subscription.since).any(allows),
            "the user has had no access since before it"
        );
        require!(self.login.may("read", name), "the token lacks the right");
        Ok(())
    }

    fn judge_end(&self, versions: &Versions, name: &str, subscription: Subscription, cause: &str) -> Verdict {
        let explains = |state: &State| {
            let entered = state.enter(name, self.login.user(), self.login.is_admin());
            match cause {
                "forbidden" => self.offered.iter().chain([&self.login]).any(|it| !it.may("read", name)),
                "room_deleted" => state.deleted.contains(&(name.into(), subscription.epoch)),
                "position_gone" => entered.is_ok_and(|room| room.removed.1 >= subscription.next),
                _ => entered.err() == Some(cause),
            }
        };
        require!(versions.since(subscription.since).any(explains), "nothing has ended the subscription");
        Ok(())
    }

    /// A push may join the user's state of one op with the head of another. The last one is checked exactly.
    fn judge_change(&mut self, versions: &Versions, name: &str, change: &Value) -> Verdict {
        let may_read = self.offered.iter().chain([&self.login]).any(|it| it.may("read", name));
        require!(may_read, "the token lacks the right");
        if change["removed"] == true && change["hidden"] != true {
            self.inbox.remove(name);
            return Ok(());
        }
        let fits = |state: &State| {
            let standing = state.rooms.get(name).map(|room| room.standing(self.login.user()));
            standing.is_some_and(|it| {
                if change["removed"] == true {
                    it.hidden.is_some()
                } else {
                    change["role"] == it.role.name() && change.number("read") == it.marker
                }
            })
        };
        require!(versions.since(0).any(fits), "the user has never had this state");
        self.inbox.insert(name.into(), change.clone());
        Ok(())
    }

    /// Checks that nothing more is to be pushed.
    pub(crate) fn check_settled(&self, state: &State) -> Verdict {
        let (Login { token, .. }, user) = (&self.login, self.login.user());
        require!(!state.is_revoked(&token.subject, token.issued), "its token is revoked");
        for (name, subscription) in &self.subscriptions {
            let room = state.enter(name, user, self.login.is_admin()).ok();
            let room = room.filter(|room| room.epoch == subscription.epoch && self.login.may("read", name));
            require!(room.is_some(), "its subscription to {name} has not ended");
            require!(
                room.and_then(|room| subscription.due(room, self.counts.get(name), 0)).is_none(),
                "an entry of {name} has not come"
            );
            if let Some((room, counts)) = room.zip(self.counts.get(name)) {
                counts.check_covered(room, room.head())?;
            }
            if let Some((room, known)) = room.zip(self.markers.get(name)) {
                let stale = room.members().find(|(of, it)| *of != user && known.get(*of) != Some(&it.marker));
                require!(stale.is_none(), "a marker in {name} has not come: {stale:?}");
            }
        }
        if self.lacks_inbox || self.login.is_admin() {
            return Ok(());
        }
        require!(!self.is_owed_blocks, "`blocks_changed` has not come");
        let is_member =
            |name: &str| state.rooms.get(name).is_some_and(|it| it.standing(user).role.is_member());
        require!(self.inbox.keys().all(|name| is_member(name)), "a room has not left its inbox");
        for (name, room) in state.rooms.iter().filter(|(it, _)| is_member(it) && self.login.may("read", it)) {
            // Retention causes no push.
            let room = Room { removed: (0, room.removed.1), ..Room::clone(room) };
            match self.inbox.get(name) {
                last if room.standing(user).hidden.is_some() => {
                    require!(
                        last.is_none_or(|it| it["removed"] == true),
                        "the hidden {name} has not left its inbox"
                    );
                }
                Some(change) => {
                    check_own_state(&room, user, change, When::ANY).map_err(|it| it.within(name))?;
                }
                None => require!(room.unread(user).0 == 0, "the unread messages of {name} were not pushed"),
            }
        }
        Ok(())
    }
}
