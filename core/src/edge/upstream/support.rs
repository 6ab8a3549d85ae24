//! The features of the shard's release, and the revocations that it holds.
//!
//! Invariant: no command of a later release is sent while a replica might not decode it. That is ruled out by an
//! answer or event from a state of that release, because its upgrade is then committed, or else by the directory.

use core::time::Duration;

use super::Upstream;
use super::pending::Purpose;
use super::reads::{NewRead, Question};
use crate::edge::auth::User;
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::shard::map::ShardMap;
use crate::types::{Instant, TenantId};
use crate::wire::chat::{AnswerHead, Command as ChatCommand, Outcome, Publish};
use crate::wire::rooms::{
    Action, Context, Guard, Guarded, Quotas, RoomCommand, RoomQuery, STRICT_RELEASE, UnfitParent,
};
use crate::wire::rules::Rules;
use crate::wire::shares::Terms;

/// While the shard lacks the features, it is asked again after new ops, with a pause that doubles.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A cursor behind all revocations, whose page only tells the release.
const ONLY_RELEASE: u32 = u32::MAX;
/// The release that [`ShardMap::is_upgraded`] vouches for.
const UPGRADED_RELEASE: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct Support {
    /// `None` until the first answer.
    has_rooms: Option<bool>,
    /// The shard runs at least this release. It is zero while that is unknown.
    release: u32,
    /// Some room has, or has had, a member.
    has_members: bool,
    /// The cursor of the next page to read, and from when.
    wanted: Option<(u32, Instant)>,
    /// The last read of all revocations began after the feed last skipped ops.
    is_current: bool,
    /// The op of the last answer from an earlier release, until the feed passes it.
    denied_at: Option<u64>,
    pause: Duration,
    /// The edge uses only release 1, and never asks.
    is_disabled: bool,
    /// The directory or the shard's own data vouches for release 2.
    is_assumed: bool,
    /// The directory vouches that every replica decodes the commands of release 4.
    is_upgraded: bool,
    /// The op of the last answer from a release in which any entry can be a parent.
    lenient_op: u64,
    /// When the edge first had an answer from a later release.
    strict_since: Option<Instant>,
}

impl Support {
    pub(crate) fn has_rooms(&self) -> bool {
        self.is_assumed || self.has_rooms == Some(true)
    }

    pub(crate) fn lacks_rooms(&self) -> bool {
        self.is_loaded() && !self.has_rooms()
    }

    /// The rules that the shard is known to have. It may have newer ones.
    pub(crate) fn rules(&self) -> &'static Rules {
        Rules::of(self.release)
    }

    /// The rules to assume for a request that the shard itself checks against its release. An idle shard is closed, so its
    /// next request precedes the answer that tells its release.
    pub(crate) fn expected_rules(&self) -> &'static Rules {
        if self.is_upgraded && !self.is_loaded() { Rules::of(UPGRADED_RELEASE) } else { self.rules() }
    }

    /// Whether the shard has answered that it executes no guards.
    pub(crate) fn is_lenient(&self) -> bool {
        self.is_loaded() && !self.rules().guards
    }

    /// Whether a reply that was refused for its parent's kind may be stored nevertheless. Its first attempt may wait at an
    /// edge that had yet to learn of the upgrade, and the shard cannot tell that edge from one of an earlier version.
    pub(crate) fn doubts_refused_reply(&self, env: &Env, reply: &Publish<'_>, outcome: &Outcome) -> bool {
        if outcome.seq != UnfitParent::NoMessage as u64 || outcome.epoch > self.lenient_op {
            return false;
        }

        let upgrade_age = self.strict_since.map_or(Duration::ZERO, |since| env.now.mono.since(since));
        let key_age = Duration::from_millis(env.unix_ms().saturating_sub(reply.key.unix_ms()));
        // Other edges learn of the upgrade up to one pause later.
        let may_be_retry = reply.key.is_opaque() || key_age + PAUSE_MAX > upgrade_age;
        may_be_retry && upgrade_age < env.timeouts.request
    }

    /// A shard gets tenants only once it runs release 2.
    pub(super) fn assume(&mut self, map: &ShardMap) {
        self.is_assumed = true;
        self.is_upgraded = map.is_upgraded;
        if map.is_extended && !self.is_disabled {
            self.release = self.release.max(STRICT_RELEASE);
        }
    }

    /// Whether the shard's features are known, and its revocations have been loaded once.
    pub(crate) fn is_loaded(&self) -> bool {
        self.has_rooms.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.wanted.map(|(_, at)| at)
    }

    pub(crate) fn has_members(&self) -> bool {
        self.has_members
    }

    /// Whether the shard is known to have no member at all.
    pub(crate) fn is_vacant(&self) -> bool {
        self.is_current && !self.has_members
    }

    pub(crate) fn note_member(&mut self) {
        self.has_members = true;
    }

    /// Notes that the shard has sent a user's mentions, settings or blocks, which only release 3 and later have.
    /// They are pushed at once, so `rooms` must include them without waiting for the next question about the release.
    pub(crate) fn note_personal_data(&mut self) {
        if !self.is_disabled {
            self.is_assumed = true;
            self.release = self.release.max(STRICT_RELEASE);
        }
    }

    pub(crate) fn disable(&mut self) {
        *self = Self { has_rooms: Some(false), is_disabled: true, ..Self::default() };
    }

    pub(crate) fn retry(&mut self, from: u32, now: Instant) {
        self.wanted = Some((from, now.after(PAUSE_MIN)));
    }

    /// Notes a page of revocations. Returns whether they are now complete.
    pub(crate) fn on_page(&mut self, from: u32, head: &AnswerHead, op: u64, now: Instant) -> bool {
        self.release = self.release.max(u32::try_from(head.epoch).unwrap_or(u32::MAX));
        if self.rules().guards {
            self.strict_since.get_or_insert(now);
        } else {
            self.lenient_op = op;
        }

        if head.error.is_some() {
            (self.has_rooms, self.denied_at) = (self.has_rooms.or(Some(false)), Some(op));
        } else if head.more {
            self.wanted = Some((head.thread[0] as u32, now));
        } else {
            self.denied_at = (!self.rules().resolves_markers).then_some(op);
            if from != ONLY_RELEASE {
                (self.has_rooms, self.has_members) = (Some(true), self.has_members || head.thread[1] > 0);
                (self.is_current, self.pause) = (true, Duration::ZERO);
            }
        }
        head.error.is_none() && !head.more && from != ONLY_RELEASE
    }
}

