//! What the workloads and the checkers are told about the operator's work.
//!
//! Invariant: a notice serves only to judge results and to time calls. The client code under test learns everything from
//! its connection.

use tigerchat_core::types::{ClusterId, ShardId, TenantId};

use crate::faults::mix::Operation;
use crate::observe::history::clients::ClientEvent;
use crate::observe::tally::Tally;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An operation begins, or the accident that it answers. A restore and a copy begin just before their backup.
    Begun(Operation),
    /// A shard has a new history, from which no client has been answered yet. Nodes that are cut off may still serve the
    /// old one.
    Forked(Fork),
    /// The operator has taken the last step, and no node serves an old history. A split names its tenant.
    Ended(Operation, Option<TenantId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    pub cause: Operation,
    pub shard: ShardId,
    /// The last op that both histories have. It is zero if the shard was restarted empty.
    pub op: u64,
    /// The op up to which the product promises that, which may be lower.
    pub certain_op: u64,
    /// The cluster id under which clients see the new history.
    pub cluster: ClusterId,
}

impl World<'_> {
    pub(crate) fn announce(&mut self, notice: Notice) {
        self.track_operations(notice);
        self.histories.on_notice(notice);
        self.cluster.residents.renew_steps();
        self.observe_client(ClientEvent::Notice(notice));
        self.users.views.iter_mut().for_each(|views| views.on_notice(notice));
        self.notify_relays(notice);
        self.notify_store(notice);
        self.notify_tenant_rules(notice);
        self.notify_webhooks(notice);
        self.notify_model(notice);
        self.pace_model(notice);
        self.users.applications.on_notice(notice);

        // A split may end without an effect, so it reports its own.
        if let Notice::Ended(operation, None) = notice {
            self.tally(Tally::Operated(operation, None));
        }
    }
}
