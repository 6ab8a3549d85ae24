//! A webhook's control room, which is an ordinary room of a reserved tenant.
//!
//! Each edge that has the webhook is present there, and the one that came first is the sender. Presence ends with
//! an edge's session, so an idle webhook writes nothing. The room's newest change of settings has the ledger, and its
//! messages are an operator's orders.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::backlog::Backlog;
use super::throttle::Throttle;
use super::{Hook, Sender, Webhook};
use crate::edge::upstream::{Answer, NOBODY, NewRead, Purpose, Question, WebhookRead};
use crate::errors::ErrorCode;
use crate::shard::map::SYSTEM;
use crate::types::{EdgeId, Instant, Now};
use crate::wire::chat::{Command, JSON, Key, MessageEvent, Publish, Query};
use crate::wire::filter::FilterKey;
use crate::wire::page::{PageQuery, Span};
use crate::wire::rooms::{
    Action, Change, Context, KIND_ROOM, MemberList, RoomCommand, RoomInfo, RoomKind, RoomQuery, Settings,
};
use crate::wire::webhooks::{Ledger, Order, control_room};

/// The interval of the election, and the shortest between two writes of the cursor.
const TICK: Duration = Duration::from_secs(1);
/// The first interval while the room or this edge's presence is missing. It doubles up to [`TICK`].
const TICK_AT_START: Duration = Duration::from_millis(20);
/// After this long without any candidate, as with a full presence table, every edge sends.
const VACANCY_MAX: Duration = Duration::from_secs(5);
/// The history that the room keeps beyond two ledgers.
const RETAINED_BYTES: u64 = 4096;
/// A bound on the bytes of a request with a ledger, apart from the body.
const REQUEST_FIELDS: u32 = 512;
/// Every shard takes a body of this size, also if the edge allows its clients less.
const BODY_MIN: u32 = 1024;
/// With this many deleted rooms in its backlog, a sender starts again from the ledger.
const ORPHANS_MAX: u32 = 1 << 16;
const CANDIDATE: &str = "edge-";

#[derive(Debug)]
pub(crate) struct Control {
    room: String,
    /// This edge's name in the room. Names sort by the time of their start.
    candidate: String,
    /// The cursor without a ledger: this edge's start, or what it has last read in the room's `meta`.
    began: u64,
    pub(super) tick_at: Instant,
    pause: Duration,
    is_reading: bool,
    vacant_since: Option<Instant>,
    /// The ledger as the shard is known to have it. `None` until a new sender has written once, which also shows
    /// it the shard's time.
    stored: Option<Ledger>,
    /// The shard has answered that it does not track changes.
    pub(super) wants_stream: bool,
    /// An operator has ordered a replay, which ends the receiver's pause.
    resumes: bool,
    /// It is no longer configured, and stays until this edge has left the room.
    pub(super) is_retired: bool,
}

impl Control {
    pub(super) fn new(config: &Webhook, edge: EdgeId, now: Now) -> Self {
        Self {
            room: control_room(config.tenant, &config.name),
            candidate: format!("{CANDIDATE}{:016x}-{:x}", now.wall.0, edge.0),
            began: now.wall.0,
            tick_at: now.mono,
            pause: TICK_AT_START,
            is_reading: false,
            vacant_since: None,
            stored: None,
            wants_stream: false,
            resumes: false,
            is_retired: false,
        }
    }

    /// Learns the stored ledger and the orders from the feed.
    pub(super) fn note(&mut self, entry: &MessageEvent<'_>, backlog: &mut Backlog, now: Instant) {
        if entry.tenant != SYSTEM || entry.room != self.room {
            return;
        }
        if entry.kind == KIND_ROOM {
            self.stored = Ledger::decode(entry.body);
        } else if let Some(order) = Order::decode(entry.body).filter(|_| backlog.order < entry.seq) {
            self.resumes |= backlog.take_order(&order, entry.seq) && !order.is_skip;
            self.tick_at = now;
        }
    }

    fn tick_soon(&mut self, now: Instant) {
        (self.tick_at, self.pause) = (now.after(self.pause), (self.pause * 2).min(TICK));
    }
}

