//! A timeline on an application's screen: the rules for each of its values, and its comparison with the room.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_client_sim::views::{
    Action, Anchor, Delivery, Message, MessageId, Timeline, TimelineOptions, TimelineValue, ViewStatus,
};
use tigerchat_client_sim::{Client, Failure, Pending, PublishOptions, Ticket};

use super::device::Device;
use super::inbox::same;
use super::proxy::ALTERED;
use super::steps::{is_message, recent};
use super::store::{Item, Store};
use super::truth::{Room, Truth};
use super::turn::{Turn, VIEWS, items, number, ready, text};
use super::{HALL, USERS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Older,
    Newer,
}

/// The pages that an audit loads, the last first. It compares the timeline after each.
const TOUR: [Side; 6] = [Side::Newer, Side::Newer, Side::Newer, Side::Older, Side::Older, Side::Older];

/// The user whose timelines open at the first unread message. With an earlier server the SDK then calls `room_info`, so
/// the application makes no such call of its own.
pub(super) const UNREAD_READER: &str = USERS[0];

pub(super) struct TimelineScreen {
    pub(super) room: &'static str,
    pub(super) view: Timeline,
    /// The last value of which the application was notified.
    pub(super) shown: TimelineValue,
    pub(super) has_ended: bool,
    thread: Option<u64>,
    limit: usize,
    omits_replies: bool,
    /// The connection has the feature `attention`.
    has_attention: bool,
    loads: Vec<Load>,
    has_scrolled: bool,
    /// The highest position that was listed at any `mark_read`.
    marked: Option<u64>,
    tour: Vec<Side>,
    /// The messages whose key the application has chosen. The timeline recognizes them only by their receipts.
    own_keys: BTreeSet<String>,
    /// The timeline has had to learn that the messages before this one have expired.
    expired_below: u64,
}

struct Load {
    outcome: Pending<()>,
    /// In an audit, the value that the page must change.
    before: Option<TimelineValue>,
}

impl TimelineScreen {
    pub(super) fn open(
        turn: &mut Turn<'_, '_>,
        client: &Client,
        room: &'static str,
        thread: Option<u64>,
    ) -> Self {
        let limit = turn.pick(&[2, 5, 12, 1000]);
        let anchor = if turn.percent(25) { some_anchor(turn, room) } else { Anchor::End };
        let omits_replies = turn.percent(20);
        let options = TimelineOptions::default()
            .at(anchor)
            .thread(thread.unwrap_or(0))
            .limit(limit)
            .page_size(turn.pick(&[1, 3, 10]));
        let options = if omits_replies { options.without_replies() } else { options };
        turn.note(format_args!("opens a timeline of {room} with {options:?}"));
        Self {
            room,
            view: client.timeline(room, options),
            shown: TimelineValue::default(),
            has_ended: false,
            thread,
            limit: limit as usize,
            loads: Vec::new(),
            has_scrolled: anchor != Anchor::End,
            omits_replies,
            has_attention: false,
            marked: None,
            tour: Vec::new(),
            own_keys: BTreeSet::new(),
            expired_below: 0,
        }
    }

    pub(super) fn load(&mut self, turn: &mut Turn<'_, '_>, side: Side) {
        turn.note(format_args!("loads {side:?} messages into {}", self.describe()));
        let outcome = if side == Side::Older { self.view.load_older() } else { self.view.load_newer() };
        self.loads.push(Load { outcome, before: None });
        self.has_scrolled = true;
    }

    pub(super) fn jump(&mut self, turn: &mut Turn<'_, '_>) {
        let anchor = some_anchor(turn, self.room);
        turn.note(format_args!("jumps to {anchor:?} in {}", self.describe()));
        self.loads.push(Load { outcome: self.view.jump_to(anchor), before: None });
        self.has_scrolled = true;
    }

