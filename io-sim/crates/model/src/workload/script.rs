//! The backend's probes. Each is a round of its own, and the other clients make no calls meanwhile.
//!
//! Invariant: a read of an audit is repeated until it has an answer, unless it waits for peers or for an upgrade.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::{Attempt, BACKEND, BACKOFF, CALLERS, Link, Release, Remark, Workload};
use crate::auditor::Seen;
use crate::call::{Answer, Call};
use crate::json;
use crate::probes::departure::Departure;
use crate::probes::{self, Probe, inventory};
use crate::{Verdict, require};

/// The failures of one read after which the backend tries another connection.
const TRIES_PER_CONNECTION: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Script {
    probes: VecDeque<Probe>,
    /// How often the first probe was sent.
    tries: u32,
    is_audit_due: bool,
    are_restrictions_due: bool,
    /// The backend's login was made for the script.
    has_login: bool,
    /// An audit has begun, and the driver has yet to restart an edge for it.
    wants_restart: bool,
    /// The backend's edge has started during the audit, and so has read all revocations.
    is_edge_new: bool,
    /// Makes keys unique.
    serial: u64,
}

impl Script {
    pub(super) fn is_pending(&self) -> bool {
        !self.probes.is_empty() || self.is_audit_due || self.are_restrictions_due
    }

    /// Drops the probes, because the state that they were planned for is gone.
    pub(super) fn cancel(&mut self) {
        *self = Self { serial: self.serial, ..Self::default() };
    }

    pub(super) fn renew_login(&mut self) {
        self.has_login = false;
    }

    pub(super) fn advance(&mut self) {
        self.probes.pop_front();
        self.tries = 0;
    }

    pub(super) fn prepend(&mut self, probes: Vec<Probe>) {
        self.probes = probes.into_iter().chain(self.probes.drain(..)).collect();
        self.tries = 0;
        self.has_login = false;
    }

    /// Leaves out a read whose temporary error may last for the whole run.
    pub(super) fn give_up_read(&mut self) {
        if self.tries > 0 {
            self.advance();
        }
    }
}

/// The call for the page that follows a result.
fn next_page(call: &Call, page: &Value) -> Option<Call> {
    let (name, value) = match call.method {
        "history"
            if page["older"] == true && !["thread", "from", "since_time"].iter().any(|it| call.gives(it)) =>
        {
            ("before", &json::items(&page["messages"]).first()?["seq"])
        }
        "changes" | "user_export" if page["more"] == true => ("after", &page["cursor"]),
        "users" | "devices" if page["more"] == true => {
            ("users", &call.names("users").skip(json::items(&page["users"]).len()).collect::<Value>())
        }
        _ => return None,
    };

    let mut next = call.clone();
    next.members[name] = value.clone();
    Some(next)
}

#[doc(hidden)]
impl Workload {
    /// The client that makes the probes.
    pub const PROBER: usize = BACKEND;

    /// Reads all that the model knows and tries all that it forbids, after this round.
    pub fn audit(&mut self) {
        self.script.is_audit_due = true;
    }

    /// Whether an audit is due or running. The end of its scene cancels it.
    #[must_use]
    pub fn is_auditing(&self) -> bool {
        let is_running = self.script.probes.iter().any(|it| matches!(it, Probe::Audited(_)));
        (self.script.is_audit_due || is_running) && !self.has_given_up()
    }

    /// Bans, erases, blocks and revokes after this round, on a new connection. A deletion that is due takes their place.
    pub fn restrict(&mut self) {
        self.script.are_restrictions_due = !(self.setup.deletes_in_faults && self.can_judge_deletion());
    }

    /// Whether an audit has begun since the last call. The driver should then restart an edge for the prober.
    pub fn take_restart(&mut self) -> bool {
        std::mem::take(&mut self.script.wants_restart)
    }

