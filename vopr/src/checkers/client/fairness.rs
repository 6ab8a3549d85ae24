//! The `fairness` checker (I115). While a tenant waits at an edge, no other tenant has two commands admitted to a shard's
//! requests. The same holds among the connections of a tenant. At most twice the budget is admitted and unanswered.

use std::collections::BTreeMap;

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use tigerchat_core::edge::AdmissionEvent;
use tigerchat_core::types::{ConnectionId, ShardId, TenantId};

use crate::checkers::{Checker, violated};

const NAME: &str = "fairness";

#[derive(Debug, Default)]
pub(crate) struct Fairness {
    sessions: BTreeMap<(usize, ShardId), EdgeSession>,
}

#[derive(Debug, Default)]
struct EdgeSession {
    budget_max: usize,
    unanswered: usize,
    tenants: Competitors,
    connections: BTreeMap<TenantId, Competitors>,
}

/// The tenants with waiting commands, or one tenant's connections, by id.
#[derive(Debug, Default)]
struct Competitors(BTreeMap<u64, Competitor>);

#[derive(Debug, Default)]
struct Competitor {
    commands: usize,
    /// The competitors that had a command admitted during this one's present wait.
    passed_by: Vec<u64>,
}

impl Competitors {
    fn arrive(&mut self, id: u64) {
        self.0.entry(id).or_default().commands += 1;
    }

    fn withdraw(&mut self, id: u64, commands: usize) {
        self.0.get_mut(&id).expect("it has waiting commands").commands -= commands;
        self.0.retain(|_, it| it.commands > 0);
    }

    fn admit(&mut self, kind: &str, id: u64) -> Result<(), String> {
        let admitted = self.0.remove(&id).expect("it has a waiting command");
        for (other, waiting) in &mut self.0 {
            if waiting.passed_by.contains(&id) {
                return Err(format!("{kind} {id} had two commands admitted while {kind} {other} waited"));
            }
            waiting.passed_by.push(id);
        }

        if admitted.commands > 1 {
            self.0.insert(id, Competitor { commands: admitted.commands - 1, passed_by: Vec::new() });
        }
        Ok(())
    }
}

impl EdgeSession {
    /// The tenant under which a connection's commands wait.
    fn tenant_of(&self, connection: ConnectionId) -> Option<TenantId> {
        self.connections.iter().find(|(_, it)| it.0.contains_key(&connection.0)).map(|(tenant, _)| *tenant)
    }

    fn check(&mut self, event: AdmissionEvent) -> Result<(), String> {
        match event {
            AdmissionEvent::Opened(budget_max) => *self = Self { budget_max, ..Self::default() },
            AdmissionEvent::Arrived(tenant, connection) => {
                let tenant = self.tenant_of(connection).unwrap_or(tenant);
                self.tenants.arrive(tenant.0.into());
                self.connections.entry(tenant).or_default().arrive(connection.0);
            }
            AdmissionEvent::Admitted(connection) | AdmissionEvent::Skipped(connection) => {
                let tenant = self.tenant_of(connection).ok_or("a command was admitted that did not wait")?;
                self.tenants.admit("tenant", tenant.0.into())?;
                self.connections.entry(tenant).or_default().admit("connection", connection.0)?;
                self.unanswered += usize::from(matches!(event, AdmissionEvent::Admitted(_)));
            }
            AdmissionEvent::Ended(commands) => self.unanswered -= commands,
            AdmissionEvent::Refused => {
                self.tenants.0.clear();
                self.connections.clear();
            }
            AdmissionEvent::Revoked(connection) => {
                let tenant = self.tenant_of(connection).ok_or("commands were dropped that did not wait")?;
                let dropped = self.connections.entry(tenant).or_default().0.remove(&connection.0);
                self.tenants.withdraw(tenant.0.into(), dropped.expect("it was just found").commands);
            }
            _ => {}
        }

        if self.unanswered > 2 * self.budget_max {
            return Err(format!(
                "{} commands are unanswered with a budget of {}",
                self.unanswered, self.budget_max
            ));
        }
        Ok(())
    }
}

impl Checker for Fairness {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::Admission { edge, shard, events, .. } = event else { return Ok(()) };
        let session = self.sessions.entry((*edge, *shard)).or_default();

        let verdict = events.iter().try_for_each(|event| session.check(*event));
        verdict.or_else(|what| violated(NAME, format!("at edge {edge} for shard {}, {what}", shard.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections 1 and 2 of tenant 1 and connection 3 of tenant 2 have four commands each.
    fn verdict(admitted: &[u64]) -> Result<(), String> {
        let mut session = EdgeSession { budget_max: 3, ..EdgeSession::default() };
        for (tenant, connection) in [(1, 1), (1, 2), (2, 3)].repeat(4) {
            session.check(AdmissionEvent::Arrived(TenantId(tenant), ConnectionId(connection)))?;
        }
        admitted.iter().try_for_each(|id| session.check(AdmissionEvent::Admitted(ConnectionId(*id))))
    }

    #[test]
    fn a_second_turn_during_another_senders_wait_is_a_violation() {
        assert_eq!(verdict(&[1, 2]).unwrap_err(), "tenant 1 had two commands admitted while tenant 2 waited");
        assert!(verdict(&[1, 3, 1]).unwrap_err().ends_with("while connection 2 waited"));
    }

    #[test]
    fn more_than_twice_the_budget_is_a_violation() {
        assert_eq!(verdict(&[1, 3, 2, 3, 1, 3]), Ok(()));
        assert_eq!(
            verdict(&[1, 3, 2, 3, 1, 3, 2]).unwrap_err(),
            "7 commands are unanswered with a budget of 3"
        );
    }
}
