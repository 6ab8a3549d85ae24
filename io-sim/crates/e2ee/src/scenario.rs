//! The course of a scenario: random actions, and then a calm round in which every device writes to every other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tigerchat_e2ee_core::answers::Answer;
use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{Cause, Command, Event, Failure, Options, Output, Write};

use crate::backend::{Backend, Log, Written};
use crate::checkers::{Exclusion, Ledger, Verdict, custody, delivery, integrity};
use crate::departure::INVITEE;
use crate::history::Succession;
use crate::host::Host;
use crate::impostor::Impostor;
use crate::link::{Network, bytes, number};
use crate::pace::Pace;

pub(crate) const USERS: [&str; 4] = ["ada", "bob", "cy", "eve"];
const ACTIONS: u32 = 120;
const ACTION_MS: u64 = 80;
/// Devices are told a faster time, so that their pauses fit into a run.
const SPEED: u64 = 8;
const LINKING_DELAY_MS: u64 = 300;
/// Long enough for other messages to take the sequence numbers that a fork has lost.
const LATE_RETURN_MS: u64 = 4_000;
const CALM_PHASE_MS: u64 = 40_000;

/// The cryptography under test.
pub trait Suite {
    type Crypto: Crypto;
    /// Small enough that some commits need several handshakes.
    const PART_BYTES: usize;

    fn crypto(&self) -> Self::Crypto;

    /// Names the key of a message, if that can be told from outside. Otherwise its reuse shows as an unreadable message.
    fn generation(&self, _message: &[u8]) -> Option<String> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Creation,
    Actions,
    /// All users become members, and all commands end.
    Healing,
    Joining,
    Greeting,
    /// All devices read to the head, and get what they have missed.
    Reading,
    Audit,
    /// All devices but one are lost, and new devices register.
    Departure,
    /// The new devices get what the survivor can supply.
    Supplying,
}

pub struct Scenario<S: Suite> {
    pub(crate) suite: S,
    pub(crate) users: [String; 4],
    pub(crate) hosts: Vec<Host<S::Crypto>>,
    pub(crate) backend: Backend,
    pub(crate) ledger: Ledger,
    pub(crate) succession: Succession,
    /// The number of the first draft that each member must read.
    pub(crate) members: BTreeMap<String, usize>,
    pub(crate) is_changing_members: bool,
    pub(crate) user_with_other_rights: Option<String>,
    /// For each user, the errors that their bans, mutes and roles may cause.
    pub(crate) expected_refusals: BTreeMap<String, BTreeSet<&'static str>>,
    pub(crate) recovery_keys: BTreeMap<String, String>,
    pub(crate) is_hostile: bool,
    pub(crate) impostor: Option<Impostor>,
    pub(crate) has_older_stores: bool,
    has_departure: bool,
    /// The device that is about to go offline with edits from before a fork.
    late_host: Option<usize>,
    pub(crate) now: u64,
    /// How far the devices' clocks have jumped.
    pub(crate) leap: u64,
    counts: BTreeMap<&'static str, u64>,
    random: ChaCha8Rng,
    phase: Phase,
    /// The time of the next action, or the deadline of a calm phase.
    due: u64,
    /// A wait for owed texts has reached its deadline.
    are_answers_overdue: bool,
    actions_left: u32,
    pace: Pace,
    serial: u64,
    earlier_log: Log,
}

impl<S: Suite> fmt::Debug for Scenario<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scenario").field("phase", &self.phase).finish_non_exhaustive()
    }
}

impl<S: Suite> Scenario<S> {
    /// Its names have the seed, so several can share a cluster.
    pub fn new(suite: S, seed: u64) -> Self {
        Self::create(suite, seed, false)
    }

    pub(crate) fn create(suite: S, seed: u64, has_departure: bool) -> Self {
        let users = USERS.map(|it| format!("{it}{seed}"));
        let mut it = Self {
            suite,
            members: users.iter().map(|it| (it.clone(), 0)).collect(),
            users,
            hosts: Vec::new(),
            backend: Backend::default(),
            ledger: Ledger::default(),
            succession: Succession::new(seed),
            is_changing_members: false,
            user_with_other_rights: None,
            expected_refusals: BTreeMap::new(),
            recovery_keys: BTreeMap::new(),
            is_hostile: seed % 2 == 1,
            has_older_stores: seed % 4 >= 2,
            has_departure,
            impostor: None,
            late_host: None,
            now: 0,
            leap: 0,
            counts: BTreeMap::new(),
            random: ChaCha8Rng::seed_from_u64(seed),
            phase: Phase::Creation,
            due: CALM_PHASE_MS,
            are_answers_overdue: false,
            actions_left: ACTIONS,
            pace: Pace::default(),
            serial: 0,
            earlier_log: Log::new(),
        };
        it.backend.room = format!("room{seed}");
        it.ledger.has_retention = seed.is_multiple_of(5);
        it.create_room();
        it.users.clone().iter().for_each(|user| it.add_host(user, Options::default()));
        it
    }