    /// Reports whether the prober is connecting to that edge.
    pub fn note_prober_edge(&mut self, is_restarted: bool) {
        self.script.is_edge_new = is_restarted && !self.script.wants_restart;
    }

    /// Whether blocks, devices or a deletion wait for [`Self::note_comparison`].
    #[must_use]
    pub fn awaits_comparison(&self) -> bool {
        match &self.deletion {
            _ if self.forks.is_expected => false,
            Some(deletion) => deletion.awaits_comparison(),
            None => !self.auditor.uncompared.is_empty() && !self.script.is_pending(),
        }
    }

    /// Reports that the edges have compared the tenant's shards since the last fork.
    pub fn note_comparison(&mut self) {
        match &mut self.deletion {
            Some(deletion) => deletion.note_comparison(),
            None => self.script.prepend(probes::resolve(&self.auditor.uncompared)),
        }
    }
}

impl Workload {
    /// Begins a round with the next probe, or waits for its connection. Returns false if no probe is left.
    pub(super) fn continue_script(&mut self, now: u64) -> Verdict<bool> {
        // The model knows only a part of the earlier rules.
        if self.pace.release == Release::Earlier {
            self.script.cancel();
        }

        if self.awaits_departure(now) {
            return Ok(true);
        }
        self.plan_opening();
        self.plan_probes()?;

        let Some(probe) = self.next_probe() else { return Ok(false) };
        if !matches!(self.clients[BACKEND].link, Link::Ready) {
            return Ok(true);
        }
        let is_usable = self.script.has_login
            && !self.clients[BACKEND].is_early
            && self.script.tries < TRIES_PER_CONNECTION;
        match probe {
            Probe::Call(call) | Probe::Resolve(call) if is_usable => self.send_probe(*call, now),
            Probe::Departure(call) if is_usable => self.send_departure(*call, now),
            _ => {
                self.script.tries = 0;
                self.hang_up(BACKEND, now, None);
            }
        }
        Ok(true)
    }

    /// Drops the probes that need no connection or cannot be made now, and returns the first other one.
    fn next_probe(&mut self) -> Option<Probe> {
        loop {
            if self.script.probes.is_empty() {
                self.script.probes.push_back(self.openings.probes.pop_front()?);
            }

            match self.script.probes[0].clone() {
                Probe::Audited(kinds) => {
                    self.covered.extend(kinds);
                    self.remarks.extend((!self.script.is_audit_due).then_some(Remark::Audited));
                }
                Probe::Call(call) => {
                    // The prober's own blocks can be in doubt too.
                    let call = Call { login: self.clients[BACKEND].login.clone(), ..*call };
                    let is_allowed =
                        |it: &Call| !self.auditor.uncompared.concern(it) && !self.disturbs_doubts(it);
                    if let Some(call) = probes::complete(&self.auditor, call).filter(is_allowed) {
                        return Some(Probe::Call(call.into()));
                    }
                }
                other => return Some(other),
            }
            self.script.advance();
        }
    }

    fn plan_audit(&mut self) -> Vec<Probe> {
        let reads = self.openings.departure.iter().flat_map(Departure::reads);
        let mut audit = Vec::from_iter(reads.map(|call| Probe::Departure(call.into())));
        audit.extend(probes::audit(&self.setup, &self.auditor, &mut self.generator));

        let mut kinds = inventory::present_kinds(&self.auditor);
        kinds.retain(|kind| self.openings.earlier_kinds.contains(kind));
        audit.push(Probe::Audited(kinds));
        audit
    }

    fn plan_probes(&mut self) -> Verdict {
        if self.script.is_audit_due && !self.has_unsettled_forks() {
            for loss in self.auditor.losses.iter().filter(|loss| !loss.is_audited) {
                loss.check_repeated(self.auditor.shards.latest())?;
            }

            // It covers what is left of an earlier audit.
            self.script.probes.clear();
            let audit = self.plan_audit();
            self.script.prepend(audit);
            self.auditor.losses.iter_mut().for_each(|loss| loss.is_audited = true);
            self.script.is_audit_due = false;
            self.script.wants_restart = true;
            self.script.is_edge_new = false;
        }

        if std::mem::take(&mut self.script.are_restrictions_due) {
            let state = self.auditor.shards.latest();
            self.script.prepend(probes::restrictions(&self.setup, state, &mut self.generator));
        }
        Ok(())
    }

