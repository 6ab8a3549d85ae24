//! Uploads and forwards, which depend on all of a tenant's shards, and the IO layer's part in sweeps.

use alloc::string::String;
use alloc::vec::Vec;

use super::Edge;
use crate::edge::api::{Conditions, Consistency, NewUpload, Original, ReplyTo, Served};
use crate::edge::auth::User;
use crate::edge::config::{AttachmentLimits, Attachments};
use crate::edge::methods::Call;
use crate::edge::sweeps::{LookedUp, Lookup, Removal, StoreReport, StoreResult, Sweeper};
use crate::edge::upstream::Step;
use crate::types::{ClusterId, ShardId, TenantId};
use crate::wire::attachments::AttachmentId;
use crate::wire::chat::Outcome;
use crate::wire::rooms::Action;

impl Edge {
    /// Sets or removes the store of attachments. Without one, the edge neither signs URLs nor sweeps.
    pub fn set_attachments(&mut self, attachments: Option<Attachments>) {
        let identity = |settings: &Attachments| settings.identity;
        if attachments.as_ref().map(identity) != self.env.attachments.as_ref().map(identity) {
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
        self.removal_ended_with(ticket, failures, Vec::new());
    }

    /// Like [`Self::removal_ended`]. The store keeps a version of each object in `locked`, which are not among the failures.
    #[doc(hidden)]
    pub fn removal_ended_with(&mut self, ticket: u64, failures: usize, locked: Vec<String>) {
        self.sweeps.note_end(ticket, StoreResult::Removed { failures, locked });
    }

    /// The next objects to read. Call it after each turn, until it returns `None`.
    #[doc(hidden)]
    pub fn next_lookup(&mut self) -> Option<Lookup> {
        self.sweeps.next_lookup()
    }

    /// Reports every object of a lookup, or `None` if the store has failed for any.
    #[doc(hidden)]
    pub fn lookup_ended(&mut self, ticket: u64, results: Option<Vec<LookedUp>>) {
        self.sweeps.note_end(ticket, StoreResult::LookedUp(results));
    }

    #[doc(hidden)]
    #[must_use]
    pub fn store_report(&self) -> StoreReport {
        self.sweeps.report()
    }

    /// The ids that clients saw before each fork. The IO layer must write the
    /// [`abandoned_marker`](crate::wire::stores::abandoned_marker) of each.
    #[doc(hidden)]
    pub fn abandoned_histories(&self) -> impl Iterator<Item = ClusterId> {
        let forks = self.env.lineage().forks();
        core::iter::once(self.env.config.cluster).chain(forks.iter().map(|fork| fork.id)).take(forks.len())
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
    pub(super) fn upload(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        user: &User,
        room: &str,
        conditions: Conditions,
        new: &NewUpload,
    ) -> Served {
        let elsewhere = self.sweeps.stored(&self.env, user.tenant, Some(shard));
        Call { conditions, ..self.call(shard, to, user, room) }.upload(new, elsewhere)
    }

    /// Begins a forward at the shard of the file's room.
    #[cold]
    pub(super) fn find_original(
        &mut self,
        to: ReplyTo,
        user: &User,
        original: &Original,
        to_room: &str,
    ) -> Served {
        let shard = self.env.routing.route(user.tenant, &original.room)?;
        self.open(shard);

        let step = Step::Forward { original: original.file.id, to_room: to_room.into() };
        let read = Consistency { linearizable: true, ..Consistency::default() };
        self.call(shard, to, user, &original.room).find_file(original.file, step, read)
    }

    /// Continues a forward at the shard of the copy's room.
    #[cold]
    pub(super) fn forward(
        &mut self,
        to: ReplyTo,
        user: &User,
        room: &str,
        original: &AttachmentId,
        size: u64,
    ) -> Served {
        let shard = self.env.routing.route(user.tenant, room)?;
        self.open(shard);

        let elsewhere = self.sweeps.stored(&self.env, user.tenant, Some(shard));
        self.call(shard, to, user, room).forward(original, size, elsewhere)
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
        self.sweeps.confirm_upload(&self.env, shard, outcome)?;
        self.call(shard, to, &user, "").finish_upload(action, outcome)
    }
}
