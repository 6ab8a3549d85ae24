//! The verdicts on lost rules of retention.
//!
//! Invariant: a rule is repeated only if it keeps more than the current one, so no step here removes a message.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Order, Planner, Step, Unreadable, Verdict, Witness};
use crate::chat::lost::{LostChange, LostKind};
use crate::types::{ShardId, TenantId};
use crate::wire::chat::{Command, Query};
use crate::wire::people::repair::{FITS, OPERATOR};
use crate::wire::retention::{FOREVER, INHERITED, Policy, Retain, Retained};
use crate::wire::rooms::{Asker, Subject};

const UNLIMITED: Policy = Policy { messages: FOREVER, age_s: FOREVER };

pub(super) fn describe(change: &LostChange) -> String {
    let rule = |rule, unit| match rule {
        INHERITED => "inherited".into(),
        FOREVER => "forever".into(),
        limit => format!("{limit}{unit}"),
    };
    let Policy { messages, age_s } = change.policy();
    let scope = if change.room.is_empty() { "" } else { " of room " };
    format!("retention (messages {}, age {}){scope}{}", rule(messages, ""), rule(age_s, "s"), change.room)
}

impl Planner<'_> {
    fn retained(&mut self, shard: ShardId, tenant: TenantId, room: &str) -> Result<Retained, Unreadable> {
        let mut query = Vec::new();
        Asker::TRUSTED.encode(&mut query).expect(FITS);
        Query::Retention { tenant, room }.encode(&mut query).expect(FITS);
        Ok(Retained::decode(&mut self.read(shard, &query)?.items())?)
    }

    pub(super) fn judge_retention(
        &mut self,
        change: &LostChange,
        shards: &[ShardId],
    ) -> Result<Verdict, Unreadable> {
        let Subject { tenant, room, .. } = change.subject();
        let lost = change.policy();
        let mut orders = Vec::new();
        let mut is_tighter = false;

        for &shard in shards {
            let retained = self.retained(shard, tenant, room)?;
            let changed = if room.is_empty() {
                Retained { tenant: lost, ..retained }
            } else {
                Retained { room: lost, ..retained }
            };
            let current = retained.effective().or(UNLIMITED);
            let wanted = changed.effective().or(UNLIMITED);
            is_tighter |= wanted.messages < current.messages || wanted.age_s < current.age_s;

            // A room's own rule also protects it from a later change of its tenant's rule.
            let own = if room.is_empty() { retained.tenant } else { retained.room };
            let messages = (wanted.messages >= current.messages && lost.messages != own.messages)
                .then_some(lost.messages);
            let age_s = (wanted.age_s >= current.age_s && lost.age_s != own.age_s).then_some(lost.age_s);
            if messages.or(age_s).is_some() {
                let mut command = Vec::new();
                Command::Retain(Retain { tenant, room, user: OPERATOR, messages, age_s })
                    .encode(&mut command)
                    .expect(FITS);
                orders.push(Order::Command { shard, command });
            }
        }

        Ok(match (orders.is_empty(), is_tighter) {
            (true, false) => Verdict::InForce,
            (true, true) => {
                Verdict::LeftOut("it removes messages: run `tigerctl retention set` if you still want that")
            }
            (false, _) if change.time == 0 => Verdict::Waits(
                "the old file has this rule, but the current one may be newer: run `tigerctl retention set`, or skip this".into(),
            ),
            (false, false) => Verdict::Repeat { orders, note: "" },
            (false, true) => {
                Verdict::Repeat { orders, note: "only where it keeps more than the current rule" }
            }
        })
    }

    /// Each of a tenant's shards has a copy of its rule, and so is a witness for the others that have forked.
    pub(super) fn compare_retention(&mut self, witnesses: &[Witness]) {
        let lost = witnesses.iter().flat_map(|it| &it.changes);
        let in_files = Vec::from_iter(
            lost.filter(|it| it.kind == LostKind::Retention && it.room.is_empty()).map(|it| it.tenant),
        );
        let lineage = self.directory.lineage();
        let last_fork = |shard: &&ShardId| lineage.forks().iter().rposition(|fork| fork.shard == **shard);

        for tenant in self.directory.tenants.iter().filter(|it| it.is_ready && !in_files.contains(&it.id)) {
            let shards = self.running_shards(tenant.id);
            let may_differ = self.map.is_restored || shards.iter().any(|shard| last_fork(&shard).is_some());
            if shards.len() < 2 || !may_differ {
                continue;
            }

            let source = *shards.iter().min_by_key(last_fork).expect("it has several");
            let step = self.retained(source, tenant.id, "").and_then(|retained| {
                // A source without any rule may have lost it itself.
                let has_forked = self.map.is_restored || last_fork(&&source).is_some();
                let time = if has_forked && retained.tenant.is_empty() { 0 } else { self.now };
                let change = LostChange { time, ..LostChange::of_policy(tenant.id, "", retained.tenant) };
                let what = format!("{}, as on shard {}", super::describe(&change), source.0);
                Ok(Step { what, verdict: self.judge_retention(&change, &shards)? })
            });
            self.steps.push(step.unwrap_or_else(|Unreadable(cause)| Step {
                what: format!("retention on each shard of tenant {}", tenant.id.0),
                verdict: Verdict::Waits(cause),
            }));
        }
    }
}
