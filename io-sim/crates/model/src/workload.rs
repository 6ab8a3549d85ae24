//! Clients that make rounds of concurrent calls, for a driver that moves their frames.
//!
//! Invariant: a round is judged only if the effect of each of its writes is known, from an answer or from the driver.
//! Otherwise the *scene* ends, and the next one has new users and rooms.

mod deletion;
mod doubts;
mod executions;
mod forks;
mod logins;
mod obstacles;
mod openings;
mod pace;
mod remarks;
mod script;
mod visits;

use std::collections::{BTreeSet, VecDeque};

use serde_json::{Value, json};

use self::doubts::Doubt;
use self::executions::Execution;
pub use self::executions::{GivenKey, Signature, Ticket};
use self::forks::Forks;
pub use self::obstacles::Obstacles;
use self::openings::Openings;
use self::pace::Pace;
pub use self::pace::Release;
pub use self::remarks::Remark;
use self::script::Script;
use crate::auditor::{Auditor, Seen};
use crate::call::{Answer, Call, Login, When};
use crate::generator::{Context, Generator};
use crate::json::{self, Members as _};
use crate::people::deletion::Deletion;
use crate::shards::Floors;
use crate::terminal::Visit;
use crate::{Setup, Table, Verdict, Violation};

/// The number of clients. A driver knows each by its index.
pub const CLIENTS: usize = CALLERS + 1;
/// The client of the line protocol. Its frames are strings, each a line without its end.
pub const TERMINAL: usize = CALLERS;
const CALLERS: usize = 5;
/// The client that deletes users.
const BACKEND: usize = 3;
/// Each scene leaves rooms behind. From this one on, a scene waits until the faults have ended.
const SCENES: u32 = 4;
const CONNECT_ID: u64 = 1;
/// The id of a command that is sent before `connect`.
const PREMATURE_ID: u64 = 1 << 30;
/// The auditor tries every order of a round's writes.
const ROUND_WRITES_MAX: usize = 3;
const MILLISECOND: u64 = 1_000_000;
/// The longest pause before a write is sent again, or a client connects again.
const BACKOFF: u64 = 100 * MILLISECOND;
/// How often the clients of a round are chosen before it stays empty.
const CHOICES_MAX: u32 = 4;
/// After this long, the edge may have lost its session and sent a write again, whose reply is then a duplicate.
const RESEND: u64 = 250 * MILLISECOND;
/// The longest wait for the time of a key.
const KEY_WAIT_MS: u64 = 2_000;
/// The logins without faults after which a cluster counts as lacking the features of the model.
const OLD_SERVERS_MAX: u32 = 40;
/// The temporary errors that say that nothing was done.
const WITHOUT_EFFECT: [&str; 7] = [
    "too_many_in_flight",
    "rate_limited",
    "behind",
    "upgrade_pending",
    "wrong_shard",
    "tenant_unplaced",
    "room_changed",
];

/// What the driver must do for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Open a connection to any edge, and report it with [`Workload::opened`].
    Open,
    Send(Value),
    /// Close the connection, and report nothing more of it.
    Close,
}

#[derive(Debug)]
enum Link {
    Closed { until: u64 },
    Opening,
    Ready,
}

#[derive(Debug)]
struct Client {
    link: Link,
    login: Login,
    floors: Floors,
    body_max: usize,
    frame_max: usize,
    /// Its edge had the features of release 2 at the login.
    is_early: bool,
    cluster: Option<String>,
    /// The servers' time minus the driver's, in milliseconds.
    offset: i64,
    /// Its call of this round, until that is answered.
    attempt: Option<Attempt>,
    /// When it could last have made a call.
    served_at: u64,
}

#[derive(Debug)]
struct Attempt {
    call: Call,
    /// The id under which it is in flight, or else the time from which it may be sent.
    sent: Result<u64, u64>,
    follows_unknown: bool,
}

