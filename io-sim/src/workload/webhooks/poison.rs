//! Events that the receiver refuses also after healing, and the operator who skips and replays them.

use std::time::Duration;

use tigerchat_core::shard::map::SYSTEM;
use tigerchat_core::types::TenantId;
use tigerchat_core::vsr::replica::Replica;
use tigerchat_core::wire::rooms::{KIND_ROOM, ROOMS_RELEASE};
use tigerchat_core::wire::webhooks::{Order, Row, State, control_room};

use super::{NAME, Webhooks};
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::webhooks::{EntryId, WebhookEvent};
use crate::observe::observer::read_room;
use crate::workload::tenants;
use crate::world::{SHARD, World};

/// How long the edges take to leave or enter a control room.
pub(super) const ELECTION: Duration = Duration::from_millis(1_500);

impl World<'_> {
    /// Requires that poisoned events hold up only their own rooms. Then it changes the sender, may skip them, and repairs
    /// the receiver.
    pub(super) fn outlast_poison(&mut self) {
        if self.webhooks().poisoned.is_empty() {
            return;
        }
        self.require_free_rooms();
        self.configure_webhooks(false);
        self.configure_webhooks(true);
        if self.has_spare_operator() && self.webhooks().random.below(4) > 0 {
            self.poll_webhooks(&mut |world| !world.order_webhook(State::Failing));
            self.require_free_rooms();
            self.configure_webhooks(false);
            self.configure_webhooks(true);
        }
        self.webhooks().poisoned.clear();
    }

    fn require_free_rooms(&mut self) {
        self.poll_webhooks(&mut |world| world.held_back().is_some_and(|events| events.is_empty()));
        let events = self.held_back().unwrap_or_default();
        self.observe_client(ClientEvent::Webhook(WebhookEvent::HeldBack(events)));
    }

    /// The events that no stored cursor has passed, in rooms that wait for no poisoned event.
    fn held_back(&self) -> Option<Vec<EntryId>> {
        let (webhooks, mut held) = (self.users.webhooks.as_ref()?, Vec::new());
        for (&(shard, tenant), ledger) in &webhooks.ledgers {
            let is_skipped = |id: &EntryId| {
                ledger.rows.iter().any(|row| row.state.is_skipped() && row_id(webhooks, tenant, row) == *id)
            };
            let waits = |room: &str| webhooks.poisoned.iter().any(|id| id.0 == room && !is_skipped(id));
            let primary = self.primary_of(shard)?;
            let owed = self.owed_entries(primary, |it| it == tenant)?.into_iter();
            let late =
                owed.filter(|(id, time)| !waits(&id.0) && ledger.cursor_of(tenants::split(&id.0).1) <= *time);
            held.extend(late.map(|(id, _)| id).filter(|id| !self.awaits_peers(primary, id)));
        }
        Some(held)
    }

    /// Skips a poisoned event that is failing, or replays one that is skipped. Returns whether an order is in progress.
    pub(super) fn order_webhook(&mut self, state: State) -> bool {
        let is_skip = state == State::Failing;
        let expired = if is_skip { Vec::new() } else { self.expired_ledgers() };
        let webhooks = self.webhooks();
        let ledgers = webhooks
            .ledgers
            .iter()
            .filter(|((shard, tenant), _)| *shard == SHARD && !expired.contains(tenant));
        let mut rows =
            ledgers.flat_map(|(&(_, tenant), ledger)| ledger.rows.iter().map(move |row| (tenant, row)));
        let found = rows.find(|(tenant, row)| {
            row.state == state && webhooks.poisoned.contains(&row_id(webhooks, *tenant, row)) == is_skip
        });
        let Some((tenant, row)) = found else { return self.submit_as_operator(None) };
        let nonce = webhooks.random.below(u64::MAX);
        let (entry, command) = (
            row_id(webhooks, tenant, row),
            Order::new(row, is_skip).command(&control_room(tenant, NAME), nonce),
        );
        self.observe_client(ClientEvent::Webhook(WebhookEvent::Ordered { entry, is_skip }));
        self.submit_as_operator(Some(command));
        true
    }

    /// The tenants whose skipped events `tigerctl` cannot list. Only under release 2 does a shard's default retention
    /// remove a ledger.
    fn expired_ledgers(&self) -> Vec<TenantId> {
        let primary = self.primary_of(SHARD).and_then(|place| self.replica(place));
        let Some(chat) = primary.map(Replica::machine).filter(|it| it.release() == ROOMS_RELEASE) else {
            return Vec::new();
        };

        let mut blocks = self.blocks_of(SHARD);
        let has_expired = |tenant: &TenantId| {
            let mut has_ledger = false;
            read_room(chat, (SYSTEM, &control_room(*tenant, NAME)), &mut blocks, |entry| {
                has_ledger |= entry.kind == KIND_ROOM;
            });
            !has_ledger
        };
        let ledgers = self.users.webhooks.iter().flat_map(|it| it.ledgers.keys());
        ledgers.map(|(_, tenant)| *tenant).filter(has_expired).collect()
    }
}

fn row_id(webhooks: &Webhooks, tenant: TenantId, row: &Row) -> EntryId {
    let event = row.failure.event;
    webhooks.event_id(tenant, &row.room, (event.epoch, event.seq), event.time)
}