impl Upstream {
    /// Reads revocations and memberships again, because the feed has started or skipped ops.
    pub(crate) fn reload_revocations(&mut self, env: &Env) {
        if self.support.is_disabled {
            return;
        }
        self.reads.forget(|_, purpose| matches!(purpose, Purpose::Revocations { .. } | Purpose::Memberships));
        (self.support.wanted, self.support.denied_at) = (Some((0, env.now.mono)), None);
        self.support.is_current = false;
    }

    /// Starts the next read of revocations, if it is due.
    pub(crate) fn ask_for_revocations(&mut self, env: &mut Env, takes_signed_tokens: bool) {
        let (now, cursor, support) = (env.now.mono, self.feed.cursor, &mut self.support);
        if support.denied_at.take_if(|op| *op < cursor).is_some() {
            support.wanted =
                Some((if support.is_current { ONLY_RELEASE } else { 0 }, now.after(support.pause)));
            support.pause = (support.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
        let Some((from, _)) = support.wanted.take_if(|(_, at)| *at <= now) else { return };
        let question = Question::Rooms(RoomQuery::Revocations { from });
        // The followed replica may have been down with this edge, and lack the revocations of that time.
        let linearizable = !support.is_loaded() && takes_signed_tokens;
        let read = NewRead { linearizable, ..NewRead::new(Purpose::Revocations { from }, question, cursor) };
        if self.ask(env, read).is_err() {
            self.support.retry(from, now);
        }
    }

    /// The context of a user's commands. It is empty unless the shard can read one.
    pub(crate) fn context(&self, env: &Env, tenant: TenantId, is_admin: bool) -> Context {
        let quotas = env.routing.quotas(tenant);
        if self.support.has_rooms() { Context { is_admin, quotas } } else { Context::default() }
    }

    pub(crate) fn terms(&self, env: &Env, tenant: TenantId) -> Option<Terms> {
        env.routing.shard_terms(tenant, self.id).filter(|_| self.support.rules().fair_shares)
    }

    /// Adds a user's context to an action. Fails if the shard might not understand the result.
    pub(crate) fn command_of<'a>(
        &self,
        env: &Env,
        user: &User,
        (action, guard): (Action<'a>, Option<Guard<'a>>),
    ) -> Result<Guarded<'a>, ErrorCode> {
        let mut context = self.context(env, user.tenant, user.is_admin);
        let needs_rooms = match action {
            Action::Plain(ChatCommand::Publish(Publish { key, .. })) => {
                if action.is_plain_publish() {
                    // The common command stays short.
                    context.quotas = Quotas::default();
                }
                key.is_opaque()
            }
            Action::Plain(ChatCommand::Erase(erase)) => erase.key.is_opaque(),
            Action::Plain(_) => false,
            _ => true,
        };
        let is_ready =
            self.support.has_rooms() || (!needs_rooms && (self.support.is_loaded() || !user.is_admin));
        if !is_ready || (!self.support.rules().guards && (guard.is_some() || action.needs_strict())) {
            return Err(ErrorCode::UpgradePending);
        }
        Ok(Guarded { terms: self.terms(env, user.tenant), guard, command: RoomCommand { context, action } })
    }
}
