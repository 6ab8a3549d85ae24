//! Uploads, which depend on all of a tenant's shards, and the IO layer's part in sweeps.

use super::Edge;
use crate::edge::api::{ReplyTo, Served};
use crate::edge::config::{AttachmentLimits, Attachments};
use crate::edge::sweeps::{Removal, Sweeper};
use crate::types::{ShardId, TenantId};
use crate::wire::chat::Outcome;
use crate::wire::rooms::Action;

impl Edge {
    /// Sets or removes the store of attachments. Without one, the edge neither signs URLs nor sweeps.
    pub fn set_attachments(&mut self, attachments: Option<Attachments>) {
        if attachments.is_none() {
            self.sweeps.reset();
        }
        self.env.attachments = attachments;
    }

    /// The next objects to remove. Call it after each turn, until it returns `None`.
    pub fn next_removal(&mut self) -> Option<Removal> {
        self.sweeps.next_removal()
    }

    /// Reports how many objects of a removal may still exist. It takes effect in the next turn.
    pub fn removal_ended(&mut self, ticket: u64, failures: usize) {
        self.sweeps.note_end(ticket, failures);
    }

    /// Each tenant's bytes of attachments as of the last sweeps, and its limits.
    pub fn attachment_bytes(&self) -> impl Iterator<Item = (TenantId, u64, &AttachmentLimits)> {
        let tenants = self.env.attachments.iter().flat_map(|it| &it.tenants);
        tenants.map(|(tenant, limits)| (*tenant, self.sweeps.stored(&self.env, *tenant, None), limits))
    }

    pub(super) fn sweeper(&mut self) -> Sweeper<'_> {
        Sweeper { env: &mut self.env, rooms: &self.rooms, shards: &mut self.shards, all: &mut self.sweeps }
    }

    #[cold]
    pub(super) fn answer_upload(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        action: &Action<'_>,
        outcome: &Outcome,
    ) -> Served {
        let user = self.connections.user(to.connection)?;
        self.call(shard, to, &user, "").finish_upload(action, outcome)
    }
}
