//! The rules of retention that the operator gives the residents' tenants, and that every operation must keep.
//!
//! Invariant: each tenant's rule is unique, and keeps more messages than any run writes.

use std::collections::BTreeMap;

use tigerchat_core::machine::Machine as _;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::chat::{AnswerHead, Command, Query};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::retention::{FOREVER, Policy, Retain, Retained};

use super::console::Console;
use crate::faults::cluster::EXISTING;
use crate::faults::mix::{Operation, Workload};
use crate::observe::record::Record;
use crate::observe::tally::Tally;
use crate::workload::notices::Notice;
use crate::workload::residents;
use crate::world::World;

const MESSAGES_MIN: u32 = 1_000_000;

/// For each tenant whose rule must be in force, the op that set it on each of its shards.
pub(crate) type TenantRules = BTreeMap<TenantId, BTreeMap<ShardId, u64>>;

fn rule_of(tenant: TenantId) -> Policy {
    Policy { messages: MESSAGES_MIN + tenant.0, age_s: FOREVER }
}

impl World<'_> {
    /// Runs `tigerctl retention set` for the tenants that exist and may lack their rule.
    pub(crate) fn set_tenant_rules(&mut self) {
        // That workload's operator needs the shard's few rows for rules.
        if self.cluster.setup.mix.has(Workload::Users) {
            return;
        }

        if !self.await_step("the directory is being set up", |world| world.cluster.seen.directory.is_complete)
        {
            return;
        }

        let directory = self.cluster.seen.directory.clone();
        let rules = &self.cluster.operations.tenant_rules;
        let ready = directory.tenants.iter().filter(|it| it.is_ready && residents::owns(it.id));
        let due = Vec::from_iter(ready.filter(|it| !rules.contains_key(&it.id)));

        let nodes = self.active_nodes();
        let mut console = Console::new(self, &nodes);
        for tenant in due {
            let Policy { messages, age_s } = rule_of(tenant.id);
            let retain = Retain {
                tenant: tenant.id,
                room: "",
                user: "operator",
                messages: Some(messages),
                age_s: Some(age_s),
            };
            let mut command = Vec::<u8>::new();
            Command::Retain(retain).encode(&mut command).expect("a Vec is never full");

            let set = |shard: &ShardId| Some((*shard, console.commit(*shard, &command)?.op));
            if let Some(ops) = tenant.shards.iter().map(set).collect() {
                console.world.cluster.operations.tenant_rules.insert(tenant.id, ops);
            }
        }
    }

    /// Forgets the rules that a fork may have lost.
    pub(crate) fn notify_tenant_rules(&mut self, notice: Notice) {
        let Notice::Forked(fork) = notice else { return };
        let split_shards = &self.cluster.seen.split_shards;
        let rules = &mut self.cluster.operations.tenant_rules;
        let count = rules.len();

        rules.retain(|tenant, ops| {
            if fork.shard == DIRECTORY {
                // The directory may lose a tenant's creation or a split.
                return fork.cause == Operation::Restore
                    || (EXISTING.contains(tenant) && split_shards.is_empty());
            }

            // The new shard of a split continues the ops of its source.
            let is_split_off = split_shards.contains(&fork.shard);
            !ops.iter().any(|(shard, op)| (*shard == fork.shard || is_split_off) && *op > fork.op)
        });

        if rules.len() < count {
            self.tally(Tally::Excused("lost-tenant-rule"));
        }
    }

    /// Records what each shard of those tenants reports. Call it when the cluster has settled.
    pub(crate) fn record_tenant_rules(&mut self) {
        let map = self.cluster.seen.directory.shard_map();
        for tenant in Vec::from_iter(self.cluster.operations.tenant_rules.keys().copied()) {
            for &shard in map.shards_of(tenant) {
                if let Some(found) = self.rule_on(shard, tenant) {
                    self.record(Record::TenantRule { tenant, shard, set: rule_of(tenant), found });
                }
            }
        }
    }

    /// `None` if the shard does not answer.
    fn rule_on(&self, shard: ShardId, tenant: TenantId) -> Option<Policy> {
        let chat = self.replica(self.primary_of(shard)?)?.machine();
        let mut query = Vec::<u8>::new();
        Query::Retention { tenant, room: "" }.encode(&mut query).expect("a Vec is never full");

        let mut answer = Vec::<u8>::new();
        chat.query(&query, &mut self.blocks_of(shard), &mut answer).ok()?;
        let mut items = Reader::new(&answer);
        AnswerHead::decode(&mut items).expect("an answer has a head");
        Some(Retained::decode(&mut items).ok()?.tenant)
    }
}
