//! The sessions through which the procedure after a fork reads and repairs the shards.

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::lost_uploads::WritableShards;
use tigerchat_core::fork::reconcile::{Shards, Unreadable, read_by};
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::chat::{AnswerHead, Outcome};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::error::Failure;

use super::erase::Session;
use super::{AdminError, Cluster, Operator};
use crate::cli;

struct Link {
    operator: Operator,
    /// Reading registers no session, so a dry run writes nothing.
    reader: Option<Session>,
    writer: Option<Session>,
}

pub(crate) struct Sessions {
    cluster: Cluster,
    /// A shard that has failed is not tried again, because each attempt would wait for its timeout.
    links: Vec<(ShardId, Result<Link, Unreadable>)>,
    /// The shards whose leader would not answer the planner's own queries, each with that node's name.
    older_leaders: Vec<(ShardId, String)>,
}

fn unreadable(shard: ShardId, cause: &dyn std::fmt::Display) -> Unreadable {
    Unreadable(format!("shard {}: {cause}", shard.0))
}

impl Sessions {
    pub(crate) fn new(cluster: &cli::Shard, without_quorum: &[ShardId]) -> Result<Self, Failure> {
        let failed = without_quorum.iter().map(|&shard| (shard, Err(unreadable(shard, &"it has no quorum"))));
        Ok(Self { cluster: Cluster::new(cluster)?, links: failed.collect(), older_leaders: Vec::new() })
    }

    pub(crate) fn note_older_leader(&mut self, shard: ShardId, node: &str) {
        self.older_leaders.push((shard, node.into()));
    }

    fn open(&self, shard: ShardId) -> Result<Link, AdminError> {
        let mut operator = Operator::new(self.cluster.select(shard)?);
        Ok(Link { reader: operator.connect().ok(), writer: None, operator })
    }

    fn on_shard<T>(
        &mut self,
        shard: ShardId,
        work: impl FnOnce(&mut Link) -> Result<T, AdminError>,
    ) -> Result<T, Unreadable> {
        let at = self.links.iter().position(|(other, _)| *other == shard).unwrap_or(self.links.len());
        if at == self.links.len() {
            self.links.push((shard, self.open(shard).map_err(|error| unreadable(shard, &error))));
        }

        let (_, link) = &mut self.links[at];
        let result = work(link.as_mut().map_err(|cause| cause.clone())?);
        result.map_err(|error| unreadable(shard, &error)).inspect_err(|cause| *link = Err(cause.clone()))
    }

    /// Returns the shard's permanent refusal, if there is one.
    pub(crate) fn commit(&mut self, shard: ShardId, command: &[u8]) -> Result<Option<ErrorCode>, Unreadable> {
        /// Empty ops that bring an idle shard closer to the checkpoint that ends a refusal.
        const OPS: u32 = 256;

        self.on_shard(shard, |link| {
            link.operator.until_answered_in(&mut link.writer, AdminError::Refused, |operator, session| {
                let reply = operator.request(session, RequestKind::Commands, command)?;
                let error = Outcome::decode(&mut Reader::new(reply.body()))?.error;
                if matches!(error, Some(ErrorCode::TooManyErasures | ErrorCode::Overloaded)) {
                    (0..OPS)
                        .try_for_each(|_| operator.request(session, RequestKind::Commands, &[]).map(drop))?;
                }
                Ok(error.filter(|it| it.entry().temporary).map_or(Ok(error), Err))
            })
        })
    }
}

impl WritableShards for Sessions {
    fn submit(&mut self, shard: ShardId, command: &[u8]) -> Result<Option<ErrorCode>, Unreadable> {
        self.commit(shard, command)
    }
}

impl Shards for Sessions {
    fn query(&mut self, shard: ShardId, query: &[u8]) -> Result<Vec<u8>, Unreadable> {
        if let Some((_, node)) = self.older_leaders.iter().find(|(other, _)| *other == shard)
            && read_by(query).is_some()
        {
            let cause = format!(
                "its leader, node {node}, runs an older version: upgrade that node, or make an upgraded one the \
                 leader with `tigerctl transfer-leader`"
            );
            return Err(unreadable(shard, &cause));
        }

        self.on_shard(shard, |link| {
            link.operator.until_answered_in(&mut link.reader, AdminError::Refused, |operator, session| {
                let answer = operator.exchange(session, Command::Query, query, Command::Answer)?;
                let error = AnswerHead::decode(&mut Reader::new(answer.body()))?.error;
                // A held release does not pass by itself.
                let error = error.filter(|it| *it != ErrorCode::UpgradePending);
                Ok(error.filter(|it| it.entry().temporary).map_or_else(|| Ok(answer.body().into()), Err))
            })
        })
    }

    fn random(&mut self) -> [u8; 16] {
        entropy()
    }
}