    pub(super) fn send(&self, turn: &mut Turn<'_, '_>, device: &mut Device) {
        let body = turn.unique_text();
        let mentions = turn.percent(25).then(|| [turn.pick(&USERS)]);

        // Failed messages count towards the limit of a timeline's outbox.
        let client = device.process.client();
        if client.failed().len() + client.pending_writes() < device.config.outbox_max {
            device.expect_write(
                json!({"room": self.room, "body": body, "parent": self.thread, "mentions": mentions}),
            );
        }
        drop(match mentions {
            Some(users) => self.view.send_with(&body, PublishOptions::default().mentions(&users)),
            None => self.view.send(&body),
        });
    }

    pub(super) fn retry(&self, turn: &mut Turn<'_, '_>, device: &mut Device, failed: &Message) {
        let mentions = device.store.mentions.get(&body_of(failed).unwrap_or_default());
        let fields =
            json!({"room": self.room, "body": failed.text(), "parent": failed.parent, "mentions": mentions});
        device.expect_write(fields);

        let is_refused = matches!(ready(self.view.retry(failed.id)), Some(Err(_)));
        if self.view.current().messages.iter().any(|it| it.id == failed.id) != is_refused {
            turn.violate(VIEWS, format_args!("a retry loses or doubles the failed message {}", failed.id));
        }
        if !is_refused {
            device.store.refusals.dismiss(ticket_of(failed.id).expect("it has failed"));
        }
    }

    pub(super) fn cancel(&self, turn: &mut Turn<'_, '_>, store: &mut Store, failed: &Message) {
        if !self.view.cancel(failed.id) || self.view.current().messages.iter().any(|it| it.id == failed.id) {
            turn.violate(VIEWS, format_args!("cannot cancel the failed message {}", failed.id));
        }
        store.refusals.dismiss(ticket_of(failed.id).expect("it has failed"));
    }

    /// The id of the pending message that has this ticket.
    pub(super) fn pending_id(&self, ticket: Ticket) -> Option<MessageId> {
        pending_in(&self.shown).map(|it| it.id).find(|id| ticket_of(*id) == Some(ticket))
    }

    pub(super) fn mark_read(&mut self, user: &str, store: &mut Store) {
        if self.thread.is_some() && !self.has_attention {
            return;
        }

        let newest = self.shown.messages.iter().max_by_key(|it| it.seq).filter(|it| it.seq > self.marked);
        if let Some(newest) = newest {
            self.marked = newest.seq;
            // An own message counts only once its entry has arrived. Without replies, the marker may be beyond the list.
            if newest.author != user && !self.omits_replies {
                let epoch = epoch_of(newest.id);
                store.expected.push(json!({"room": self.room, "seq": newest.seq, "known_epoch": epoch, "thread": self.thread}));
            }
        }

        // A new view has its kept copy before the first render, and does not repeat a marker.
        let current = self.view.current().messages.iter().filter_map(|it| it.seq).max();
        self.marked = self.marked.max(current);
        drop(self.view.mark_read());
    }

    pub(super) fn is_loading(&self) -> bool {
        !self.loads.is_empty()
    }

    fn describe(&self) -> String {
        let TimelineValue { status, messages, has_older, has_newer, .. } = &self.shown;
        let Self { room, thread, limit, .. } = self;
        let list =
            Vec::from_iter(messages.iter().map(|it| format!("{}@{}", it.id, it.seq.unwrap_or(0)))).join(" ");
        format!(
            "the timeline of {room} (thread {thread:?}, limit {limit}, {status:?}, older {has_older}, newer {has_newer}: {list})"
        )
    }