    /// Puts back older stores at any moment, which otherwise only half of the seeds do.
    pub fn enable_older_stores(&mut self) {
        self.has_older_stores = true;
    }

    fn create_room(&mut self) {
        let retain_bytes = if self.ledger.has_retention { 3 * S::PART_BYTES / 2 } else { 0 };
        let mut members = self.users.to_vec();
        members.extend(self.has_departure.then(|| INVITEE.into()));
        self.backend
            .create_room(json!({"encrypted": true, "members": members, "retain_bytes": retain_bytes}));
    }

    #[must_use]
    pub fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.counts
    }

    /// Returns whether it has ended. `now` is in milliseconds.
    pub fn tick(&mut self, network: &mut dyn Network, now: u64) -> Verdict<bool> {
        self.now = now;
        if let Some(at) = self.late_host.take() {
            let until = now + self.below(LATE_RETURN_MS);
            self.hosts[at].link.close(network, until);
        }

        if let Some(written) = self.backend.step(network, now) {
            self.on_written(&written);
            self.continue_impostor(&written);
        }
        for at in 0..self.hosts.len() {
            self.delay_linking(network, at);
            let (host, clock) = (&mut self.hosts[at], now * SPEED + self.leap);
            if let Some(output) = (!host.has_stopped)
                .then(|| host.step(network, (now, clock), || self.suite.crypto()))
                .flatten()
            {
                self.on_output(network, at, output)?;
            }
        }
        if self.phase != Phase::Actions {
            return self.advance(network);
        } else if self.actions_left == 0 {
            (self.phase, self.due) = (Phase::Healing, now + CALM_PHASE_MS);
            self.backend.write(None, "room_update", json!({"retain_bytes": 0}));
            self.users.clone().iter().for_each(|user| self.admit(user));
        } else if now >= self.due && !self.pace.holds_back(self.actions_left) {
            self.actions_left -= 1;
            self.due = now + self.below(ACTION_MS) + self.pace.delay(self.actions_left, ACTION_MS / 2);
            self.act(network);
        }
        Ok(false)
    }

    /// A device that waits to be linked makes a new identity if a fork has lost the registrations of all others. So it stays
    /// offline until its user's first device has registered again.
    fn delay_linking(&mut self, network: &mut dyn Network, at: usize) {
        let host = &self.hosts[at];
        let is_offline = (self.now + 1..u64::MAX).contains(&host.link.deadline(0));
        if self.ledger.forks == 0 || host.is_ready || !host.options.link || is_offline {
            return;
        }

        let first = &self.hosts[self.first_device(at)];
        if !first.absences.is_registered(&first.store) {
            self.hosts[at].link.close(network, self.now + LINKING_DELAY_MS);
            self.ledger.exceptions().push("device-links-later-after-fork");
        }
    }

    /// Begins the next phase once all is done.
    fn advance(&mut self, network: &mut dyn Network) -> Verdict<bool> {
        if self.pace.has_faults() {
            self.due = self.now + CALM_PHASE_MS;
        }
        let busy = self
            .hosts
            .iter()
            .find(|it| !it.commands.is_empty() && !it.is_revoked && (it.is_ready || !it.options.link));
        let busy =
            busy.or(self.succession.successor.map(|at| &self.hosts[at]).filter(|it| !it.commands.is_empty()));
        if busy.is_some() || !self.backend.is_idle {
            let waiting = || busy.map(|it| format!("{} {} waits for {:?}", it.user, it.id, it.commands));
            return integrity::check_progress(self.now < self.due, || {
                format!("{:?}: {:?}", self.phase, waiting())
            })
            .and(Ok(false));
        }

        if self.awaits_answers() {
            if self.now >= self.due {
                self.are_answers_overdue = true;
            } else if self.poll_answers() {
                return Ok(false);
            }
        }

        self.due = self.now + CALM_PHASE_MS;
        if self.phase == Phase::Reading && !self.advance_succession()? {
            return Ok(false);
        }

        self.end_phase(network)
    }

    /// The succession resumes a paused backup, which can bring a text that no device had. So answers are awaited after it too.
    /// A run has no time to wait twice for a text that never comes.
    fn awaits_answers(&self) -> bool {
        match self.phase {
            Phase::Reading => !self.succession.is_under_way() && !self.are_answers_overdue,
            Phase::Supplying => true,
            _ => false,
        }
    }

    /// Returns whether it was the last phase.
    fn end_phase(&mut self, network: &mut dyn Network) -> Verdict<bool> {
        let live = Vec::from_iter((0..self.hosts.len()).filter(|at| self.hosts[*at].is_live()));
        self.phase = match self.phase {
            Phase::Creation | Phase::Actions => {
                self.due = self.now;
                Phase::Actions
            }
            Phase::Healing => {
                live.into_iter().for_each(|at| self.send(at, 0, false));
                Phase::Joining
            }
            Phase::Joining => {
                self.ledger.calm_from = self.ledger.drafts.len();
                live.into_iter().for_each(|at| self.send(at, 0, false));
                self.retry_all_keys();
                Phase::Greeting
            }
            Phase::Greeting => {
                live.into_iter()
                    .for_each(|at| self.command(at, Command::Sync(self.backend.room.clone(), None)));
                Phase::Reading
            }
            Phase::Reading => {
                self.earlier_log = self.backend.reread();
                Phase::Audit
            }
            Phase::Audit => {
                let logs = (&self.earlier_log, &self.backend.log);
                self.counts.insert(
                    "deliveries that were required",
                    self.ledger.finish(&self.suite, &self.hosts, &self.members, logs)?,
                );
                if !self.has_departure {
                    return Ok(true);
                }
                self.depart(network);
                Phase::Departure
            }
            Phase::Departure => {
                live.into_iter().for_each(|at| self.send(at, 0, false));
                Phase::Supplying
            }
            Phase::Supplying => {
                let held = self.ledger.check_departure(&self.audit())?;
                self.counts.insert("texts that an invitee has got", held);
                return Ok(true);
            }
        };
        Ok(false)
    }

    fn audit(&self) -> delivery::Audit<'_, S::Crypto> {
        let current = &self.backend.log;
        let seen = if self.phase > Phase::Audit { &self.earlier_log } else { current };
        delivery::Audit { hosts: &self.hosts, members: &self.members, seen, current }
    }

    /// Returns whether a text is still owed. Copies are asked for last, so that this masks no missing ask.
    fn poll_answers(&mut self) -> bool {
        let owed = self.ledger.owed(&self.audit());

        if owed.iter().all(|it| it.needs_copy)
            && let Some(next) = owed.iter().find(|it| !self.ledger.asked_again.contains(it))
        {
            self.ledger.asked_again.extend(owed.iter().filter(|it| it.host == next.host));
            self.ledger.exceptions().push("device-asks-again-for-copy");
            self.command(next.host, Command::AskAgain(self.backend.room.clone()));
        }
        !owed.is_empty()
    }

    /// The host may crash before or after it has stored the writes.
    fn on_output(&mut self, network: &mut dyn Network, at: usize, output: Output) -> Verdict {
        custody::check_writes(&self.hosts[at], &output.writes)?;

        // A device registers only once, in few steps. That record also has the announcements that the device owes.
        let is_registration = |it: &Write| matches!(it, Write::Put { key, .. } if key == "registration");
        let odds = if output.writes.iter().any(is_registration) {
            3
        } else if self.hosts[at].is_ready {
            60
        } else {
            8
        };
        let crashes = self.phase == Phase::Actions && !output.writes.is_empty() && self.below(odds) == 0;
        if !crashes || self.below(2) == 0 {
            self.hosts[at].has_stopped = output.events.iter().any(|it| matches!(it, Event::Stopped { .. }));
            self.backend.is_stale |= !output.writes.is_empty();
            self.hosts[at].store.note_sources(&output, self.now);
            for write in output.writes {
                if let Write::Text { text } = &write {
                    self.count(if text.body.is_some() { "texts read" } else { "unreadable entries" });
                    self.ledger.on_text(&self.hosts[at], text)?;
                }
                self.hosts[at].store.apply(write);
            }

            let host = &mut self.hosts[at];
            host.must_announce = host.must_announce && !host.store.has_joined_group();
        }
        if crashes {
            self.count("crashes of devices");
            self.hosts[at].crash(network, self.now);
            return Ok(());
        }

        let host = &mut self.hosts[at];
        if host.has_stopped {
            host.link.close(network, u64::MAX);
        }
        if let Some((_, Some(_))) = host.device.as_ref().and_then(|it| it.position(&self.backend.room)) {
            host.absences.on_current(&host.store);
        }
        self.ledger.on_position(host, &self.backend.room)?;
        output.reads.iter().for_each(|read| host.read(read));
        for call in &output.calls {
            self.ledger.on_call(&self.suite, &self.hosts[at], call)?;
            self.check_backup_call(at, call)?;
            self.hosts[at].call(network, call);
            if call.method == "handshake"
                && let Some(answer) = Answer::decode(&bytes(&call.params["data"]))
            {
                self.ledger.on_answer(&self.hosts[at], &answer)?;
                self.count("answers");
            }
        }
        output.events.into_iter().try_for_each(|event| self.on_event(at, event))
    }

    fn on_event(&mut self, at: usize, event: Event) -> Verdict {
        self.on_history_event(at, &event, self.phase <= Phase::Actions);
        match event {
            Event::Done { id, outcome } => return self.on_outcome(at, &id, outcome),
            Event::Approval { room, readers } => self.command(at, Command::Approve(room, readers, true)),
            Event::LinkCode { code } if self.phase == Phase::Actions => {
                self.command(self.first_device(at), Command::Link(code));
            }
            Event::Ignored { .. } => self.count("ignored handshakes"),
            Event::Rejoining { .. } => self.count("rejoins"),
            Event::Stopped { error } => {
                return integrity::check_progress(self.hosts[at].is_revoked, || {
                    format!("a device has stopped: {error}")
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// A draft with a key is judged like any other, unless its key was used.
    fn on_outcome(&mut self, at: usize, id: &str, outcome: Result<Value, Failure>) -> Verdict {
        let command = self.hosts[at].commands.remove(id);
        if self.excuses_failed_flush(at, command.as_ref(), &outcome)
            || self.repeat_paused_flush(at, command.as_ref(), &outcome)
        {
            return Ok(());
        }
        let Some(Command::SendWith(draft, _)) = command else { return self.on_done(at, command, outcome) };

        if self.ledger.on_keyed_outcome(&self.hosts[at], &draft, &outcome, self.leap)? {
            return Ok(());
        }
        self.on_done(at, Some(Command::Send(draft)), outcome)
    }

    fn on_done(&mut self, at: usize, command: Option<Command>, outcome: Result<Value, Failure>) -> Verdict {
        let has_revoked = self.hosts.iter().any(|it| it.is_revoked && it.user == self.hosts[at].user);
        let (host, next) = (&mut self.hosts[at], self.ledger.drafts.len());
        match (command, outcome) {
            (Some(Command::Describe), Ok(description)) if description["outstanding"] == true => {
                self.command(at, Command::Ready);
            }
            (Some(command @ Command::Revoke(_)), Err(error))
                if error.is(Cause::RoomsOutstanding) || error.is(Cause::RevocationPending) =>
            {
                self.command(at, command);
            }
            (Some(logout), Err(error)) if error.is(Cause::HistoryUnsaved) => self.force_logout(at, logout),
            (Some(Command::Describe | Command::Ready), Ok(description)) => {
                delivery::check_ready(host)?;
                host.is_ready = self.phase <= Phase::Healing || self.phase == Phase::Departure;
                host.reads_from = next;
                self.recovery_keys.insert(
                    host.user.clone(),
                    description["recovery_key"].as_str().expect("it has one").into(),
                );
            }
            (Some(Command::Send(draft)), Ok(position)) => {
                self.ledger.check_parent(host, &draft)?;
                let draft = self.ledger.on_sent(&draft, &position);
                host.absences.on_sent(
                    draft,
                    number(&position["seq"]),
                    number(&host.store.room_state()["seq"]),
                );
            }
            (Some(Command::Revoke(device)), Ok(_)) => {
                self.ledger.exclude(&device, Exclusion::FromDraft(next));
                self.count("revocations");
            }
            // The command has removed the device, and is repeated on an older store that has never known it.
            (Some(Command::Revoke(device)), Err(error))
                if error.is(Cause::DeviceUnknown)
                    && host.was_restored
                    && !host.store.records["registration"].contains(&device) =>
            {
                self.count("revocations that an older store has forgotten");
            }
            (Some(Command::Send(_)), Err(error)) if self.ledger.excuses_unsent(host, &error) => {}
            (Some(Command::Link(_)), Ok(_)) => self.count("links"),
            // A crash has repeated the command after the revocation. The server refuses it if the device has not heard of that.
            (Some(Command::Link(_)), Err(error))
                if has_revoked && (error.is(Cause::LinkCodeInvalid) || error.name == "forbidden") => {}
            (Some(Command::Export(_)), Ok(Value::String(archive))) if self.phase == Phase::Actions => {
                let newest = self
                    .hosts
                    .iter()
                    .rposition(|it| it.user == self.hosts[at].user && it.is_live())
                    .unwrap_or(at);
                self.command(newest, Command::Import(archive, None));
                self.count("archives");
            }
            (Some(command), Err(error)) if !host.is_revoked => {
                let is_of_race = ["not_member", "parent_unknown", "message_erased", "position_gone"]
                    .contains(&&*error.name);
                let is_of_rights =
                    self.expected_refusals.get(&host.user).is_some_and(|it| it.contains(&*error.name));
                let is_of_fork = self.ledger.forks > 0 && names_what_is_lost(&command, &error);
                integrity::check_progress(
                    self.phase <= Phase::Healing && (is_of_race || is_of_rights || is_of_fork),
                    || format!("{command:?} has failed: {error}"),
                )?;
            }
            _ => {}
        }
        Ok(())
    }

    fn on_written(&mut self, written: &Written) {
        let Written { command: write, reply, was_repeated } = written;
        let role = write["member_set"]["role"].as_str();
        let removal = if role == Some("banned") { "member_set" } else { "member_remove" };

        if let Some(user) = write[removal]["user"].as_str() {
            self.is_changing_members = false;
            self.ledger.on_removal(user, &reply[removal]);
            self.count("removals");
        } else if let Some(user) = role.and(write["member_set"]["user"].as_str()) {
            self.is_changing_members = false;
            // A fork has undone the user's return, or the operator has repeated a lost removal.
            if self.ledger.forks > 0 && (*was_repeated || reply["member_set"]["duplicate"] != true) {
                self.members.remove(user);
            }
            self.members.entry(user.into()).or_insert(self.ledger.drafts.len());
            self.ledger.readmit(user, number(&reply["member_set"]["seq"]));
        } else if write["erase"].is_object() {
            self.ledger.on_erasure(number(&write["erase"]["seq"]));
        } else if write["as"].is_string() && reply["error"].is_null() {
            self.count("hostile entries");
            if write["publish"].is_object() {
                self.ledger.on_planted(&reply["publish"]);
            }
        }
    }

    /// A user's first device is never revoked.
    pub(crate) fn first_device(&self, at: usize) -> usize {
        self.users.iter().position(|it| *it == self.hosts[at].user).expect("it is a user's")
    }

    pub(crate) fn command(&mut self, at: usize, command: Command) {
        self.serial += 1;
        self.hosts[at].command(format!("{:08}", self.serial), command);
    }

    pub(crate) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    pub(crate) fn pick<T>(&mut self, mut items: Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len() as u64) as usize))
    }
}

/// Whether a command may have failed because a fork has taken its room, its parent or its device away.
fn names_what_is_lost(command: &Command, error: &Failure) -> bool {
    match &*error.name {
        "room_unknown" | "room_deleted" => true,
        "device_unknown" => matches!(command, Command::Revoke(_)),
        // Another entry may have the parent's position now.
        "position_ahead" | "position_retracted" | "forbidden" | "not_erasable" => {
            matches!(command, Command::Send(draft) if draft.parent > 0)
        }
        _ => false,
    }
}

/// What a cluster with faults needs.
impl<S: Suite> Scenario<S> {
    /// The share of its actions that it has taken, in percent.
    #[must_use]
    pub fn progress(&self) -> u32 {
        100 - (100 * self.actions_left).div_ceil(ACTIONS)
    }

    /// The cluster has a new id, and may have lost anything. All connections have ended.
    pub fn on_restore(&mut self) {
        self.count("restores of the cluster");
        if self.phase == Phase::Actions && self.ledger.forks == 0 {
            self.late_host = self.queue_edits();
        }

        self.ledger.forks += 1;
        for host in &mut self.hosts {
            host.absences.on_fork();
            host.must_announce = false;
            self.ledger.on_interrupted(host.commands.values());
        }

        self.backend.reread();
        self.create_room();
    }

    /// When it needs its next tick, unless a frame arrives before then.
    #[must_use]
    pub fn deadline(&self) -> u64 {
        let clock = self.now * SPEED + self.leap;
        let running = self.hosts.iter().filter(|it| !it.has_stopped);
        let hosts = running.map(|it| it.link.deadline(self.now + it.sleeps_for(clock).div_ceil(SPEED)));
        let action = (!self.pace.holds_back(self.actions_left)).then_some(self.due);
        hosts.chain(action).fold(self.backend.deadline(), u64::min)
    }

    pub fn set_pace(&mut self, pace: Pace) {
        self.pace = pace;
    }

    /// The name of an exception for each result that was excused since the last call.
    pub fn take_exceptions(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.ledger.exceptions())
    }
}
