//! A process's turn: it handles its inbox, the simulator observes the result, and its effects are carried out.
//!
//! Invariant: effects are carried out one at a time, so a crash can fall between any two of them.

use tigerchat_core::io::DiskOp;
use tigerchat_core::types::{Address, EdgeId, Instant};
use tigerchat_core::vsr::diagnostics::marks::Marks;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::Command;

use crate::disk::Disk;
use crate::nemesis::crash_points::{Point, Side};
use crate::observe::history::What;
use crate::observe::observer::Progress;
use crate::world::links::SignedFrame;
use crate::world::network::Place;
use crate::world::process::{self, Act, Inbound, Role, TrapAt};
use crate::world::upkeep::Outgoing;
use crate::world::{Event, SHARD, World, zone_of};

impl World<'_> {
    /// Adds an input to a process's inbox. Inputs that arrive close together share a turn.
    pub(crate) fn inform(&mut self, place: Place, inbound: Inbound) {
        if self.processes[place].is_up() {
            let (turn, is_fixed) = (self.drawn.turn, self.is_scripted_presence_read(&inbound));
            let at = if is_fixed { self.now.after(turn) } else { self.soon(turn) };
            self.processes[place].inbox.push(inbound);
            self.plan_turn(place, at);
        }
    }

    pub(crate) fn plan_turn(&mut self, place: Place, at: Instant) {
        self.queue.plan_turn(place, at.max(self.processes[place].paused_until).max(self.now));
    }

    /// Runs an unscheduled turn, if the process is up and not paused. Returns whether it had effects.
    pub(crate) fn turn_now(&mut self, place: Place) -> bool {
        let awake = self.processes[place].is_up() && self.processes[place].paused_until <= self.now;
        awake && self.turn(place)
    }

    pub(super) fn turn(&mut self, place: Place) -> bool {
        if self.processes[place].paused_until > self.now {
            self.plan_turn(place, self.now);
            return false;
        }
        self.serve_agent_frames(place);
        let acts = self.processes[place].turn(self.now);
        let acted = acts.iter().any(|act| !matches!(act, Act::Flush));
        for from in std::mem::take(&mut self.processes[place].refused) {
            self.network.reset(from, place);
        }
        self.after_turn(place, acts);
        acted
    }

    pub(crate) fn after_turn(&mut self, place: Place, mut acts: Vec<Act>) {
        self.inject_refusals(&mut acts);
        self.follow_model_writes(place, &acts);
        self.observe_turn_for_clients(place, &acts);
        let transition_points = self.watch(place);
        transition_points.iter().for_each(|point| self.pass_point(place, *point, Side::Before));
        self.carry_out(place, acts);
        transition_points.iter().for_each(|point| self.pass_point(place, *point, Side::After));
        self.send_webhooks(place);
        self.send_removals(place);
        self.run_agent(place);
        self.turn_is_over(place);
        self.flush_outbox(place);
        if let Some(deadline) = self.processes[place].deadline() {
            self.plan_deadline(place, deadline);
        }
    }

    /// A deadline that stays in the past must not stop virtual time.
    pub(super) fn plan_deadline(&mut self, place: Place, deadline: Instant) {
        self.plan_turn(place, deadline.max(Instant(self.now.0 + 1_000)));
    }

    /// Observes a replica after its turn. Returns the status changes as crash points.
    fn watch(&mut self, place: Place) -> Vec<Point> {
        let Role::Replica(id) = self.processes[place].role else {
            self.watch_edge(place);
            return Vec::new();
        };
        let Some(state) = self.view_of(place) else { return Vec::new() };
        let progress = Progress {
            state,
            life: self.processes[place].life,
            is_current: self.is_current(place),
            is_mirror: self.is_copying(place),
        };
        let has_changed = self.watches[place].note_progress(progress);

        self.watch_wipe(place, &state);
        self.inspect_view_rooms(place);
        if has_changed {
            self.report_edge_limit(place);
            self.watch_founders(place);
        }
        if has_changed && self.has_agents() {
            self.record_replica(place);
        }
        if progress.is_mirror {
            self.watch_mirror(place);
            return Vec::new();
        }
        let (mut seen, mut reached) = (Vec::new(), Marks::default());
        let (before, shard) = (self.watches[place].stance(), self.shard_at(place));
        let sound = self.processes[place].disk.as_ref().is_some_and(Disk::is_sound);
        if let Some(replica) =
            self.processes[place].node.as_ref().and_then(|node| node.replica(process::FILE))
        {
            self.marks.add(replica.marks());
            reached = self.watches[place].reached(replica.marks());
            // A replica on a wrong disk commits to nothing until its rollback check ends, so it is not
            // observed.
            if !self.lost.has_wrong_disk(place) || replica.recall_waits_for() == 0 {
                let other = self.groups.get_mut(&shard).filter(|_| shard != SHARD);
                let views = other.map_or(&mut self.views, |group| &mut group.views);
                self.watches[place].look(id, replica, sound, views, |what| seen.push(what));
            }
        }

        // A deposed primary may admit a voter's new disk as a standby (decision 18).
        let is_standby = |what: &What| matches!(what, What::Members { members, .. } if !members.is_voter(id));
        if before.is_none() && self.lost.is_reformatted(place) && seen.iter().any(is_standby) {
            self.observe_at(place, What::Replaced { replica: id });
        }

        if seen.iter().any(|what| matches!(what, What::Checkpointed { .. })) {
            self.audit_authors_at_checkpoint(place);
        }
        seen.into_iter().for_each(|what| self.observe_at(place, what));
        if progress.is_current {
            self.inspect_for_workloads(place);
        }
        self.inspect_copies(place);
        self.watch_role(place);
        self.record_head(place);
        if has_changed {
            self.report_executed(place);
        }
        self.target_new_view(shard);
        self.target_upgrade(place);
        self.target_branches(place, reached);
        transition_points(before, self.watches[place].stance())
    }

    fn watch_edge(&mut self, place: Place) {
        let process = &self.processes[place];
        let edge = process.node.as_ref().and_then(|node| node.edge());
        let (Some(edge), Some(Address::Edge(id)), Role::Edge(at)) = (edge, process.address, process.role)
        else {
            return;
        };
        let mut seen = Vec::new();

        self.edge_watches[at].look(id, edge, |what| seen.push(what));
        for mut what in seen {
            if let What::Fuller { at: address, .. } = &mut what {
                // An edge's id changes at each start. Observations use its number, as scenarios and traces do.
                *address = Address::Edge(EdgeId(at as u64));
            }
            self.observe(what);
        }
    }

    /// Carries out a turn's effects, stopping if the process crashes.
    pub(super) fn carry_out(&mut self, place: Place, mut acts: Vec<Act>) {
        let mut batches = self.sign_turn(place, &acts).into_iter();
        for act in acts.drain(..) {
            if let Some(trap) = self.processes[place].trap
                && trap.at == TrapAt::Effects(0)
            {
                // The remaining effects are dropped, with their buffers, before the process ends.
                break;
            }
            let point = self.point_of(&act);
            if point.is_some_and(|point| self.crashes_at(place, point, Side::Before)) {
                break;
            }
            let triggered = self.advance_trap(place, &act);
            self.carry_out_one(place, act, batches.next().flatten());
            if triggered || point.is_some_and(|point| self.crashes_at(place, point, Side::After)) {
                break;
            }
        }
        self.processes[place].recycle(acts);
    }

    /// Whether the process crashes at this point.
    fn crashes_at(&mut self, place: Place, point: Point, side: Side) -> bool {
        self.pass_point(place, point, side);
        self.processes[place].trap.is_some_and(|trap| trap.at == TrapAt::Effects(0))
    }

    /// Passes the points after the turn's inputs, and crashes the process if its trap has fired.
    fn turn_is_over(&mut self, place: Place) {
        let mut handled = std::mem::take(&mut self.processes[place].handled);
        for point in handled.drain(..) {
            self.pass_point(place, point, Side::After);
        }
        self.processes[place].handled = handled;

        if let Some(trap) = self.processes[place].trap.filter(|trap| trap.at == TrapAt::Effects(0)) {
            self.crash_and_restart(place, trap.power);
        } else if let Some(why) = self.processes[place].failure.take() {
            self.fail_replica(place, Some(why));
        }
    }

    /// Counts an effect against the process's trap. Returns whether the trap fires after it.
    fn advance_trap(&mut self, place: Place, act: &Act) -> bool {
        let Some(trap) = &mut self.processes[place].trap else { return false };
        let is_write = matches!(act, Act::Submit(DiskOp::Write { .. }));
        let left = match &mut trap.at {
            TrapAt::Effects(left) => left,
            TrapAt::Sent(wanted, left) if matches!(act, Act::Send { command, .. } if command == wanted) => {
                left
            }
            TrapAt::Written(left) if is_write => left,
            TrapAt::Sent(..) | TrapAt::Written(_) => return false,
        };
        *left = left.saturating_sub(1);
        if *left > 0 {
            return false;
        }
        trap.at = TrapAt::Effects(0);
        true
    }

    fn carry_out_one(&mut self, place: Place, act: Act, signed: Option<SignedFrame>) {
        match act {
            Act::Send { to, command, bytes } => {
                self.check_claim(place, to, command, &bytes);
                self.send_or_delay(Outgoing { from: place, to, command, bytes, signed });
                if command == Command::Reply {
                    self.on_reply_sent(place);
                }
            }
            Act::Submit(op) => {
                let write = zone_of(&self.config.layout, &op);
                self.processes[place].must_seal(&op, write);
                self.report_missing_blocks(place, &op);
                let disk = self.processes[place].disk.as_mut().expect("only replicas have disks");
                let (ticket, at) = disk.submit(self.now, op);
                self.disk_work += u64::from(self.watches[place].stance().is_some());
                self.schedule(at, Event::Disk { place, ticket, write });
            }
            // A flush begins when its writes complete.
            Act::Flush => {}
            Act::Client { to, bytes } => self.write_to_user(place, to, bytes),
            Act::Close { to } => self.close_from_edge(place, to),
            Act::Stop(why) => self.stop(place, why),
        }
    }
}

/// The crash points for a change of status or role.
fn transition_points(before: Option<(Status, bool)>, now: Option<(Status, bool)>) -> Vec<Point> {
    let Some((status, leads)) = now.filter(|now| Some(*now) != before) else { return Vec::new() };
    let new = before.is_none_or(|(before, _)| before != status);
    let status = new.then_some(Point::Become(status));
    status.into_iter().chain(leads.then_some(Point::Lead)).collect()
}