impl Sender<'_> {
    /// Stores the ledger if it has changed, and asks who the candidates are.
    pub(super) fn tick_control(&mut self, hook: u32) {
        let (now, has_rooms) = (self.env.now.mono, self.upstream.support.has_rooms());
        let Some(Hook { place, control, backlog, .. }) = self.webhooks.hooks.get_mut(&hook) else { return };
        if core::mem::take(&mut control.resumes) && backlog.is_some() {
            self.all.throttles[*place] = Throttle::default();
        }
        if control.wants_stream
            && self.upstream.support.rules().change_stream
            && !self.upstream.session.is_backlogged()
        {
            let command = RoomCommand { context: Context::default(), action: Action::TrackChanges };
            control.wants_stream = !self.upstream.submit(self.env, &command.into(), NOBODY);
        }
        if control.tick_at > now {
            return;
        }
        if !has_rooms {
            return control.tick_soon(now);
        }
        control.tick_at = now.after(TICK);
        let (limits, is_reading) = (&self.env.config.limits, control.is_reading);
        let body = limits.body.max(BODY_MIN).min(limits.request.saturating_sub(REQUEST_FIELDS));
        let (stored, space) = (control.stored.as_ref(), Ledger::space_in(body as usize));
        if backlog.as_ref().is_some_and(|backlog| backlog.orphans > ORPHANS_MAX) {
            self.stop_sending(hook);
        } else if let Some(ledger) =
            backlog.as_mut().and_then(|backlog| backlog.ledger_to_store(stored, space))
        {
            self.store(hook, &ledger, false);
        }
        if !is_reading {
            self.read_control(hook, WebhookRead::Candidates, Span::Newest);
        }
    }

    /// `span` is where to look for a ledger.
    fn read_control(&mut self, hook: u32, read: WebhookRead, span: Span) {
        let (tenant, room) = (SYSTEM, &self.webhooks.hooks[&hook].control.room.clone());
        let question = match read {
            WebhookRead::Cursor => Question::Rooms(RoomQuery::Info { tenant, room }),
            WebhookRead::Ledger => {
                Question::Chat(Query::Page(PageQuery { tenant, room, thread: 0, span, limit: 1 }))
            }
            _ => Question::Chat(Query::Presence { tenant, room }),
        };
        let is_reading = self.read(hook, read, question, 0);
        self.webhooks.hooks.get_mut(&hook).expect("indexed").control.is_reading = is_reading;
    }

    /// Starts a read that includes `floor` and all that the feed has delivered. Returns false if it cannot.
    pub(super) fn read(&mut self, hook: u32, read: WebhookRead, question: Question<'_>, floor: u64) -> bool {
        let floor = floor.max(self.upstream.feed.last_seen());
        // A replica that is cut off would still have text that has been erased.
        let linearizable = read == WebhookRead::Page;
        let read = NewRead { linearizable, ..NewRead::new(Purpose::Webhook(hook, read), question, floor) };
        self.upstream.ask(self.env, read.trusted()).is_ok()
    }

    pub(super) fn on_candidates(&mut self, hook: u32, answer: Option<Answer<'_>>) {
        let now = self.env.now.mono;
        let Some(Hook { control, backlog, .. }) = self.webhooks.hooks.get_mut(&hook) else { return };
        control.is_reading = false;
        // Without an answer, another edge has probably taken over.
        let Some(Answer { head, mut items, .. }) = answer else { return self.stop_sending(hook) };
        let names = core::iter::from_fn(|| items.short_str().ok());
        let mut names = names.filter(|name| name.starts_with(CANDIDATE)).peekable();
        let (is_vacant, rank) = (names.peek().is_none(), names.position(|name| name == control.candidate));
        control.vacant_since = is_vacant.then(|| control.vacant_since.unwrap_or(now));
        let is_needed = control.vacant_since.is_some_and(|since| now.since(since) >= VACANCY_MAX);
        let (is_sender, is_retired, began) = (backlog.is_some(), control.is_retired, control.began);
        if rank.is_none() {
            control.tick_soon(now);
        }
        match (is_retired, rank) {
            (true, Some(_)) => return self.report_candidate(hook, false),
            // It leaves once more, because an `Enter` may still be on its way.
            (true, None) => return self.forget_webhook(hook),
            (false, _) if head.error == Some(ErrorCode::RoomUnknown) => {
                self.store(hook, &Ledger::at(began), true);
                self.report_candidate(hook, true);
                return self.stop_sending(hook);
            }
            (false, None) => self.report_candidate(hook, true),
            (false, Some(_)) => {}
        }
        if rank != Some(0) && !is_needed {
            self.stop_sending(hook);
        } else if !is_sender {
            self.read_control(hook, WebhookRead::Cursor, Span::Newest);
        }
    }

    pub(super) fn on_cursor(&mut self, hook: u32, answer: Option<Answer<'_>>) {
        let Some(Hook { control, .. }) = self.webhooks.hooks.get_mut(&hook) else { return };
        control.is_reading = false;
        let Some(Ok(info)) = answer.map(|mut answer| RoomInfo::decode(&mut answer.items)) else { return };
        let meta = Ledger::decode(info.settings.meta.unwrap_or_default().as_bytes());
        control.began = meta.map_or(control.began, |meta| meta.cursor);
        self.read_control(hook, WebhookRead::Ledger, Span::Newest);
    }

    /// Goes back through the room's entries to the newest ledger, and starts sending.
    pub(super) fn on_ledger(&mut self, hook: u32, answer: Option<Answer<'_>>) {
        let Some(Hook { config, control, backlog, .. }) = self.webhooks.hooks.get_mut(&hook) else { return };
        control.is_reading = false;
        let Some(answer) = answer.filter(|it| it.head.error.is_none() && !control.is_retired) else { return };
        // The first scan covers what the feed has passed, and the feed must have all that follows.
        let keys = [config.tenant, SYSTEM].map(FilterKey::tenant);
        if keys.map(|key| self.upstream.interest.want(key)).contains(&None) {
            return control.tick_soon(self.env.now.mono);
        }
        let (has_older, op) = (answer.head.older, answer.commit.max(self.upstream.feed.last_seen()));
        let ledger = match answer.entries().next() {
            Some(entry) if entry.kind == KIND_ROOM => Ledger::decode(entry.body),
            Some(entry) if has_older => {
                return self.read_control(hook, WebhookRead::Ledger, Span::Before(entry.seq));
            }
            _ => None,
        };
        let ledger = ledger.unwrap_or(Ledger::at(control.began));
        (*backlog, control.stored) = (Some(Backlog::new(ledger, op, config)), None);
    }

    fn forget_webhook(&mut self, hook: u32) {
        let Control { room, candidate, .. } = &self.webhooks.hooks[&hook].control;
        let leave = Command::Leave { tenant: SYSTEM, room, user: candidate }.into();
        if self.upstream.submit(self.env, &leave, NOBODY) {
            self.webhooks.hooks.remove(&hook);
        }
    }

    /// Like all writes here, it is repeated until a read or the feed shows its effect.
    fn report_candidate(&mut self, hook: u32, enters: bool) {
        let Control { room, candidate: user, .. } = &self.webhooks.hooks[&hook].control;
        let tenant = SYSTEM;
        let command = if enters {
            Command::Enter { tenant, room, user }
        } else {
            Command::Leave { tenant, room, user }
        };
        if !self.upstream.session.is_backlogged() {
            self.upstream.submit(self.env, &command.into(), NOBODY);
        }
    }

    fn store(&mut self, hook: u32, ledger: &Ledger, creates: bool) {
        let Control { room, candidate: user, .. } = &self.webhooks.hooks[&hook].control;
        let nonce = self.env.random.next_u64();
        let (meta, body) = ledger.encode(nonce as u32);
        let retain_bytes = Some(RETAINED_BYTES + 2 * body.len() as u64);
        let settings = Settings { meta: Some(&meta), retain_bytes, ..Settings::default() };
        let change = if creates {
            Change::Create { kind: RoomKind::Open, settings, members: MemberList::default() }
        } else {
            Change::Update(settings)
        };
        // An opaque key does not depend on this edge's clock.
        let (key, body) = (Key::opaque(&format!("{nonce}")), body.as_bytes());
        let (tenant, kind, content_type) = (SYSTEM, KIND_ROOM, JSON);
        let (parent, expect_seq, salt) = (0, None, [0; 16]);
        let entry = Publish { tenant, room, user, key, kind, parent, expect_seq, salt, content_type, body };
        let context = Context { is_admin: true, ..Context::default() };
        let command = RoomCommand { context, action: Action::Entry(entry, change) }.into();
        if !self.upstream.session.is_backlogged() && self.upstream.session.can_hold(&command) {
            self.upstream.submit(self.env, &command, NOBODY);
        }
    }
}