/// The workload and its judge. Times are the driver's, in Unix nanoseconds.
pub struct Workload {
    setup: Setup,
    sign: Box<dyn Fn(&Value) -> String>,
    generator: Generator,
    auditor: Auditor,
    clients: Vec<Client>,
    /// The terminal's visit, while it has a connection, and what was wrong with its answers.
    visit: Option<Visit>,
    verdict: Verdict,
    deletion: Option<Deletion>,
    /// When the wait for the last pushes, or for a deletion without faults, began.
    waits_since: u64,
    steps: VecDeque<(usize, Step)>,
    /// What has happened since the round began, and when that was.
    seen: Vec<Seen>,
    began: u64,
    /// When a shard last told an edge that its session had ended.
    evicted_at: u64,
    last_id: u64,
    scene: u32,
    is_calm: bool,
    old_servers: u32,
    covered: BTreeSet<String>,
    pace: Pace,
    obstacles: Obstacles,
    doubts: Vec<Doubt>,
    /// Those that the driver has reported in this round.
    executions: Vec<Execution>,
    forks: Forks,
    script: Script,
    openings: Openings,
    remarks: Vec<Remark>,
    /// The marked texts that earlier scenes have erased.
    erased_texts: Vec<String>,
    /// A revocation of all tokens has an unknown outcome, and could void those of any later scene.
    has_lost_tenant: bool,
}

impl std::fmt::Debug for Workload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Workload").field("scene", &self.scene).finish_non_exhaustive()
    }
}

impl Workload {
    /// `sign` makes a token from its claims. The tenant must have no other users.
    pub fn new(setup: Setup, seed: u64, sign: impl Fn(&Value) -> String + 'static) -> Self {
        let client = |_| {
            let (link, login) = (Link::Closed { until: 0 }, Login::default());
            Client {
                link,
                login,
                floors: Floors::default(),
                body_max: 0,
                frame_max: 0,
                is_early: false,
                cluster: None,
                offset: 0,
                attempt: None,
                served_at: 0,
            }
        };
        let (steps, seen, covered) = Default::default();
        let (generator, auditor, clients) =
            (Generator::new(seed, setup.label), Auditor::new(), (0..CALLERS).map(client).collect());
        let (sign, began, last_id, scene, is_calm, old_servers) =
            (Box::new(sign), 0, CONNECT_ID, 1, false, 0);
        let mut workload = Self {
            setup,
            sign,
            generator,
            auditor,
            clients,
            visit: None,
            verdict: Ok(()),
            deletion: None,
            waits_since: 0,
            steps,
            seen,
            began,
            evicted_at: 0,
            last_id,
            scene,
            is_calm,
            old_servers,
            covered,
            pace: Pace::default(),
            obstacles: Obstacles::UNKNOWN,
            doubts: Vec::new(),
            executions: Vec::new(),
            forks: Forks::default(),
            script: Script::default(),
            openings: Openings::default(),
            remarks: Vec::new(),
            erased_texts: Vec::new(),
            has_lost_tenant: false,
        };
        workload.generator.choose_focus(&workload.setup);
        workload.generator.begin_scene(scene);
        if workload.setup.upgrades {
            workload.generator.expect_upgrade();
        }
        workload
    }

    /// The next thing to do, and the client to do it for. Call it after every other method, until it returns `None`.
    pub fn next_step(&mut self) -> Option<(usize, Step)> {
        self.steps.pop_front()
    }

    /// Reports that no more faults are injected.
    pub fn calm_down(&mut self) {
        self.is_calm = true;
    }

    /// Reports the users' quotas of rooms on the only shard, before the first call and whenever they have grown.
    pub fn note_shares(&mut self, rooms: usize) {
        let (_, most_rooms) = self.setup.shares.get_or_insert((rooms, 0));
        *most_rooms = rooms.max(*most_rooms);
    }

    /// Reports that other tenants may leave this one no more than its sure share of rooms.
    pub fn note_tenant_shares(&mut self) {
        self.setup.has_tenant_share = true;
    }

