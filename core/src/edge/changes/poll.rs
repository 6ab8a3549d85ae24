//! One `changes` command. It reads one shard at a time, in turn, so that its limit is exact and no shard starves.
//!
//! Invariant: a shard's position moves only together with the items that it passes.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::PollId;
use crate::edge::api::{After, ChangePage, ChangeRange, Cursor, CursorPart, Refusal, ReplyTo, Right};
use crate::edge::auth::User;
use crate::edge::env::Env;
use crate::edge::upstream::{Answer, NOBODY, NewRead, Purpose, Question, Upstream};
use crate::errors::ErrorCode;
use crate::types::{Instant, ShardId};
use crate::wire::changes::{ChangeItem, ChangesQuery, Position, Scope};
use crate::wire::codec::Reader;
use crate::wire::filter::FilterKey;
use crate::wire::rooms::{Action, Context, RoomCommand};

/// How long one of several shards may take to answer, and how long a poll goes on reading beyond its wait.
const PATIENCE: Duration = Duration::from_secs(2);
/// The interval at which a waiting poll reads without news. The feed does not tell of retention.
const RECHECK: Duration = Duration::from_secs(1);
/// The pause while a shard begins to track changes, or the feed's filter has yet to pass the tenant's events.
const PAUSE: Duration = Duration::from_millis(50);
/// How often a poll pauses for one shard.
const PAUSES_MAX: u32 = 10;
/// With this many bytes of items, no further page is read.
const BYTES_ENOUGH: usize = 32 * 1024;

#[derive(Debug)]
pub(crate) struct Poll {
    pub(super) id: PollId,
    pub(crate) to: ReplyTo,
    pub(super) due: Instant,
    pub(super) is_interrupted: bool,
    pub(super) scope: Scope,
    prefix: Box<str>,
    limit: u32,
    waits_until: Instant,
    recheck_at: Instant,
    /// The shard that was asked last is at the back.
    parts: VecDeque<Part>,
    /// The number of items that the token may read, and the pages that have any.
    count: u32,
    pages: Vec<(ShardId, Vec<u8>)>,
}

#[derive(Debug)]
struct Part {
    shard: ShardId,
    op: u64,
    /// `None` stands for `now`.
    position: Option<Position>,
    state: State,
    /// The last op with a change that the feed has shown.
    news: u64,
    pauses: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unread,
    Reading,
    Paused,
    Read,
    Failed(ErrorCode),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Ask(ShardId),
    Wait,
    Reply,
}

impl Poll {
    /// The caller has checked the cursor's cluster.
    pub(crate) fn new(env: &Env, id: PollId, to: ReplyTo, range: &ChangeRange<'_>) -> Result<Self, Refusal> {
        let (shards, now) = (env.routing.shards_of(id.0), env.now.mono);
        let given = match &range.after {
            After::Cursor(cursor) if cursor.tenant != id.0 => {
                return Err(Refusal::of_member("after", "is a cursor of another tenant"));
            }
            After::Cursor(cursor) => &cursor.parts[..],
            After::Start | After::Now => &[],
        };
        let is_of = |part: &CursorPart, shard: ShardId| part.shard == env.routing.floor_name(shard);
        let splits = env.routing.splits();
        if !given
            .iter()
            .all(|part| shards.iter().any(|shard| is_of(part, *shard)) || splits.last(id.0, part.shard) > 0)
        {
            return Err(Refusal::because(ErrorCode::Behind, "this edge does not know all shards yet"));
        }
        let part = |&shard: &ShardId| {
            // A cursor that is older than a split has a position from before the fence, which holds on both sides.
            let find = |shard| given.iter().find(|it| is_of(it, shard));
            let (op, position) = find(shard)
                .or_else(|| splits.ancestry(shard).find_map(|it| find(it.from)))
                .map(|it| (it.op, it.position))
                .unwrap_or_default();
            let position = (range.after != After::Now).then_some(position);
            Part { shard, op, position, state: State::Unread, news: 0, pauses: 0 }
        };
        let mut parts: VecDeque<Part> = shards.iter().map(part).collect();
        parts.rotate_left(
            shards.iter().position(|shard| given.first().is_some_and(|it| is_of(it, *shard))).unwrap_or(0),
        );
        let (prefix, limit, waits_until) = ((*range.prefix).into(), range.limit, now.after(range.wait));
        Ok(Self {
            id,
            to,
            due: now,
            is_interrupted: false,
            scope: if range.is_global { Scope::Global } else { Scope::All },
            prefix,
            limit,
            waits_until,
            recheck_at: now.after(RECHECK),
            parts,
            count: 0,
            pages: Vec::new(),
        })
    }