    /// Takes the latest value and checks it, once the client has done all that is due.
    pub(super) fn render(&mut self, turn: &mut Turn<'_, '_>, device: &Device) {
        let mut before = None;
        while let Some(value) = ready(self.view.next()).filter(|_| !self.has_ended) {
            match value {
                Some(value) => _ = before.get_or_insert(std::mem::replace(&mut self.shown, value)),
                None => self.has_ended = true,
            }
        }

        let store = &device.store;
        self.has_attention = device.conduct.has_feature("attention");
        self.own_keys.extend(store.writes().filter(|it| it.params["key"].is_string()).filter_map(Item::body));
        let verdict = match &self.shown.status {
            _ if device.is_closed => Ok(()),
            ViewStatus::Failed(Failure::ChainBroken { seq }) if turn.scene.altered.contains(seq) => Ok(()),
            _ if self.has_ended => Err("has ended".into()),
            _ if self.view.current() != self.shown => Err("has changed without notice".into()),
            _ if device.has_connected && pending_in(&self.shown).any(|it| it.author != turn.name) => {
                Err("has a pending message without its author".into())
            }
            _ => self
                .check_outbox(store)
                .and(self.check_refused(store))
                .and(self.check_changes(store))
                .and(self.check_loads())
                .and_then(|()| {
                    let Some(before) = before else { return Ok(()) };
                    let is_forked = turn.scene.is_forked || device.proxy.has_forked();
                    if self.room == HALL && !is_forked && !turn.scene.rooms.firsts().contains_key(HALL) {
                        self.check_continuity(&before, store)?;
                    }
                    self.check_change(&before, store, is_forked)
                }),
        };
        if let Err(what) = verdict {
            turn.violate(VIEWS, format_args!("{} {what}", self.describe()));
        }
    }

    fn check_loads(&mut self) -> Result<(), String> {
        let mut verdict = Ok(());
        self.loads.retain_mut(|load| {
            let outcome = ready(&mut load.outcome);
            if matches!(outcome, Some(Ok(()))) && load.before.as_ref() == Some(&self.shown) {
                verdict = Err("is the same after a further page".into());
            }
            outcome.is_none()
        });
        verdict
    }

    /// The pending messages are those of the outbox, except that an entry may arrive before its receipt.
    fn check_outbox(&self, store: &Store) -> Result<(), String> {
        if !pending_in(&self.shown).map(|it| it.id).is_sorted() {
            return Err("has pending messages out of order".into());
        }

        let mut pending = BTreeMap::from_iter(pending_in(&self.shown).map(|it| (body_of(it), &it.delivery)));

        for item in store.writes().filter(|it| self.is_for(it)) {
            match pending.remove(&item.body()) {
                None if item.write.key.is_none() => return Err(format!("lacks the unsent {}", item.params)),
                Some(Delivery::Pending(None)) if item.is_delayed() => {
                    return Err(format!("hides why {} waits", item.params));
                }
                _ => {}
            }
        }
        pending
            .keys()
            .next()
            .map_or(Ok(()), |body| Err(format!("has {body:?} as pending, which is not in the outbox")))
    }

    fn is_for(&self, item: &Item) -> bool {
        item.write.method == "publish" && item.room() == self.room && self.lists(&item.params)
    }

    fn check_refused(&self, store: &Store) -> Result<(), String> {
        let refused = self
            .shown
            .messages
            .iter()
            .filter(|it| matches!(it.delivery, Delivery::Failed(Failure::Refused(_))));
        store.refusals.compare(&refused.filter_map(|it| ticket_of(it.id)).collect(), |it| self.is_for(it))
    }

    /// A message shows its unsent changes, and no pending change that has left the outbox.
    fn check_changes(&self, store: &Store) -> Result<(), String> {
        for message in &self.shown.messages {
            let pending = || message.changes.iter().filter(|it| matches!(it.delivery, Delivery::Pending(_)));
            if let Some(change) = pending().find(|it| !store.items.contains_key(&it.ticket)) {
                return Err(format!("has {change:?}, which is not in the outbox"));
            }
            if let Some(Action::Edit(body)) = pending().next_back().map(|it| &it.action)
                && message.body.as_ref().is_some_and(|shown| shown != body)
            {
                return Err(format!("does not show the pending edit {body}"));
            }

            let is_target = |it: &Item| {
                it.room() == self.room
                    && Some(it.epoch()) == epoch_of(message.id)
                    && Some(number(&it.params["seq"])) == message.seq
            };
            let mut unsent = store.writes().filter(|it| it.write.key.is_none() && is_target(it));
            if let Some(item) = unsent.find(|item| pending().all(|it| it.ticket != item.write.ticket)) {
                return Err(format!("lacks the unsent change {}", item.params));
            }
        }
        Ok(())
    }

