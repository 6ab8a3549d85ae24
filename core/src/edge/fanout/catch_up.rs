//! A subscription's reads from history, until it reaches the live stream.

use super::Fanout;
use super::delivery::concerns;
use crate::edge::api::{Method, Push, Refusal, Reply, ReplyTo};
use crate::edge::cursors::{CATCH_UP, Subscription, SubscriptionState};
use crate::edge::upstream::{Answer, NewRead, Purpose, Question};
use crate::errors::ErrorCode;
use crate::types::ConnectionId;
use crate::wire::attention::PageMarks;
use crate::wire::chat::{AnswerHead, Query};
use crate::wire::filter::FilterKey;

/// Maximum catch-up reads in flight per client and shard. A client that resubscribes to 200 rooms receives them a few at
/// a time, as fast as it reads.
const PAGES: usize = 4;

impl Fanout<'_> {
    /// After a feed jump, makes every live subscription catch up from history.
    pub(crate) fn catch_up_all(&mut self) {
        let is_here = |one: &Subscription| one.shard == self.upstream.id;
        for connection in self.connections.select(&|client| client.cursors.subscriptions.iter().any(is_here))
        {
            let mut client = self.connections.get_mut(&connection).expect("selected");
            let open = client.cursors.subscriptions.iter_mut().filter(|one| is_here(one) && one.is_open());
            open.for_each(|one| one.state = SubscriptionState::CatchingUp);
            client.touch();
        }
    }

    /// Requests a client's next pages, if its send queue has space. Returns false if no read could be started.
    pub(crate) fn read_pages(&mut self, connection: ConnectionId) -> bool {
        let budget = self.env.config.limits.send_queue as usize / 2;
        let Some(client) = self.connections.get(&connection).filter(|client| client.queued() < budget) else {
            return true;
        };
        let asked = client.cursors.subscriptions.iter().filter(|one| one.asked);
        let in_flight = asked.filter(|one| one.shard == self.upstream.id).count();
        // The page must include everything that the feed has already delivered. The answering replica may be
        // behind the followed one, or may have restarted.
        let floor = client.floors.of(self.upstream.id).max(self.upstream.feed.last_seen());
        let Some(user) = client.user().cloned() else { return true };
        for _ in in_flight..PAGES {
            let Some(mut client) = self.connections.get_mut(&connection) else { return true };
            let Some(index) = client.cursors.next_to_read(self.upstream.id) else { return true };
            let subscription = &client.cursors.subscriptions[index];
            let Subscription { room: at, state, .. } = *subscription;
            let from = subscription.recount().map_or(subscription.next, |recount| recount.next);
            let limit = if let SubscriptionState::Opening { limit, .. } = state { limit } else { CATCH_UP };
            let room = self.rooms.get(at).expect("it has a subscriber");
            let query = Query::History { tenant: room.tenant, room: &room.name, from, limit };
            let read =
                NewRead::new(Purpose::Subscription { room: at }, Question::Chat(query), floor).by(&user);
            let (linearizable, awaits_room) = (client.floors.is_unknown(self.upstream.id), true);
            if self
                .upstream
                .ask(self.env, NewRead { connection: Some(connection), linearizable, awaits_room, ..read })
                .is_err()
            {
                self.upstream.reads.wait(connection, self.connections);
                return false;
            }
            client.cursors.subscriptions[index].asked = true;
            client.cursors.reads_next = index + 1;
        }
        true
    }

    /// The op that an answer about a room must include for the feed and the roster to continue it, and whether the
    /// feed's filter still lacks the room.
    pub(crate) fn answer_floor(&mut self, purpose: Purpose, query: &[u8]) -> (u64, bool) {
        let listed = self.presence_room(query).and_then(|at| self.rooms.get(at));
        let room = match purpose {
            Purpose::Subscription { room } | Purpose::Roster { room } => self.rooms.get(room),
            _ => listed,
        };
        let key = room.map(|room| FilterKey::room(room.tenant, &room.name));
        self.upstream.interest.floor(listed.map_or(0, |room| room.presence.floor()), key.into_iter())
    }

    /// The epoch that a reader has named, or zero. A replica that is behind may still have an earlier room of the same
    /// name.
    pub(crate) fn expected_epoch(&mut self, connection: Option<ConnectionId>, purpose: Purpose) -> u64 {
        if let Purpose::History { epoch, .. } = purpose {
            return epoch.unwrap_or(0);
        }
        let (Some(connection), Purpose::Subscription { room }) = (connection, purpose) else { return 0 };
        match self.connections.subscription(connection, room).map(|one| one.state) {
            Some(SubscriptionState::Opening { epoch, .. }) => epoch,
            _ => 0,
        }
    }

    /// Forgets that a page was requested. The subscription resumes when its client is next attended to.
    pub(crate) fn drop_page(&mut self, connection: ConnectionId, at: usize) {
        self.connections.subscription(connection, at).into_iter().for_each(|one| one.asked = false);
    }

    fn on_page_timeout(&mut self, connection: ConnectionId, at: usize) {
        let Some(subscription) = self.connections.subscription(connection, at) else { return };
        subscription.asked = false;
        if let SubscriptionState::Opening { id, .. } = subscription.state {
            self.drop_subscription(connection, at);
            return self.connections.refuse(self.env, connection, id, ErrorCode::Behind);
        }
        self.connections.touch(connection);
    }

    /// Handles a subscription's page. The first page answers the command, each page advances the cursor, and
    /// the last one makes the subscription live.
    pub(crate) fn on_page(&mut self, connection: ConnectionId, at: usize, answer: Option<Answer<'_>>) {
        let Some(answer) = answer else { return self.on_page_timeout(connection, at) };
        let Answer { ref head, commit, .. } = answer;
        let Some(subscription) = self.connections.subscription(connection, at) else { return };
        match (
            subscription.check_position(head, || answer.entries().next().map(|it| it.message)),
            subscription.state,
        ) {
            (Err(refusal), SubscriptionState::Opening { id, .. }) => {
                self.unsubscribe(connection, at);
                return self.connections.refuse(self.env, connection, id, refusal);
            }
            (Ok(false), _) => return self.connections.touch(connection),
            _ => subscription.asked = false,
        }
        if self.on_recount_page(connection, at, &answer) {
            return;
        }

        let Some(subscription) = self.connections.subscription(connection, at) else { return };
        let Subscription { state, mut next, .. } = *subscription;
        let is_replaced = subscription.is_open() && head.epoch != subscription.epoch;
        let was_unconfirmed = subscription.confirmed < self.upstream.feed.jumped_to();
        (subscription.epoch, subscription.confirmed) = (head.epoch, commit);
        if let SubscriptionState::Opening { id, epoch, .. } = state {
            // A position in another room of the same name means nothing. A refusal of access has no epoch.
            let is_other = epoch != 0 && head.epoch != 0 && epoch != head.epoch;
            let error = is_other.then_some(ErrorCode::EpochMismatch).or(head.error);
            if let Some(error) = error {
                self.drop_subscription(connection, at);
                let named = if error == ErrorCode::PositionGone { head.first } else { head.head };
                return self.connections.refuse(self.env, connection, id, Refusal::at(error, named));
            }
            if next == 0 {
                next = answer.entries().next().map_or(head.head + 1, |first| first.seq);
            }
            subscription.state = SubscriptionState::CatchingUp;
            self.confirm_subscription(ReplyTo { connection, id, method: Method::Subscribe }, at, next, head);
        } else if head.error.is_some() || is_replaced {
            return self.resync(connection, at, loss(head, is_replaced));
        }
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        client.cursors.lags_presence |= was_unconfirmed;
        let next = self.deliver_page(connection, at, next, &answer);
        self.summarize_page(connection, at, &answer);

        let room = self.rooms.get(at).filter(|room| room.epoch == head.epoch);
        let seen = room.map_or(0, |room| room.seen).max(head.head);
        let Some(subscription) = self.connections.subscription(connection, at) else { return };
        subscription.next = next;
        // A page older than the feed's last jump does not cover the skipped ops. Example: a page is requested
        // at op 150, the feed jumps from 160 to 191, and the page arrives as of op 155 with head 84. Going live
        // now would miss messages 85 to 100, which were in the skipped ops.
        if next > seen && commit >= self.upstream.feed.jumped_to() && subscription.recount().is_none() {
            subscription.state = SubscriptionState::Live;
            subscription.live_since = self.env.now.mono;
            let live = subscription.live_push(commit);
            self.connections.push(self.env, connection, &self.rooms.name(at), live);
        } else {
            subscription.state = SubscriptionState::CatchingUp;
            self.connections.touch(connection);
        }
    }

    /// Delivers a page's entries from `next` on. Returns the sequence after them.
    fn deliver_page(&mut self, connection: ConnectionId, at: usize, mut next: u64, page: &Answer<'_>) -> u64 {
        let marks = PageMarks::find(page.items.clone(), page.head.count).unwrap_or_default();
        for entry in page.entries() {
            let Some(subscription) = self.connections.subscription(connection, at) else { break };
            if entry.seq == next && concerns(subscription.thread, &entry) && subscription.admit(&entry) {
                let is_mentioned = marks.of(entry.seq).is_mentioned;
                let push = Push::event(self.upstream.id, &entry, subscription.counted(), is_mentioned);
                self.connections.push(self.env, connection, entry.room, push);
                self.env.stats.deliveries += 1;
            }
            next += u64::from(entry.seq == next);
        }
        next
    }

    fn confirm_subscription(&mut self, to: ReplyTo, room: usize, next: u64, head: &AnswerHead) {
        let at = self.connections[&to.connection].floors.at(self.upstream.id);
        let subscription =
            self.connections.subscription(to.connection, room).filter(|it| it.summary.is_some());
        let counted = subscription.map(|it| it.counted().unwrap_or(next - 1));
        let reply = Reply::Subscribed { room: &self.rooms.name(room), head, next, counted, at };
        self.connections.reply(self.env, to, &reply);
        self.begin_presence(to.connection, room);
    }
}

/// Why an open subscription ends, and the first position that remains: retention overtook the subscriber, the
/// room is gone, or access has ended. A subscription never skips messages silently.
fn loss(head: &AnswerHead, is_replaced: bool) -> (ErrorCode, u64) {
    let is_denied = |error: &ErrorCode| matches!(error, ErrorCode::NotMember | ErrorCode::Banned);
    let error = head.error.filter(|error| !is_replaced || is_denied(error));
    error.map_or((ErrorCode::RoomDeleted, 0), |error| (error, head.first))
}
