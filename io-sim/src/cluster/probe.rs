//! The probe: an edge with a wrong shard map, through which each tenant tries to create rooms on other shards.
//!
//! It has a machine and connections of its own, because a wrong map would give other clients wrong answers to reads.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ShardId, TenantId};

use super::machine::Input;
use super::record::{Fault, Record, User};
use super::setup::{NAMES, token};
use super::{Cluster, Event};

#[derive(Debug)]
pub(super) enum Stage {
    Send,
    End,
}

impl Cluster<'_> {
    pub(super) fn begin_probe(&mut self) {
        let (directory, place) = (self.seen.directory.clone(), self.setup.probe());
        if !directory.is_complete || self.faults.wrong_tenants.is_some() {
            return;
        }
        // A shard that no tenant has yet may still accept any room, and no map names it.
        let mut tenants = directory.shard_map().tenants;
        let used: BTreeSet<ShardId> = tenants.values().flat_map(|tenant| tenant.shards.clone()).collect();
        let used = Vec::from_iter(used);
        for tenant in tenants.values_mut() {
            tenant.shards = vec![*self.faults.random.pick(&used)];
        }
        let what = format!("{:?}", Vec::from_iter(tenants.iter().map(|(id, it)| (id.0, it.shards[0].0))));
        self.record(Record::Fault { fault: Fault::WrongMap, what });
        self.faults.wrong_tenants = Some(tenants);
        self.machines[place].cached.clone_from(&self.seen.log);
        self.install(place);
        self.after(Duration::from_millis(100), Event::Probe(Stage::Send));
        self.after(Duration::from_millis(500), Event::Probe(Stage::End));
    }

    pub(super) fn probe(&mut self, stage: Stage) {
        let place = self.setup.probe();
        if let Stage::End = stage {
            self.end_process(place, false);
            (self.machines[place].is_installed, self.faults.wrong_tenants) = (false, None);
            return;
        }
        let tenants: Vec<TenantId> =
            self.faults.wrong_tenants.iter().flat_map(|it| it.keys().copied()).collect();
        for tenant in tenants {
            let Some(connection) = self.connect(self.clients.len(), place) else { return };
            let connect = json!({"id": 1, "connect": {"token": token(User { tenant, name: NAMES[0] })}});
            let rooms = ["room0", "room1", "probe0", "probe1"];
            let opens =
                (2..).zip(rooms).map(|(id, room): (u32, _)| json!({"id": id, "room_open": {"room": room}}));
            for command in [connect].into_iter().chain(opens) {
                self.inform(place, Input::Text(connection, command.to_string()));
            }
        }
    }

    pub(super) fn on_probe_frame(&mut self, frame: &[u8]) {
        let reply: serde_json::Value = serde_json::from_slice(frame).expect("an edge sends JSON");
        if reply["error"]["code"] == ErrorCode::WrongShard.code() {
            self.record(Record::Refused);
        }
    }
}
