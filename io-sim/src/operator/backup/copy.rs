//! A test copy: a second cluster that is restored from a backup, with the original's object store and webhooks. Its
//! operator erases the messages that have files, as one does to clean test data.
//!
//! Invariant: the two clusters share only the store and the receiver, which judge the requests of both.

use std::ops::ControlFlow;
use std::time::Duration;

use tigerchat_core::wire::chat::{Command, Erase, Key};

use super::ClusterBackup;
use crate::faults::cluster::Setup;
use crate::faults::mix::{Mix, Operation};
use crate::observe::history::Observation;
use crate::observe::record::Record;
use crate::operator::console::Console;
use crate::world::World;
use crate::world::random::Random;

/// How far one cluster runs before the other catches up.
const STEP: Duration = Duration::from_millis(50);
/// The least time for which the copy has the store and the webhooks.
const LIFETIME_MIN: Duration = Duration::from_millis(1_500);
/// The longest wait for the copy's start, and for its report of the removals that wait.
const WAIT_MAX: Duration = Duration::from_secs(20);
const ERASURES_MAX: usize = 3;

impl World<'_> {
    pub(crate) fn run_copy(&mut self, random: &mut Random) {
        let Some(backup) = self.back_up_cluster(Operation::Copy, random) else { return };
        let mut copy = self.restore_copy(backup, random);
        self.run_with_copy(&mut copy, "the start of the copy", &|copy| copy.has_all_leaders());

        let erased = if self.has_store() { copy.erase_files() } else { 0 };
        self.record(Record::Note(format!("the copy has erased {erased} messages with files")));
        self.run_until(copy.now);

        for host in 0..copy.hosts() {
            let Some(edge) = copy.edge_at(host) else { continue };
            self.users.webhooks.iter().for_each(|webhooks| webhooks.apply(edge));
            edge.set_attachments(self.store_settings(edge.config()));
            copy.plan_turn(host, copy.now);
        }

        let is_connected = self.has_store() || self.users.webhooks.is_some();
        let end = if is_connected { self.now.after(LIFETIME_MIN) } else { self.now };
        self.run_with_copy(&mut copy, "the copy's report that its removals wait", &|copy| {
            copy.now >= end && (erased == 0 || copy.running_edges().any(|it| it.store_report().has_foreign))
        });

        copy.close();
        self.events += copy.events;
        self.leak = self.leak.take().or(copy.leak.take());
        self.end_operation(Operation::Copy, None);
    }

    /// A cluster of the same machines, without clients and faults.
    fn restore_copy(&self, backup: ClusterBackup, random: &mut Random) -> World<'static> {
        let mut setup: Setup = self.cluster.setup.clone();
        setup.mix = Mix::default();
        setup.has_model = false;

        // The closure has no size, so nothing is leaked.
        let observer = Box::leak(Box::new(|_: &Observation| ControlFlow::Continue(())));
        let mut copy = World::with_cluster(self.drawn.clone(), Some(setup), random.u64(), observer);
        copy.config = self.config.clone();
        copy.cluster.setup.other_tenants.clone_from(&self.cluster.setup.other_tenants);
        copy.users.webhooks = None;
        copy.healed = true;
        copy.network.heal_all();
        for host in 0..self.hosts() {
            copy.processes[host].binary = self.processes[host].binary;
        }

        copy.run_until(self.now);
        copy.found_from_backup(self.new_cluster_id(random), backup);
        copy
    }

    /// Runs both clusters until the copy is done, or stops the run.
    fn run_with_copy(&mut self, copy: &mut World<'_>, what: &str, is_done: &dyn Fn(&World<'_>) -> bool) {
        let deadline = self.now.after(WAIT_MAX);
        while !self.stopped && !is_done(copy) {
            if self.now >= deadline {
                self.record(Record::Unsettled { placement: vec![what.into()], clients: Vec::new() });
                self.stopped = true;
            }

            self.run_for(STEP);
            copy.run_until(self.now);
            for host in 0..copy.hosts() {
                let Some(edge) = copy.edge_at(host) else { continue };
                self.serve_store_to_copy(edge);
                self.receive_from_copy(edge);
                copy.plan_turn(host, copy.now);
            }
        }
    }

    /// Erases some messages that have files. Returns their number.
    fn erase_files(&mut self) -> usize {
        let files = self.served_attachments().unwrap_or_default();
        let nodes = Vec::from_iter(0..self.nodes());
        let mut console = Console::new(self, &nodes);

        let mut erased = 0;
        for (id, file) in files.iter().take(ERASURES_MAX) {
            let erase = Erase {
                tenant: file.tenant,
                room: &file.room,
                user: "operator",
                key: Key::opaque(id),
                epoch: file.epoch,
                seq: file.seq,
                author: &file.author,
                of: file.key,
                salt: console.random.bytes(),
                now: false,
            };
            let mut command = Vec::new();
            Command::Erase(erase).encode(&mut command).expect("a Vec is never full");
            erased += usize::from(console.commit(file.shard, &command).is_some());
        }
        erased
    }
}