    /// In a room that loses nothing, a timeline keeps its value, and an acknowledged message waits for its entry.
    fn check_continuity(&self, before: &TimelineValue, store: &Store) -> Result<(), String> {
        if before.status != ViewStatus::Ready || matches!(self.shown.status, ViewStatus::Failed(_)) {
            return Ok(());
        }
        if self.shown.status == ViewStatus::Loading {
            return Err("starts again without cause".into());
        }

        let newest = self.shown.messages.iter().filter_map(|it| it.seq).max();
        let is_at_end = !self.shown.has_newer && (newest.is_some() || !self.shown.has_older);
        let outcomes = pending_in(before).filter_map(|it| store.outcomes.get(&ticket_of(it.id)?));
        match outcomes.flatten().find(|receipt| is_at_end && Some(receipt.seq) > newest) {
            Some(receipt) => Err(format!("drops the acknowledged message {}", receipt.seq)),
            None => Ok(()),
        }
    }

    fn check_change(&self, before: &TimelineValue, store: &Store, is_forked: bool) -> Result<(), String> {
        let messages = &self.shown.messages;
        if BTreeSet::from_iter(messages.iter().map(|it| it.id)).len() < messages.len() {
            return Err("repeats an id".into());
        }
        if messages.iter().any(|it| it.body.as_ref().is_some_and(|body| body.as_str().contains(ALTERED))) {
            return Err("has a body that does not match the chain".into());
        }

        for old in pending_in(before) {
            let body = body_of(old).unwrap_or_default();

            // A timeline that starts again gives its messages new ids.
            let is_steady = self.room == HALL && !is_forked && before.status == ViewStatus::Ready;
            let is_known_by_key = !self.own_keys.contains(&body) && !store.requeued.contains(&body);
            let is_twin =
                |it: &Message| it.id != old.id && it.body == old.body && it.delivery == Delivery::Sent;
            if is_steady && is_known_by_key && messages.iter().any(|it| is_twin(it)) {
                return Err(format!("has the pending message {} under another id", old.id));
            }
        }
        Ok(())
    }

    fn lists(&self, message: &Value) -> bool {
        self.thread
            .or(self.omits_replies.then_some(0))
            .is_none_or(|parent| number(&message["parent"]) == parent)
    }

    fn committed(&self) -> impl Iterator<Item = &Message> {
        self.shown.messages.iter().map(|it| &**it).filter(|it| !matches!(it.delivery, Delivery::Failed(_)))
    }

    pub(super) fn begin_audit(&mut self, turn: &mut Turn<'_, '_>) {
        // A tour that ends early leaves the timeline in the past for the next steps.
        self.tour = TOUR[turn.pick(&[0, 0, 3, 6])..].to_vec();
        self.expired_below = 0;
    }

    /// Loads the audit's next page. Returns false if there is none.
    pub(super) fn continue_tour(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        while let Some(side) = self.tour.pop() {
            if if side == Side::Older { self.shown.has_older } else { self.shown.has_newer } {
                let is_last_of_side = self.tour.last() != Some(&side);
                let must_change =
                    side == Side::Newer || is_last_of_side || !self.may_lose_older_page(turn.name);
                self.load(turn, side);
                self.loads.last_mut().expect("it has begun").before = must_change.then(|| self.shown.clone());
                return true;
            }
        }
        false
    }