    fn current(&mut self) -> &mut Part {
        self.parts.back_mut().expect("a tenant has a shard")
    }

    /// Returns whether the news ends its wait.
    pub(super) fn note(&mut self, room: &str, shard: ShardId, op: u64) -> bool {
        let part = self.parts.iter_mut().find(|part| part.shard == shard && part.op < op);
        let Some(part) = part.filter(|_| room.starts_with(&*self.prefix)) else { return false };
        part.news = op;
        !matches!(self.current().state, State::Reading | State::Paused)
    }

    /// Decides what to do. If it waits, it is due later.
    pub(crate) fn next(&mut self, env: &Env, may_wait: bool) -> Next {
        let now = env.now.mono;
        if self.is_interrupted {
            self.parts.iter_mut().for_each(|part| part.state = State::Unread);
            return Next::Reply;
        }
        let state = self.current().state;
        match state {
            State::Reading | State::Paused if now < self.due => return Next::Wait,
            State::Reading => self.current().state = State::Failed(ErrorCode::Behind),
            State::Paused => self.current().state = State::Unread,
            _ => {}
        }
        let bytes: usize = self.pages.iter().map(|(_, page)| page.len()).sum();
        let is_full =
            self.count >= self.limit || bytes >= BYTES_ENOUGH.min(env.config.limits.request as usize / 4);
        if is_full || now >= self.waits_until.after(PATIENCE) || self.failure().is_some() {
            return Next::Reply;
        }
        let waits = may_wait && self.count == 0 && now < self.waits_until;
        if waits {
            let rechecks = self.recheck_at <= now;
            self.recheck_at = if rechecks { now.after(RECHECK) } else { self.recheck_at };
            let stale =
                self.parts.iter_mut().filter(|it| rechecks || (it.state == State::Read && it.op < it.news));
            stale.for_each(|part| part.state = State::Unread);
        }
        if let Some(at) = self.parts.iter().position(|part| part.state == State::Unread) {
            self.parts.rotate_left(at + 1);
            return Next::Ask(self.current().shard);
        }
        self.due = self.recheck_at.min(self.waits_until);
        if waits { Next::Wait } else { Next::Reply }
    }

    /// Starts the read that [`Self::next`] has chosen.
    pub(crate) fn ask(&mut self, env: &mut Env, upstream: &mut Upstream) {
        let (now, has_others) = (env.now.mono, self.parts.len() > 1);
        if has_others && !upstream.session.reaches_primary(now) && upstream.age(now) >= PATIENCE {
            self.current().state = State::Failed(ErrorCode::Behind);
            return;
        }
        let (after, tenant, limit) = (self.current().position, self.id.0, self.limit - self.count);
        let question =
            Question::Changes(ChangesQuery { tenant, prefix: &self.prefix, limit, scope: self.scope, after });
        let asked = upstream.ask(
            env,
            NewRead { linearizable: true, ..NewRead::new(Purpose::Changes(self.id), question, 0) }.trusted(),
        );
        self.current().state = asked.map_or_else(State::Failed, |()| State::Reading);
        self.due = now.after(if has_others { PATIENCE } else { env.timeouts.read });
    }

