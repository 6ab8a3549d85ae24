//! A quorum crash: a replication quorum is isolated with the newest entries. Its members then crash, some
//! with corrupt disks, as the replicas that never had those entries reconnect.
//!
//! This tests that replicas distinguish *lost it* from *never had it* (H27, H32), the canonical log from the
//! longest (H01), durable from sent (H04), and a primary from its previous incarnation (H05).

use std::time::Duration;

use tigerchat_core::types::ShardId;

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::Ppm;
use crate::world::{SHARD, World};

/// The share of new views that trigger a quorum crash.
const AT_NEW_VIEW: Ppm = 400_000;

/// The chance of corrupting the newest log writes of a crashed victim.
const AT_THE_NEWEST: Ppm = 500_000;

/// Detects that a view after the first has reached normal status.
#[derive(Debug, Default)]
pub(crate) struct NewViews {
    seen: usize,
}

impl NewViews {
    /// Takes the number of views so far, which never decreases.
    fn has_grown(&mut self, views: usize) -> bool {
        views > std::mem::replace(&mut self.seen, views).max(1)
    }
}

impl World<'_> {
    /// Cuts off a replication quorum from the other replicas: the primary, then victims, then any others.
    pub(crate) fn begin_quorum_crash(&mut self) {
        let Some(every) = self.drawn.ambushes else { return };
        self.schedule_fault(every, Trouble::Ambush);
        let lasting = Duration::from_millis(self.random.within(20..=250));
        let shard = self.some_shard();
        self.isolate_quorum(shard, lasting);
    }

    /// Targets a view that has just started, when the end of its log is uncommitted and on few replicas.
    pub(crate) fn target_new_view(&mut self, shard: ShardId) {
        let (first, group) = (self.views.len(), self.group_mut(shard));
        if !group.new_views.has_grown(if shard == SHARD { first } else { group.views.len() }) {
            return;
        }
        // One crash starts a view in many shards, and each of those would cause further crashes.
        let chance = AT_NEW_VIEW / self.pace() / self.groups.len() as u32;
        if self.drawn.ambushes.is_some()
            && !self.healed
            && !self.is_in_model_phase()
            && self.random.chance(chance)
        {
            let lasting = Duration::from_micros(self.random.within(500..=40_000));
            self.isolate_quorum(shard, lasting);
        }
        if self.drawn.members.is_some() && !self.healed {
            self.operate_at_new_view();
        }
    }

    fn isolate_quorum(&mut self, shard: ShardId, lasting: Duration) {
        let Some(primary) = self.primary_of(shard) else { return };
        let quorum = self.choose_quorum(primary);
        let links = self.links_between(&quorum);
        self.set_cut(&links, true);
        self.schedule(self.now.after(lasting), crate::world::Event::Trouble(Trouble::Spring(links, quorum)));
    }

    fn choose_quorum(&mut self, primary: Place) -> Vec<Place> {
        let size = usize::from(self.drawn.shape.quorums().replication);
        let mut quorum = vec![primary];
        let victims = self.drawn.damage.as_ref().map_or(Vec::new(), |damage| damage.victims.clone());
        let mut rest = self.peers_of(&quorum);
        rest.sort_by_key(|place| !self.is_victim(*place));
        while quorum.len() < size && !rest.is_empty() {
            // Victims come first. Without victims the choice is random.
            let at = if victims.is_empty() { self.random.index(rest.len()) } else { 0 };
            quorum.push(rest.remove(at));
        }
        quorum
    }

    /// Usually crashes the primary, which stays down for a while, and the rest of the quorum, which restarts
    /// at once.
    pub(crate) fn finish_quorum_crash(&mut self, quorum: &[Place]) {
        let power = self.drawn.crashes.as_ref().is_some_and(|crashes| crashes.power > 0);
        for place in quorum.iter().skip(1) {
            if self.random.chance(800_000) {
                let power = power && self.random.chance(500_000);
                self.crash_and_restart_now(*place, power);
                if self.random.chance(AT_THE_NEWEST) {
                    self.damage_newest(*place);
                }
            }
        }
        if self.random.chance(900_000) {
            let power = power && self.random.chance(500_000);
            self.crash_and_restart(quorum[0], power);
        }
    }
}