    /// An acknowledged message is listed before its entry is applied. That entry can then push a new page out of the limit.
    fn may_lose_older_page(&self, user: &str) -> bool {
        let ends_with_own = self.committed().last().is_some_and(|it| it.author == user);
        ends_with_own && !self.shown.has_newer && self.committed().count() >= self.limit
    }

    /// Requires that the expired messages leave, as they must at a reconnect. Returns whether it lists any.
    pub(super) fn require_expiry(&mut self, truth: &Truth) -> bool {
        self.expired_below = truth.rooms.get(self.room).map_or(0, |room| room.first);
        self.committed().any(|it| it.seq < Some(self.expired_below))
    }

    pub(super) fn compare(&self, truth: &Truth) -> Result<(), String> {
        let has_failed =
            matches!(self.shown.status, ViewStatus::Failed(_)) && self.committed().next().is_none();
        let verdict = match truth.rooms.get(self.room) {
            _ if self.is_loading() => Err("a page does not arrive".into()),
            _ if self.shown.cached => Err("it still shows a copy".into()),
            None if has_failed => Ok(()),
            None => Err("the user cannot read the room".into()),
            Some(room) if has_failed && self.lacks_thread(room) => Ok(()),
            Some(_) if self.shown.status != ViewStatus::Ready => Err("the user can read the room".into()),
            Some(room) => self.compare_messages(room, truth),
        };
        verdict.map_err(|what| format!("{}: {what}", self.describe()))
    }

    pub(super) fn lacks_early_mentions(&self, truth: &Truth) -> bool {
        let Some(room) = truth.rooms.get(self.room).filter(|_| self.has_attention) else { return false };
        let mut early = room.messages.iter().filter(|it| is_early_mention(it, truth));
        early.any(|answered| {
            self.committed().any(|it| it.seq == Some(number(&answered["seq"])) && !it.mentioned)
        })
    }

    pub(super) fn counts_early_replies(&self, truth: &Truth) -> bool {
        let Some(room) = truth.rooms.get(self.room).filter(|_| self.has_attention) else { return false };
        self.committed().any(|message| {
            let answered = room.messages.iter().find(|it| message.seq == Some(number(&it["seq"])));
            answered.is_some_and(|it| early_replies_counted(message, it, room, truth) > 0)
        })
    }

    fn lacks_thread(&self, room: &Room) -> bool {
        self.thread.is_some_and(|thread| {
            !room.messages.iter().any(|it| self.lists(it) || number(&it["seq"]) == thread)
        })
    }

    fn compare_messages(&self, room: &Room, truth: &Truth) -> Result<(), String> {
        let TimelineValue { has_older, has_newer, .. } = self.shown;
        if self.committed().count() > self.limit || (has_newer && !self.has_scrolled) {
            return Err("it does not keep the newest messages up to its limit".into());
        }

        let may_be_expired =
            |it: &&Message| it.seq.is_some_and(|seq| (self.expired_below..room.first).contains(&seq));
        let shown = Vec::from_iter(self.committed().skip_while(may_be_expired));
        let all = Vec::from_iter(room.messages.iter().filter(|it| self.lists(it)));
        let start =
            shown.first().map_or(0, |first| all.partition_point(|it| Some(number(&it["seq"])) < first.seq));
        for (at, message) in shown.iter().enumerate() {
            let answered = all.get(start + at).map(|it| answered_fields(it, truth));
            same("a message", &shown_fields(message), &json!(answered))?;
            if self.has_attention {
                let answered = all[start + at];
                let marks = json!([answered["mentioned"] == true, number(&answered["unread_replies"])]);
                let name = format!("the mention and the unread replies of {}", message.id);
                let mentioned = message.mentioned || is_early_mention(answered, truth);
                let unread = message.unread_replies - early_replies_counted(message, answered, room, truth);
                same(&name, &json!([mentioned, unread]), &marks)?;
            }
        }

        let after = all.len() - start - shown.len();
        if (start > 0 && !has_older) || (after > 0 && !has_newer) {
            return Err(format!("the room has {start} messages before these, and {after} after them"));
        }
        Ok(())
    }
}