    /// Takes the answer to its read, or `None` if there is none.
    pub(crate) fn on_answer(
        &mut self,
        env: &Env,
        upstream: &mut Upstream,
        user: &User,
        answer: Option<Answer<'_>>,
    ) {
        let (now, error) = (env.now.mono, answer.as_ref().and_then(|answer| answer.head.error));
        let state = match (error, answer) {
            (_, None) => State::Failed(ErrorCode::Behind),
            (None, Some(answer)) => self.add_page(user, answer),
            (Some(ErrorCode::UpgradePending), _) if self.may_pause() => {
                if upstream.support.rules().change_stream && !upstream.session.is_backlogged() {
                    let command = RoomCommand { context: Context::default(), action: Action::TrackChanges };
                    upstream.submit(env, &command.into(), NOBODY);
                }
                self.due = now.after(PAUSE);
                State::Paused
            }
            // The replica is too old to know the query.
            (Some(ErrorCode::Malformed), _) => State::Failed(ErrorCode::UpgradePending),
            (Some(error), _) => State::Failed(error),
        };
        self.current().state = state;
        if self.count > 0 {
            self.waits_until = self.waits_until.min(now);
        } else if state == State::Read && now < self.waits_until {
            let complete_since = upstream.interest.want(FilterKey::tenant(self.id.0));
            if complete_since.is_none_or(|op| self.current().op < op) && self.may_pause() {
                self.recheck_at = self.recheck_at.min(now.after(PAUSE));
            }
        }
    }

    fn may_pause(&mut self) -> bool {
        self.current().pauses += 1;
        self.current().pauses <= PAUSES_MAX
    }

    fn add_page(&mut self, user: &User, Answer { head, commit, mut items }: Answer<'_>) -> State {
        let Ok(position) = Position::decode(&mut items) else { return State::Failed(ErrorCode::Internal) };
        let part = self.current();
        (part.op, part.position) = (commit, Some(position));
        let (shard, count) = (part.shard, readable(user, items.rest()).count() as u32);
        self.pages.extend((count > 0).then(|| (shard, items.rest().into())));
        self.count += count;
        if head.more { State::Unread } else { State::Read }
    }

    /// The error that ends the poll: a permanent one, or any if no shard is left to read.
    fn failure(&self) -> Option<ErrorCode> {
        let errors = || {
            self.parts
                .iter()
                .filter_map(|it| if let State::Failed(error) = it.state { Some(error) } else { None })
        };
        let is_hopeless = self.count == 0 && errors().count() == self.parts.len();
        errors().find(|error| !error.entry().temporary).or(errors().next().filter(|_| is_hopeless))
    }

    pub(crate) fn page<'a>(&'a self, env: &Env, user: &'a User) -> Result<ChangePage<'a>, Refusal> {
        match self.failure() {
            Some(ErrorCode::PositionAhead) => {
                return Err(Refusal::because(ErrorCode::ClusterReplaced, "the cursor is ahead of the shard"));
            }
            Some(error) => return Err(error.into()),
            None => {}
        }
        let part = |it: &Part| {
            Some(CursorPart { shard: env.routing.floor_name(it.shard), op: it.op, position: it.position? })
        };
        let parts = self.parts.iter().map(part).collect::<Option<_>>();
        let parts = parts.ok_or(Refusal::because(
            ErrorCode::Behind,
            "`now` needs an answer from each of the tenant's shards",
        ))?;
        let items =
            self.pages.iter().flat_map(|(shard, page)| readable(user, page).map(|item| (*shard, item)));
        Ok(ChangePage {
            items: items.collect(),
            cursor: Cursor { cluster: env.cluster(), tenant: self.id.0, parts }.encode(),
            more: self.parts.iter().any(|part| part.state == State::Unread),
            is_partial: self.parts.iter().any(|part| matches!(part.state, State::Failed(_))),
        })
    }
}

fn readable<'a>(user: &'a User, page: &'a [u8]) -> impl Iterator<Item = ChangeItem<'a>> {
    let mut items = Reader::new(page);
    core::iter::from_fn(move || ChangeItem::decode(&mut items).ok())
        .filter(|it| user.may(it.room().0, Right::Read))
}