    /// Reports that a shard still ran release 3 when its log had `op`, and it had executed `commit`.
    #[doc(hidden)]
    pub fn note_release_3(&mut self, shard: u64, op: u64, commit: u64) {
        let known = self.setup.release_3_commits.entry(shard).or_default();
        *known = commit.max(*known);

        self.setup.release_3_through = self.setup.release_3_through.max(op);
        self.setup.has_accounts = false;
    }

    /// Promises to report each full table. A shard remembers at least `user_keys` keys of one user.
    #[doc(hidden)]
    pub fn expect_table_reports(&mut self, user_keys: u32) {
        self.setup.tables.user_keys = Some(user_keys);
    }

    #[doc(hidden)]
    pub fn note_full_table(&mut self, table: Table, now: u64) {
        self.setup.tables.full_at.insert(table, now);
    }

    /// Makes no further revocation, because a full table would merge it with others and so end more tokens.
    pub fn end_revocations(&mut self) {
        (self.setup.has_full_revocations, self.setup.deletes_in_faults) = (true, false);
    }

    /// Whether all calls have been made and judged, or no more can be.
    #[must_use]
    pub fn has_made_calls(&self) -> bool {
        let awaits_expiry = || self.clients.iter().any(|it| it.login.token.is_short());
        let deletes = self.setup.deletes_at_end || self.deletion.is_some();
        self.has_given_up()
            || (self.setup.calls == 0
                && self.is_round_over()
                && !awaits_expiry()
                && !deletes
                && !self.script.is_pending()
                && self.openings.probes.is_empty()
                && self.were_all_served())
    }

    /// The calls of this round that have no final answer yet.
    fn attempts(&self) -> impl Iterator<Item = &Call> {
        self.clients.iter().filter_map(|client| client.attempt.as_ref()).map(|attempt| &attempt.call)
    }

    fn is_round_over(&self) -> bool {
        self.clients.iter().all(|it| it.attempt.is_none())
            && self.visit.as_ref().is_none_or(|it| it.command().is_none())
            && self.forks.repeat.is_none()
    }

    /// Whether a user's deletion has been ordered, and is not judged yet.
    #[must_use]
    pub fn is_deleting(&self) -> bool {
        self.deletion.is_some()
    }

    /// The calls that are still to be made.
    #[must_use]
    pub fn calls_left(&self) -> u32 {
        self.setup.calls
    }

    fn has_given_up(&self) -> bool {
        self.has_lost_tenant || self.old_servers >= OLD_SERVERS_MAX
    }

    /// Checks that all pushes have come. That may take a while after the last call.
    pub fn check_settled(&self) -> Result<(), Violation> {
        if self.has_given_up() || self.deletion.is_some() {
            Ok(())
        } else {
            self.auditor.check_settled(&self.setup)
        }
    }

    /// The methods, members, pushes and errors that have been judged, as in `publish`, `publish.key`, `push.live` and
    /// `error.banned`.
    pub fn covered(&self) -> impl Iterator<Item = &str> {
        self.covered.iter().map(String::as_str)
    }

    /// Does what is due. Call it every few milliseconds.
    pub fn tick(&mut self, now: u64) -> Result<(), Violation> {
        self.verdict.clone()?;
        self.check_progress(now)?;
        if self.has_given_up() || (self.scene >= SCENES + self.setup.extra_scenes && !self.is_calm) {
            return Ok(());
        }
        if self.deletion.is_some() {
            self.continue_deletion(now)?;
        } else if self.is_round_over() {
            self.end_round(now)?;
            self.begin_next(now)?;
        }
        for client in 0..CALLERS {
            match (&self.clients[client].link, &self.clients[client].attempt) {
                (Link::Closed { until }, _)
                    if *until <= now && (self.deletion.is_none() || client == BACKEND) =>
                {
                    self.clients[client].link = Link::Opening;
                    self.steps.push_back((client, Step::Open));
                }
                (Link::Ready, Some(Attempt { sent: Err(due), .. })) if *due <= now => self.send(client),
                _ => {}
            }
        }
        Ok(())
    }

