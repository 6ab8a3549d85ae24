//! The probe: an edge with a wrong shard map, through which each tenant tries to create rooms on other shards.
//!
//! It has a machine and connections of its own, because a wrong map would give other clients wrong answers to reads.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Transport;
use tigerchat_core::types::{ShardId, TenantId};

use crate::observe::record::{Fault, Record, User};
use crate::workload::residents::{self, NAMES, token};
use crate::world::World;
use crate::world::cluster::ClusterEvent;

#[derive(Debug)]
pub(crate) enum Stage {
    Send,
    End,
}

impl World<'_> {
    pub(crate) fn begin_probe(&mut self) {
        let (directory, place) = (self.cluster.seen.directory.clone(), self.cluster.setup.probe());
        if !directory.is_complete || self.cluster.faults.wrong_tenants.is_some() {
            return;
        }
        // A shard that no tenant has yet may still accept any room, and no map names it.
        let mut tenants = directory.shard_map().tenants;
        let used: BTreeSet<ShardId> = tenants.values().flat_map(|tenant| tenant.shards.clone()).collect();
        let used = Vec::from_iter(used);
        for tenant in tenants.values_mut() {
            tenant.shards = vec![*self.cluster.faults.random.pick(&used)];
        }
        let what = format!("{:?}", Vec::from_iter(tenants.iter().map(|(id, it)| (id.0, it.shards[0].0))));
        self.record(Record::Fault { fault: Fault::WrongMap, what });
        self.cluster.faults.wrong_tenants = Some(tenants);
        self.cluster.machines[place].cached.clone_from(&self.cluster.seen.log);
        self.install(place);
        self.after(Duration::from_millis(100), ClusterEvent::Probe(Stage::Send));
        self.after(Duration::from_millis(500), ClusterEvent::Probe(Stage::End));
    }

    pub(crate) fn probe(&mut self, stage: Stage) {
        let place = self.cluster.setup.probe();
        if let Stage::End = stage {
            self.crash(place, false);
            (self.cluster.machines[place].is_installed, self.cluster.faults.wrong_tenants) = (false, None);
            return;
        }
        let tenants: Vec<TenantId> = self
            .cluster
            .faults
            .wrong_tenants
            .iter()
            .flat_map(|it| it.keys().copied())
            .filter(|it| residents::owns(*it))
            .collect();
        for tenant in tenants {
            let connection = self.dial(self.cluster.residents.prober(), place, Transport::WebSocket);
            let connect = json!({"id": 1, "connect": {"token": token(User { tenant, name: NAMES[0] })}});
            let rooms = ["room0", "room1", "probe0", "probe1"];
            let opens =
                (2..).zip(rooms).map(|(id, room): (u32, _)| json!({"id": id, "room_open": {"room": room}}));
            for command in [connect].into_iter().chain(opens) {
                self.send_input(connection, command.to_string().into_bytes());
            }
        }
    }

    pub(crate) fn on_probe_output(&mut self, bytes: &[u8]) {
        let refusals = String::from_utf8_lossy(bytes).matches(ErrorCode::WrongShard.entry().name).count();
        (0..refusals).for_each(|_| self.record(Record::Refused));
    }
}
