//! The `tenants` checker (I49). No user receives another tenant's message or result, although rooms, users and
//! idempotency keys have the same names in all tenants.
//!
//! Observations qualify each room by the tenant of the user, so every other checker also sees tenants apart.
//! Presence, retention rules and erasures that cross tenants are violations of those checkers.

use std::collections::BTreeMap;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, Observation, SeenMessage, UserId, Violation, What};
use io_sim::workload::calls::ByCall;
use io_sim::workload::tenants::split_qualifier;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{KIND_MESSAGE, Key};

use crate::checkers::ledger::furthest;
use crate::checkers::{Checker, Setup, violated};

const NAME: &str = "tenants";

#[derive(Debug)]
pub struct Tenants {
    first: TenantId,
    /// Some user belongs to another tenant. Otherwise there is nothing to check.
    several: bool,
    tenant_of: ByCall<TenantId>,
    /// The calls with each key, and their bodies.
    sent: BTreeMap<Key, Vec<(CallId, Vec<u8>)>>,
    /// The call that was acknowledged at each op and index.
    results: BTreeMap<(u64, u32), CallId>,
}

impl Tenants {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        let (tenant_of, sent, results) = (ByCall::default(), BTreeMap::new(), BTreeMap::new());
        Self { first: setup.tenant, several: false, tenant_of, sent, results }
    }

    fn tenant(&self, room: &str) -> TenantId {
        split_qualifier(room).map_or(self.first, |(tenant, _)| tenant)
    }

    /// The call of another tenant that published this message, unless the room's tenant sent the same.
    fn foreign_call(&self, message: &SeenMessage) -> Option<CallId> {
        let calls = self.sent.get(&message.key).filter(|_| message.kind == KIND_MESSAGE)?;
        let calls = || calls.iter().filter(|(_, body)| *body == message.body).map(|(call, _)| *call);
        let tenant = self.tenant(&message.room);
        calls().next().filter(|_| calls().all(|call| self.tenant_of[&call] != tenant))
    }

    /// Checks a message that a user received, or else that the final history holds.
    fn message(&self, user: Option<UserId>, message: &SeenMessage) -> Result<(), Violation> {
        let Some(call) = self.foreign_call(message) else { return Ok(()) };
        let holder = user.map_or("the final history".into(), |user| format!("user {}", user.0));
        let (seq, room, owner) = (message.seq, &message.room, self.tenant_of[&call].0);
        violated(
            NAME,
            format!("{holder} has call {} of tenant {owner} as message {seq} of room {room}", call.0),
        )
    }

    fn acknowledged(&mut self, call: CallId, (op, index): (u64, u32)) -> Result<(), Violation> {
        let first = *self.results.entry((op, index)).or_insert(call);
        match (self.tenant_of.get(&call), self.tenant_of.get(&first)) {
            (Some(tenant), Some(other)) if tenant != other => violated(
                NAME,
                format!(
                    "call {} of tenant {} got the result of call {} of tenant {}: op {op}, index {index}",
                    call.0, tenant.0, first.0, other.0
                ),
            ),
            _ => Ok(()),
        }
    }
}

impl Checker for Tenants {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            _ if !self.several => Ok(()),
            What::Published { call, room, key, body, .. } => {
                self.tenant_of.insert(*call, self.tenant(room));
                self.sent.entry(*key).or_default().push((*call, body.clone()));
                Ok(())
            }
            What::Acknowledged { call, op, index, .. } => self.acknowledged(*call, (*op, *index)),
            What::Delivered { user, message } => self.message(Some(*user), message),
            What::HistoryRead { user, messages, .. } => {
                messages.iter().try_for_each(|message| self.message(Some(*user), message))
            }
            _ => Ok(()),
        }
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        self.several |= matches!(event, ClientEvent::Identified { tenant, .. } if *tenant != self.first);
        Ok(())
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let rooms = furthest(end).into_iter().flat_map(|replica| &replica.rooms);
        rooms.flat_map(|room| &room.messages).try_for_each(|message| self.message(None, message))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::checkers::testing::Case;

    const TWIN: UserId = UserId(2);
    const ROOM: &str = "t2/general";

    /// Another tenant's alice publishes to its own `general`, with the key of message 1.
    fn with_twin() -> Case {
        let mut case = Case::valid();
        let identity = ClientEvent::Identified { user: TWIN, tenant: TenantId(2), name: "alice".into() };
        case.push_client_first(identity);
        case.publish(TWIN, CallId(9), ROOM, "alice", Key::new(1, [1; 10]), b"from the twin");
        case
    }

    #[test]
    fn equal_names_and_keys_in_two_tenants_are_allowed() {
        assert_eq!(with_twin().violations(), [""; 0]);
    }

    #[test]
    fn a_delivery_to_another_tenant_is_found() {
        let mut case = with_twin();
        let mut message = case.end.replicas[0].rooms[0].messages[0].clone();
        Arc::make_mut(&mut message).room = ROOM.into();
        case.push(What::Delivered { user: TWIN, message });
        case.violates::<Tenants>("user 2 has call 1 of tenant 1 as message 1 of room t2/general");
    }

    #[test]
    fn a_key_that_counts_as_used_in_another_tenant_is_found() {
        let mut case = with_twin();
        let mut result = case.copy(|what| matches!(what, What::Acknowledged { seq: 1, .. }));
        if let What::Acknowledged { user, call, duplicate, .. } = &mut result {
            (*user, *call, *duplicate) = (TWIN, CallId(9), true);
        }
        case.push(result);
        case.violates::<Tenants>("call 9 of tenant 2 got the result of call 1 of tenant 1: op 3, index 0");
    }

    #[test]
    fn a_message_that_is_stored_in_another_tenant_is_found() {
        let mut case = with_twin();
        Arc::make_mut(&mut case.end.replicas[0].rooms[0].messages[0]).body = b"from the twin".to_vec();
        case.violates::<Tenants>("the final history has call 9 of tenant 2 as message 1 of room general");
    }
}