    /// Begins what follows a judged round.
    fn begin_next(&mut self, now: u64) -> Verdict {
        if self.continue_script(now)? {
            return Ok(());
        }
        if self.is_deletion_due(now) {
            self.begin_deletion(now);
        } else {
            self.begin_calls(now);
        }
        Ok(())
    }

    fn begin_calls(&mut self, now: u64) {
        if !self.take_turn(now) {
            return;
        }

        let has_features = matches!(self.clients[0].link, Link::Ready) && !self.clients[0].is_early;
        if self.setup.has_terminal && has_features && !self.is_under_repair() && self.generator.percent(3) {
            return self.begin_visit(now);
        }
        for _ in 0..CHOICES_MAX {
            if self.is_round_over() {
                self.begin_round(now);
            }
        }
    }

    fn end_round(&mut self, now: u64) -> Verdict {
        let skew = self.setup.skew.map_or(u64::MAX, |skew| skew.as_nanos() as u64);
        let when = When { earliest: self.began.saturating_sub(skew), latest: now.saturating_add(skew) };
        self.add_executions();
        let seen = std::mem::take(&mut self.seen);
        self.note_probe_answer(&seen, now)?;
        self.auditor.judge_round(&self.setup, &seen, when)?;
        seen.iter().for_each(|it| self.cover(it));

        // A fork ends a round early, and its unanswered writes continue in the next.
        if self.attempts().next().is_none() {
            self.began = now;
            self.setup.tables.round_began = now;
        }
        Ok(())
    }

    fn begin_round(&mut self, now: u64) {
        let first = self.generator.below(CALLERS as u64) as usize;
        let count = 2 + self.generator.below(CALLERS as u64 - 1) as usize;
        let first = if self.setup.floods_keys && self.generator.percent(60) { 0 } else { first };
        for index in (first..first + count).map(|index| index % CALLERS) {
            let (client, state) = (&self.clients[index], self.auditor.shards.latest());
            let is_revoked = state.is_revoked(&client.login.token.subject, client.login.token.issued);
            if !matches!(client.link, Link::Ready) || self.setup.calls == 0 {
                continue;
            }
            if is_revoked
                || self.generator.percent(if client.is_early && self.pace.release == Release::Current {
                    30
                } else {
                    2
                })
                || (client.is_early && !self.has_early_calls())
            {
                // The edge closes a connection whose token is revoked, but cannot close a request.
                if !is_revoked || self.setup.stateless.contains(&index) {
                    self.hang_up(index, now, None);
                }
                continue;
            }
            let (setup, auditor, &Client { ref login, ref floors, body_max, frame_max, .. }) =
                (&self.setup, &self.auditor, client);
            let ms = (now / MILLISECOND).saturating_add_signed(client.offset);
            let choose = if client.is_early { Generator::choose_early } else { Generator::choose };
            let call = choose(
                &mut self.generator,
                Context { setup, auditor, client: index, login, now: ms, floors, body_max, frame_max },
            );
            let mut others = self.clients.iter().filter_map(|client| client.attempt.as_ref());
            let writes =
                others.clone().filter(|it| it.call.is_write()).count() + usize::from(call.is_write());
            if writes <= ROUND_WRITES_MAX
                && !others.any(|it| it.call.excludes(&call) || call.excludes(&it.call))
                && !self.disturbs_doubts(&call)
                && !self.auditor.uncompared.concern(&call)
            {
                self.clients[index].attempt = Some(Attempt { call, sent: Err(0), follows_unknown: false });
                self.setup.calls -= 1;
            }
        }
    }

