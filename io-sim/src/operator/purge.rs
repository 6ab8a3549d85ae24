//! The check that idle shards take erased and expired text off their disks in time, without any request.
//!
//! Invariant: a disk is searched as soon as all replicas report that nothing is left, or else when the time is over.

use std::time::Duration;

use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::{ShardId, UnixNanos};
use tigerchat_core::wire::rooms::STRICT_RELEASE;

use crate::observe::history::clients::ClientEvent;
use crate::observe::remains::{Remains, SearchedFile};
use crate::workload::tenants;
use crate::world::World;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::pacing::PURGE_BOUND;

const POLL: Duration = Duration::from_millis(50);
/// The nanoseconds within which a primary finds expired messages.
const NOTICED_WITHIN: u64 = 3_000_000_000;

impl World<'_> {
    /// Whether purges begin within this run.
    pub(crate) fn purges(&self) -> bool {
        let is_upgraded =
            |place| self.replica(place).is_some_and(|it| it.machine().release() >= STRICT_RELEASE);
        (POLL..=PURGE_BOUND).contains(&self.pacing.timeouts.purge)
            && self.all_core_members().into_iter().all(is_upgraded)
    }

    /// Waits for the purges, and searches the files. Log entries from after the latest purge are searched only `with_logs`,
    /// after an erasure at rest, because a retried publish puts its body there again.
    pub(crate) fn verify_purges(&mut self, with_logs: bool) {
        if !self.purges() {
            return;
        }
        // The time counts from the last expiry.
        let (mut since, mut firsts) = (self.now, self.first_sequences());
        let is_over = |world: &Self| {
            // The operator's limits on age are shorter than the bound.
            let until = wall(world.now.after(PURGE_BOUND));
            world.has_converged() && world.all_copies().into_iter().all(|place| world.is_purged(place, until))
        };
        while !self.stopped && self.now.since(since) < PURGE_BOUND && !is_over(self) {
            self.run_until(self.now.after(POLL));
            if std::mem::replace(&mut firsts, self.first_sequences()) != firsts {
                since = self.now;
            }
        }

        let offset = if with_logs { 0 } else { self.layout().hot_size() };
        // Messages expire by the primary's clock, which may have been set back.
        let clocks =
            self.core_members().into_iter().map(|place| self.processes[place].skew.read(self.now).wall.0);
        let until = UnixNanos(clocks.min().unwrap_or(0).saturating_sub(NOTICED_WITHIN));
        for place in self.core_members() {
            let holds = self.bodies_on(place, offset);
            let late = (!self.is_purged(place, until)).then(|| self.now.since(since));
            self.observe_client(ClientEvent::Purged {
                replica: self.id_at(place),
                late,
                holds,
                firsts: firsts.clone(),
            });
        }

        for shard in self.shards() {
            self.search_shard(shard, until, self.now.since(since));
        }
    }

    /// Searches the files of a shard's members and mirrors for the texts of all workloads.
    fn search_shard(&mut self, shard: ShardId, until: UnixNanos, waited: Duration) {
        let mut copies = self.all_copies();
        copies.retain(|place| self.shard_at(*place) == shard && self.replica(*place).is_some());
        let furthest = copies.iter().max_by_key(|place| self.view_of(**place).map(|it| it.commit));
        let Some(&furthest) = furthest else { return };

        let search = |place: &Place| SearchedFile {
            replica: self.id_at(*place),
            late: (!self.is_purged(*place, until)).then_some(waited),
            marks: self.search_purged_file(*place),
        };
        let remains = Remains {
            shard,
            served: self.served_marks(furthest),
            erased: self.model_erased_texts().into_iter().map(|(_, mark)| mark).collect(),
            files: copies.iter().map(search).collect(),
        };
        self.observe_client(ClientEvent::Remains(Box::new(remains)));
    }

    /// Whether a replica reports that it has no text that is erased, or expires until some time.
    fn is_purged(&self, place: Place, until: UnixNanos) -> bool {
        self.replica(place).is_none_or(|it| it.unpurged_for().is_none() && !it.machine().has_expired(until.0))
    }

    /// Each room's first retained sequence.
    fn first_sequences(&self) -> Vec<(String, u64)> {
        let members = self.core_members();
        let first = |name: &String| {
            let (tenant, room) = tenants::split(name);
            let rooms = members.iter().filter_map(|place| self.replica(*place)?.machine().room(tenant, room));
            Some((name.clone(), rooms.map(|room| room.first).max()?))
        };
        self.users.rooms.iter().filter_map(first).collect()
    }
}
