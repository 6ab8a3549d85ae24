//! A check for buffers that an idle process still holds.
//!
//! Invariant: at rest, every buffer is in the pool or held for a reason that has a limit. Ending a process
//! drops its tables, so a table that never releases its buffers can be detected only before that.

use std::time::Duration;

use tigerchat_core::pool::Pool;

use crate::disk::Disk;
use crate::world::World;
use crate::world::process::Process;

/// How long an edge's background reads, which hold a buffer each, may take to end.
const READS_MAX: Duration = Duration::from_secs(1);

impl World<'_> {
    /// Records a leak if the run has settled and a process holds more buffers than it may.
    pub(crate) fn count_buffers(&mut self) {
        if !self.has_settled() {
            return;
        }
        let is_reading = |process: &Process| {
            let edge = process.node.as_ref().and_then(|node| node.edge());
            edge.is_some_and(|edge| edge.questions() > 0) && kept_too_much(process).is_some()
        };
        self.run_while(self.now.after(READS_MAX), |world| {
            world.processes.iter().any(is_reading) || !world.has_settled()
        });
        let members = self.all_core_members();
        let at_rest = |(place, process): (usize, &Process)| {
            let counts = process.disk.is_none() || members.contains(&place);
            counts.then(|| kept_too_much(process)).flatten()
        };
        let leak = self.processes.iter().enumerate().find_map(at_rest);
        self.leak = self.leak.take().or(leak);
    }
}

/// Describes the excess, if any. Buffers in the inbox or in disk operations are only in transit.
fn kept_too_much(process: &Process) -> Option<String> {
    let node = process.node.as_ref()?;
    let passing = process.inbox.len() + process.disk.as_ref().map_or(0, Disk::in_flight);
    let of_replicas = node.replicas().map(|(_, replica)| replica.keeps_at_rest());
    // An edge coalesces small writes to a client that does not read into one buffer.
    let of_edge = node.edge().map_or(0, |edge| edge.stats().connections);
    let may_keep = of_replicas.sum::<usize>() + usize::try_from(of_edge).expect("few connections");
    let kept = missing(&process.pool);
    let what = format!(
        "{:?} holds {kept} buffers while idle, but the limit is {may_keep} plus {passing} in transit: {:?}",
        process.role, process.pool
    );
    (kept > may_keep + passing).then_some(what)
}

fn missing(pool: &Pool) -> usize {
    pool.levels().map(|(class, free)| class.count - free).sum()
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::time::Duration;

    use tigerchat_core::types::Instant;

    use super::*;
    use crate::Plan;
    use crate::observe::history::Observation;

    /// The check at process end cannot find this leak, because ending drops the table.
    #[test]
    fn a_leaking_table_is_found_before_its_process_exits() {
        let mut no_observer = |_: &Observation| ControlFlow::Continue(());
        let mut world = World::new(Plan::CALM.draw(3), 3, &mut no_observer);
        world.run_until(Instant(0).after(Duration::from_secs(1)));
        let process = &mut world.processes[0];
        assert_eq!(kept_too_much(process), None);
        let replica = process.node.as_ref().and_then(|node| node.replicas().next()).expect("it is up").1;
        let table: Vec<_> = (0..=replica.keeps_at_rest()).map(|_| process.pool.draft(1)).collect();
        assert!(kept_too_much(process).is_some_and(|what| what.starts_with("Replica(ReplicaId(0)) holds ")));
        drop(table);
        assert_eq!(process.end(false), None);
    }
}