    fn send(&mut self, client: usize) {
        self.last_id += 1;
        let Client { attempt: Some(attempt), login, .. } = &mut self.clients[client] else { return };
        (attempt.sent, attempt.call.login) = (Ok(self.last_id), login.clone());
        attempt.call.is_retry = attempt.follows_unknown;
        let call = attempt.call.clone();
        let mut frame = json!({"id": self.last_id, call.method: call.members});
        call.acting.iter().for_each(|user| frame["as"] = json!(user));
        call.new_token.iter().for_each(|token| frame[call.method]["token"] = self.token(token).into());
        self.steps.push_back((client, Step::Send(frame)));
        self.setup.tables.count_key(&call);
        self.seen.push(Seen::Sent(call));
    }

    /// Reports that a connection has ended, or could not be opened.
    pub fn closed(&mut self, client: usize, now: u64) {
        if client == TERMINAL { self.end_visit(now, None) } else { self.on_closed(client, now, None) }
    }

    fn hang_up(&mut self, client: usize, now: u64, error: Option<String>) {
        self.steps.push_back((client, Step::Close));
        self.on_closed(client, now, error);
    }

    fn on_closed(&mut self, index: usize, now: u64, error: Option<String>) {
        let client = &mut self.clients[index];
        client.link = Link::Closed { until: now + BACKOFF / 4 };
        self.openings.note_closed(index);
        self.seen.push(Seen::Closed(index, client.login.clone(), error));
        match &client.attempt {
            Some(attempt) if !attempt.call.is_write() => client.attempt = None,
            Some(Attempt { sent: Ok(_), .. }) => self.retry(index, now, true),
            _ => {}
        }
    }

    /// Handles an attempt that has no final answer. During faults, a read is given up.
    fn retry(&mut self, client: usize, now: u64, may_have_effect: bool) {
        let is_needed = |it: &Attempt| (it.call.is_write() || self.is_calm) && it.call.mistake.is_none();
        let Some(attempt) = self.clients[client].attempt.take().filter(is_needed) else { return };

        let may_have_effect = may_have_effect && attempt.call.is_write();
        if may_have_effect && !self.can_repeat(&attempt.call) {
            return self.note_doubt(attempt.call, None, now);
        }

        // The pause grows with the round.
        let due = now + now.saturating_sub(self.began).min(BACKOFF);
        let follows_unknown = attempt.follows_unknown || may_have_effect;
        self.clients[client].attempt = Some(Attempt { sent: Err(due), follows_unknown, ..attempt });
    }

    /// Stops repeating a client's call.
    fn give_up_call(&mut self, client: usize, now: u64) {
        if let Some(attempt) = self.clients[client].attempt.take().filter(|it| it.follows_unknown) {
            self.note_doubt(attempt.call, None, now);
        }
    }

    fn next_scene(&mut self, now: u64) {
        self.setup.deletes_at_end &= self.setup.calls > 0;
        self.has_lost_tenant |=
            self.seen.iter().any(|it| matches!(it, Seen::Sent(call) if call.is_set("all")));
        if self.has_lost_tenant {
            self.excuse("model-loses-tenant");
        }

        self.erased_texts = self.erased_texts().map(str::to_owned).collect();
        self.doubts.clear();
        self.executions.clear();
        self.script.cancel();
        self.openings.note_closed(BACKEND);
        self.forks.repeat = None;

        self.scene += 1;
        self.generator.begin_scene(self.scene);
        self.setup.has_earlier_rooms = true;
        (self.auditor, self.seen, self.steps) = (Auditor::new(), Vec::new(), VecDeque::new());
        (self.visit, self.deletion) = (None, None);
        self.steps.push_back((TERMINAL, Step::Close));
        for (index, client) in self.clients.iter_mut().enumerate() {
            (client.link, client.attempt) = (Link::Closed { until: now + BACKOFF }, None);
            self.steps.push_back((index, Step::Close));
        }
    }

