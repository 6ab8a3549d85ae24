//! The receiver's view of splits, forks and restores.
//!
//! Invariant: two entries that have the same position in different histories are reported under different names.

use tigerchat_core::edge::{Delivery, DeliveryOutcome, Edge};
use tigerchat_core::types::{ClusterId, ShardId, TenantId};

use super::Webhooks;
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::webhooks::{EntryId, WebhookEvent};
use crate::observe::tally::Tally;
use crate::workload::notices::Notice;
use crate::workload::tenants;
use crate::world::World;
use crate::world::network::Place;

impl Webhooks {
    pub(super) fn event_id(
        &self,
        tenant: TenantId,
        room: &str,
        (epoch, seq): (u64, u64),
        time: u64,
    ) -> EntryId {
        let room = tenants::qualified(tenant, room);
        match seq {
            0 => (room, epoch, time),
            _ if self.may_fork => (room, time, seq),
            _ => (room, epoch, seq),
        }
    }

    pub(super) fn id_of_deletion(&self, delivery: &Delivery) -> EntryId {
        let data: serde_json::Value = serde_json::from_slice(&delivery.data).expect("JSON");
        let epoch = data["epoch"].as_str().and_then(|it| it.parse().ok()).expect("an epoch");
        self.event_id(delivery.tenant, data["room"].as_str().expect("a name"), (epoch, 0), delivery.time)
    }
}

impl World<'_> {
    /// After a fork, the control rooms are read again from the new history.
    pub(crate) fn notify_webhooks(&mut self, notice: Notice) {
        if let (Notice::Forked(fork), Some(webhooks)) = (notice, &mut self.users.webhooks) {
            webhooks.control_rooms.remove(&fork.shard);
            webhooks.ledgers.retain(|(shard, _), _| *shard != fork.shard);
        }
    }

    pub(super) fn locate_event(&mut self, entry: &EntryId, shard: Option<ShardId>, op: u64) {
        if self.webhooks().may_fork {
            self.observe_client(ClientEvent::Webhook(WebhookEvent::Located {
                entry: entry.clone(),
                shard,
                op,
            }));
        }
    }

    /// The cluster id under which an edge sees the shards' ops.
    pub(super) fn cluster_seen_at(&self, edge: Place) -> ClusterId {
        let base = self.config.cluster;
        self.cluster.machines.get(edge).map_or(base, |it| it.routes.lineage().cluster(base))
    }

    /// The first cursor of a tenant's webhook on a shard. A shard that was split off continues its source's.
    pub(super) fn first_cursor(&self, shard: ShardId, tenant: TenantId) -> Option<u64> {
        let starts = &self.users.webhooks.as_ref()?.starts;
        let sources = self.cluster.seen.directory.ancestry(shard).into_iter().map(|split| split.from);
        [shard].into_iter().chain(sources).find_map(|it| starts.get(&(it, tenant)).copied())
    }

    /// The entries that a shard owes, without the undelivered ones of withheld rooms, which are sent later.
    pub(super) fn deliverable_entries(&self, shard: ShardId) -> Option<Vec<(EntryId, u64)>> {
        let primary = self.primary_of(shard)?;
        let accepted = &self.users.webhooks.as_ref()?.accepted;
        let mut owed = self.owed_entries(primary, |_| true)?;
        owed.retain(|(id, _)| accepted.contains(id) || !self.awaits_peers(primary, id));
        Some(owed)
    }

    pub(super) fn awaits_peers(&self, place: Place, entry: &EntryId) -> bool {
        let (tenant, room) = tenants::split(&entry.0);
        self.users.webhooks.as_ref().is_some_and(|it| it.may_fork) && self.is_withheld(place, tenant, room)
    }

    /// Counts the shards that end with events of withheld rooms.
    pub(super) fn tally_withheld_events(&mut self) {
        if !self.webhooks().may_fork {
            return;
        }
        for shard in self.shards() {
            let owed = self.primary_of(shard).and_then(|primary| self.owed_entries(primary, |_| true));
            if owed != self.deliverable_entries(shard) {
                self.tally(Tally::Excused("withheld-webhook"));
            }
        }
    }

    /// Drops the ledgers of the shards that a tenant has left.
    pub(super) fn forget_moved_ledgers(&mut self) {
        let directory = self.cluster.seen.directory.clone();
        self.webhooks().ledgers.retain(|(shard, tenant), _| {
            directory.tenant(*tenant).is_none_or(|it| it.shards.contains(shard))
        });
    }

    /// Accepts the events of a test copy's edge at once. They do not count as deliveries of the original.
    pub(crate) fn receive_from_copy(&mut self, edge: &mut Edge) {
        while let Some(delivery) = edge.next_delivery() {
            edge.delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
            self.observe_client(ClientEvent::Webhook(WebhookEvent::FromCopy { id: delivery.id }));
        }
    }
}
