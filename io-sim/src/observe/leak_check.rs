//! Buffers that a process keeps although nothing is left to do.
//!
//! The one law: **at rest a buffer is home, or there is a reason that has a limit.** As a process ends, its tables give back
//! whatever they held: a table that lets go of nothing is seen only before that.

use tigerchat_core::pool::Pool;

use crate::disk::Disk;
use crate::world::World;
use crate::world::process::Process;

impl World<'_> {
    /// When all is quiet: whether anybody keeps more than it may.
    pub(crate) fn count_buffers(&mut self) {
        if !self.has_settled() {
            return;
        }
        let members = self.core_members();
        let at_rest = |(place, process): (usize, &Process)| {
            let counts = place >= self.replicas() || members.contains(&place);
            counts.then(|| kept_too_much(process)).flatten()
        };
        let leak = self.processes.iter().enumerate().find_map(at_rest);
        self.leak = self.leak.take().or(leak);
    }
}

/// What waits for the process or is on its way to its disk is no more than passing through.
fn kept_too_much(process: &Process) -> Option<String> {
    let node = process.node.as_ref()?;
    let passing = process.inbox.len() + process.disk.as_ref().map_or(0, Disk::under_way);
    let of_replicas = node.replicas().map(|(_, replica)| replica.keeps_at_rest());
    // For a client that does not read, an edge gathers what is small in one buffer.
    let of_edge = node.edge().map_or(0, |edge| edge.stats().connections);
    let may_keep = of_replicas.sum::<usize>() + usize::try_from(of_edge).expect("few connections");
    let kept = missing(&process.pool);
    let what = format!(
        "{:?} keeps {kept} buffers at rest, and may keep {may_keep} and {passing} that pass: {:?}",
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

    /// What a table holds for ever is home again as soon as its process has ended.
    #[test]
    fn a_table_that_lets_go_of_nothing_is_found_before_its_process_ends() {
        let mut nobody = |_: &Observation| ControlFlow::Continue(());
        let mut world = World::new(Plan::CALM.draw(3), 3, &mut nobody);
        world.run_until(Instant(0).after(Duration::from_secs(1)));
        let process = &mut world.processes[0];
        assert_eq!(kept_too_much(process), None);
        let replica = process.node.as_ref().and_then(|node| node.replicas().next()).expect("it is up").1;
        let table: Vec<_> = (0..=replica.keeps_at_rest()).map(|_| process.pool.draft(1)).collect();
        assert!(kept_too_much(process).is_some_and(|what| what.starts_with("Replica(ReplicaId(0)) keeps ")));
        drop(table);
        assert_eq!(process.end(false), None);
    }
}