    /// Reports a frame from the server, in the form of JSON.
    pub fn received(&mut self, index: usize, frame: &Value, now: u64) {
        if let Some(line) = frame.as_str() {
            return self.on_line(line, now);
        }
        let (client, error) = (&mut self.clients[index], frame.get("error"));
        match (json::number(&frame["id"]), error) {
            (None | Some(CONNECT_ID), Some(error)) => {
                self.on_login_error(index, error);
                let pause = if error["temporary"] == true { BACKOFF } else { 0 };
                self.hang_up(index, now + pause, Some(error.text("name").into()));
            }
            (Some(PREMATURE_ID), Some(error))
                if error["name"] == "not_connected" || error["temporary"] == true =>
            {
                self.covered.insert(format!("error.{}", error.text("name")));
            }
            (Some(PREMATURE_ID), _) => {
                self.verdict = Err(Violation(format!("a command before `connect` got {frame}")));
            }
            (Some(CONNECT_ID), None) => self.on_login(index, &frame["connect"], now),
            (None, None) => {
                for kind in ["event", "summary", "live"] {
                    client.floors.raise(&frame["push"][kind]);
                }
                self.seen.extend(frame.get("push").map(|push| Seen::Pushed(index, push.clone())));
            }
            (Some(id), _) if client.attempt.as_ref().is_some_and(|it| it.sent == Ok(id)) => {
                self.on_answer(index, frame, now);
            }
            (Some(id), _) if self.openings.awaits(id) => self.on_departure_answer(frame, now),
            (Some(id), _) => panic!("client {index} has no command {id} in flight: {frame}"),
        }
    }

    fn on_temporary_error(&mut self, index: usize, name: &str, now: u64) {
        self.covered.insert(format!("error.{name}"));
        let client = &self.clients[index];
        let Attempt { call, .. } = client.attempt.as_ref().expect("it was matched");

        if let Some(exception) = self.lasting_refusal(call, name, client.is_early) {
            self.excuse(exception);
            self.give_up_call(index, now);
            self.script.give_up_read();
            return;
        }

        if name == "behind" && call.method == "receipt" && self.is_calm && self.setup.has_cut_edges {
            self.clients[index].attempt = None;
            return self.excuse("receipt-without-majority");
        }

        // A full key table takes no key from the future, and an edge's clock may be minutes ahead.
        let is_ahead = name == "overloaded" && call.key_time() > Some(now / MILLISECOND + KEY_WAIT_MS);
        self.retry(index, now, !WITHOUT_EFFECT.contains(&name));
        if is_ahead && self.obstacles.has_many_keys {
            self.excuse("key-ahead");
            self.give_up_call(index, now);
        }
    }

    fn on_answer(&mut self, index: usize, frame: &Value, now: u64) {
        let (error, name) = (frame.get("error"), frame["error"].text("name"));
        // The model judges slow mode, and erasures may wait for a checkpoint that only other traffic brings.
        if frame["error"]["temporary"] == true && !["slow_mode", "too_many_erasures"].contains(&name) {
            return self.on_temporary_error(index, name, now);
        }
        let client = &mut self.clients[index];
        let Attempt { call, follows_unknown, .. } = client.attempt.take().expect("it was matched");
        let mut outcome = error.map_or_else(|| Ok(frame[call.method].clone()), |error| Err(error.clone()));
        client.floors.raise(&frame[call.method]);
        if let Some(token) = call.new_token.as_ref().filter(|_| outcome.is_ok()) {
            client.login.token = token.clone();
        }

        // The order's key may have been forgotten since an attempt that has begun the deletion.
        if call.method == "user_delete"
            && let Some(result) = self.take_executed_order(&call)
            && follows_unknown
        {
            outcome = outcome.or(Ok(result));
        }

        let doubt = follows_unknown.then(|| (call.clone(), outcome.clone()));
        let may_be_resent = self.evicted_at > self.began || now.saturating_sub(self.began) >= RESEND;
        let follows_unknown = follows_unknown || may_be_resent;
        self.seen.push(Seen::Answered(call, Answer { outcome, follows_unknown }));
        if let Some((call, outcome)) = doubt {
            self.note_doubt(call, Some(&outcome), now);
        }
    }
}
