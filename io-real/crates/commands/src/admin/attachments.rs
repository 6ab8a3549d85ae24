//! The shards' part in `tigerctl attachments`: the lists of their attachments, and their records of the store.

use tigerchat_core::chat::comparison::{Comparison, Round};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::chat::Outcome;
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::stores::{AttachmentPage, RecordChange, StoreRecord};
use tigerchat_runtime::error::Failure;

use super::rooms::Source;
use super::{AdminError, Cluster, Operator};
use crate::cli;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardRecord {
    pub shard: ShardId,
    pub record: StoreRecord,
    /// The shard is or was under a directory.
    pub has_ranges: bool,
}

/// Adds the attachments of every shard. It fails unless each has a leader, and none is split meanwhile.
pub(crate) fn list(
    args: &cli::Shard,
    comparison: &mut Comparison,
    round: Round,
) -> Result<Vec<ShardRecord>, Failure> {
    let cluster = Cluster::new(args)?;
    let shards = settled_shards(&cluster)?;
    let mut records = Vec::new();
    for &shard in &shards {
        let listed = list_shard(Operator::new(cluster.select(shard)?), comparison, round);
        let record = listed.map_err(|error| AdminError::OnShard { shard, source: Box::new(error) })?;
        records.push(record);
    }

    if settled_shards(&Cluster::new(args)?)? != shards {
        return Err(AdminError::Refused(ErrorCode::SplitInProgress).into());
    }
    Ok(records)
}

fn settled_shards(cluster: &Cluster) -> Result<Vec<ShardId>, AdminError> {
    let Some((_, directory)) = cluster.placement.as_deref() else { return Ok(vec![FIRST_SHARD]) };
    if directory.open_split().is_some() {
        return Err(AdminError::Refused(ErrorCode::SplitInProgress));
    }
    Ok(directory.data_shards().map(|shard| shard.id).collect())
}

fn list_shard(
    operator: Operator,
    comparison: &mut Comparison,
    round: Round,
) -> Result<ShardRecord, AdminError> {
    let mut source = Source::new(operator)?;
    if !AttachmentPage::is_in_release(source.operator.current()?.release) {
        return Err(AdminError::Refused(ErrorCode::UpgradePending));
    }

    let mut cursor = Vec::new();
    loop {
        let (head, items) = source.ask(&AttachmentPage::query(&cursor))?;
        if let Some(error) = head.error {
            return Err(AdminError::Refused(error));
        }

        let page = AttachmentPage::decode(&items)?;
        page.attachments.iter().for_each(|row| comparison.add_row(round, row));
        if page.next.is_empty() {
            return Ok(ShardRecord {
                shard: source.operator.cluster.shard,
                record: page.record,
                has_ranges: head.older,
            });
        }
        cursor = page.next.into();
    }
}

/// Replaces the records of these shards.
pub(crate) fn record(args: &cli::Shard, records: &[ShardRecord], new: StoreRecord) -> Result<(), Failure> {
    let cluster = Cluster::new(args)?;
    for &ShardRecord { shard, record: old, .. } in records {
        let mut command = Vec::new();
        RecordChange { old, new }.command().encode(&mut command).expect("a Vec is never full");

        let done =
            Operator::new(cluster.select(shard)?).until_answered(AdminError::Refused, |operator, session| {
                let reply = operator.request(session, RequestKind::Commands, &command)?;
                let outcome = Outcome::decode(&mut Reader::new(reply.body()))?;
                Ok(outcome.error.map_or(Ok(outcome.op), Err))
            });
        done.map_err(|error| AdminError::OnShard { shard, source: Box::new(error) })?;
    }
    Ok(())
}