    fn send_probe(&mut self, call: Call, now: u64) {
        let client = &mut self.clients[BACKEND];
        let mut call =
            Call { client: BACKEND, login: client.login.clone(), floors: client.floors.clone(), ..call };
        if call.takes_key() && call.key().is_none() {
            self.script.serial += 1;
            call.members["idempotency_key"] = json!(format!("probe {}", self.script.serial));
        }

        let due = if self.script.tries == 0 { now } else { now + BACKOFF };
        if call.is_write() {
            // Its round repeats it.
            self.script.advance();
        } else {
            self.script.tries += 1;
        }
        client.attempt = Some(Attempt { call, sent: Err(due), follows_unknown: false });
    }

    /// Gives the prober a token with all rights, or the revoked one that it is to try.
    pub(super) fn choose_probe_login(&mut self, index: usize, now: u64) {
        if index != BACKEND || self.clients[index].attempt.is_some() {
            return;
        }
        if self.script.probes.is_empty() {
            return self.script.renew_login();
        }

        let mut login = self.login(index, now);
        login.token.cap = None;
        self.script.has_login = true;
        if let Some(Probe::Login { subject, issued }) = self.script.probes.front() {
            login.token.subject.clone_from(subject);
            login.token.issued = *issued;
            self.script.has_login = false;
        }
        self.clients[index].login = login;
        self.raise_floors(index);
    }

    /// Makes a client's next connection see all that the model knows.
    fn raise_floors(&mut self, index: usize) {
        for (shard, op) in self.auditor.shards.ops().0 {
            self.clients[index].floors.raise(&json!({"shard": shard, "op": op}));
        }
    }

    /// Takes the answer to the first probe from a round that is about to be judged.
    pub(super) fn note_probe_answer(&mut self, seen: &[Seen], now: u64) -> Verdict {
        for it in seen {
            match (self.script.probes.front(), it) {
                (Some(Probe::Login { issued, .. }), Seen::Connected(BACKEND, login))
                    if login.token.issued == *issued =>
                {
                    require!(
                        !self.script.is_edge_new,
                        "a restarted edge accepts the revoked {:?}",
                        login.token
                    );
                    self.script.advance();
                }
                (Some(Probe::Login { issued, .. }), Seen::Closed(BACKEND, login, Some(error)))
                    if login.token.issued == *issued && error == "token_revoked" =>
                {
                    self.script.advance();
                }
                (Some(probe), Seen::Answered(call, Answer { outcome, .. }))
                    if self.script.tries > 0 && !call.is_write() =>
                {
                    let resolves = matches!(probe, Probe::Resolve(_));
                    self.script.advance();
                    let Ok(result) = outcome else { continue };

                    if resolves {
                        self.resolve(call, result, now)?;
                    } else if let Some(next) = next_page(call, result) {
                        self.script.probes.push_front(Probe::Call(next.into()));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn resolve(&mut self, call: &Call, result: &Value, now: u64) -> Verdict {
        self.auditor.shards.follow(&self.setup.splits)?;
        self.auditor.learn_repairs(call, result)?;
        if !self.auditor.uncompared.is_empty() {
            return Ok(());
        }

        // The ops of the repairs are not known, so no client may read a state from before this round.
        for client in 0..CALLERS {
            self.raise_floors(client);
            self.hang_up(client, now, None);
        }
        let calls = probes::try_blocked(self.auditor.shards.latest());
        self.script.probes.extend(calls.into_iter().map(|call| Probe::Call(call.into())));
        Ok(())
    }
}