/// Pages mark such a message only once its room has had a mention under release 4.
fn is_early_mention(answered: &Value, truth: &Truth) -> bool {
    answered["mentioned"] == true && (1..=truth.release_3_through).contains(&number(&answered["op"]))
}

/// How many of the unread replies that only the timeline has may be of release 3, or in a thread from before it. Pages
/// count those as read.
fn early_replies_counted(message: &Message, answered: &Value, room: &Room, truth: &Truth) -> u64 {
    let replies = room.messages.iter().filter(|it| it["parent"] == answered["seq"]);
    let is_old_thread = replies.clone().any(|it| (1..=truth.release_2_through).contains(&number(&it["op"])));
    let early =
        replies.filter(|it| is_old_thread || (1..=truth.release_3_through).contains(&number(&it["op"])));
    let excess = message.unread_replies.saturating_sub(number(&answered["unread_replies"]));
    excess.min(early.count() as u64)
}

fn some_anchor(turn: &mut Turn<'_, '_>, room: &str) -> Anchor {
    match turn.scene.random.below(6) {
        0..2 if turn.name == UNREAD_READER => Anchor::Unread,
        0..4 => recent(turn, room, is_message).map_or(Anchor::End, |it| Anchor::Message(it.seq)),
        4 => Anchor::Message(turn.pick(&[0, 1, 10_000])),
        _ => Anchor::End,
    }
}

fn pending_in(value: &TimelineValue) -> impl Iterator<Item = &Message> {
    value.messages.iter().map(|it| &**it).filter(|it| matches!(it.delivery, Delivery::Pending(_)))
}

/// The ticket of a message that this process has queued.
fn ticket_of(id: MessageId) -> Option<Ticket> {
    id.to_string().strip_prefix("own:")?.parse().ok().map(Ticket)
}

/// The epoch of a message that has come from the server.
fn epoch_of(id: MessageId) -> Option<u64> {
    id.to_string().split_once(':')?.0.parse().ok()
}

pub(super) fn body_of(message: &Message) -> Option<String> {
    message.body.as_ref().map(ToString::to_string)
}

/// Emoji that differ only by a variation selector are one reaction.
fn plain(emoji: &str) -> &str {
    emoji.trim_end_matches('\u{fe0f}')
}

fn shown_fields(message: &Message) -> Value {
    let reactions = message.reactions.iter().map(|it| json!([plain(&it.emoji), it.count, it.own]));
    json!({
        "seq": message.seq,
        "time": message.time,
        "author": message.author,
        "blocked": message.blocked,
        "body": message.text(),
        "edited": message.edited.map_or([0, 0], |edit| [edit.seq, edit.time]),
        "parent": message.parent.unwrap_or(0),
        "thread_seq": message.thread_seq.unwrap_or(0),
        "replies": message.replies,
        "reactions": Vec::from_iter(reactions),
    })
}

fn answered_fields(message: &Value, truth: &Truth) -> Value {
    let mut reactions = Vec::from_iter(items(&message["reactions"]));
    reactions.sort_by_key(|it| (std::cmp::Reverse(number(&it["count"])), plain(text(&it["emoji"]))));
    let reactions =
        reactions.iter().map(|it| json!([plain(text(&it["emoji"])), it["count"], it["own"] == true]));
    json!({
        "seq": number(&message["seq"]),
        "time": number(&message["time"]),
        "author": message["author"],
        "blocked": truth.blocked.contains(text(&message["author"])),
        "body": message["body"],
        "edited": [number(&message["edited"]["seq"]), number(&message["edited"]["time"])],
        "parent": number(&message["parent"]),
        "thread_seq": number(&message["thread_seq"]),
        "replies": number(&message["replies"]),
        "reactions": Vec::from_iter(reactions),
    })
}
