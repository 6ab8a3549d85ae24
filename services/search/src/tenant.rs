//! What the service has for one tenant.

use std::convert::Infallible;
use std::sync::Arc;

use tigerchat_service::cluster::Cluster;

use crate::cluster::Link;
use crate::follow::Follower;
use crate::index::{Snapshot, Store};
use crate::monitoring::Searches;
use crate::text::Rules;

#[derive(Debug)]
pub(crate) struct Tenant<'a> {
    pub(crate) name: &'a str,
    /// For searches. The follower has its own, so that they do not wait behind its pages.
    pub(crate) link: Link<'a>,
    pub(crate) follower: Follower<'a>,
    pub(crate) searches: Searches,
}

impl<'a> Tenant<'a> {
    pub(crate) fn new(name: &'a str, cluster: &'a Cluster, rules: &'a Rules, store: Store) -> Self {
        let follower = Follower::new(name, Link::new(name, cluster), rules, store);
        Self { name, link: Link::new(name, cluster).failing_fast(), follower, searches: Searches::default() }
    }

    pub(crate) async fn run(&self) -> Infallible {
        tokio::join!(self.link.run(), self.follower.run()).0
    }

    /// The index, unless it has yet to catch up for the first time with the shards that answer.
    pub(crate) fn snapshot(&self) -> Option<Arc<Snapshot>> {
        self.follower.snapshot().filter(|it| it.is_complete || self.follower.has_read_live_shards())
    }

    /// Why searches fail, or miss new messages.
    pub(crate) fn problem(&self) -> Option<String> {
        let failure = self.link.identity().err().or_else(|| self.follower.failure());
        let unbuilt = || self.snapshot().is_none().then(|| "the index is being built".into());
        failure.map(|it| it.to_string()).or_else(unbuilt)
    }
}
