//! The requests and the action of `tigerctl recover`.

use std::time::Duration;

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::lineage::ID_STRIDE;
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::channel::{self, RecvTimeoutError};
use tigerchat_runtime::thread;

use super::protocol::Refusal;
use super::{Control, locked};
use crate::audit::statement::SignedStatement;
use crate::config::replica_ids::ReplicaIds;
use crate::recovery::order::Order;
use crate::recovery::{files, single_shard};
use crate::restart;

/// The time between two replies that keep the operator waiting.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The most bytes of a directory's log that an operator may offer.
const OFFER_MAX: usize = 64 << 20;

fn impossible(cause: &str) -> Refusal {
    Refusal::new(ErrorCode::RecoveryImpossible, cause)
}

type Reading = Box<dyn FnOnce(&dyn Fn(Value)) -> Result<Value, Refusal> + Send>;

/// Reads data files on another thread. What that sends is passed on, and `null` while it sends nothing.
pub(super) fn in_background(
    progress: &mut dyn FnMut(Value) -> bool,
    read: Reading,
) -> Result<Value, Refusal> {
    let (sender, values) = channel::bounded(16);
    let reader = thread::spawn(move || read(&|value| drop(sender.send(value))));
    loop {
        match values.recv_timeout(KEEP_ALIVE) {
            Err(RecvTimeoutError::Disconnected) => {
                return reader.join().map_err(|_| Refusal::failed("reading the data files failed"))?;
            }
            value => progress(value.unwrap_or_default())
                .then_some(())
                .ok_or_else(|| Refusal::failed("the operator has gone"))?,
        }
    }
}

impl Control {
    pub(super) fn survivors(
        &self,
        shard: ShardId,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let current = self.current();
        let is_held = current.config.values.parsed("storage.hold_release");
        // Every version that reads an extended directory can follow a recovery.
        if is_held && !self.directory()?.is_some_and(|it| it.is_extended()) {
            return Err(impossible(
                "an older release cannot follow a recovery: restart this node without storage.hold_release",
            ));
        }
        // The directory is recovered from the nodes' copies of its log.
        if shard == DIRECTORY {
            return Ok(json!([]));
        }
        in_background(progress, Box::new(move |_| Ok(json!(files::assess(&current.config, shard)))))
    }

    pub(super) fn stored_shards(&self) -> Value {
        files::list(&self.current().config).iter().map(|(_, shard, _)| shard.0).collect()
    }

    /// Takes a piece of the operator's copy of the directory. It has no effect until an action names its digest.
    pub(super) fn take_offer(&self, offset: usize, piece: &str) -> Result<Value, Refusal> {
        let (mut offered, piece) =
            (locked(&self.offered), BASE64.decode(piece.as_bytes()).map_err(Refusal::failed)?);
        if offset > offered.len() || offset + piece.len() > OFFER_MAX {
            return Err(impossible("expected the next piece of a directory of at most 64 MiB"));
        }
        offered.truncate(offset);
        offered.extend(piece);
        Ok(Value::Null)
    }

    pub(super) fn recover(
        &self,
        signed: &SignedStatement,
        order: Order,
        offer: Option<&str>,
    ) -> Result<Value, Refusal> {
        // Without an offered log, the directory's group must commit its own recovery.
        if order.shard == DIRECTORY.0 && offer.is_some() {
            self.recover_directory(signed, &order, offer).map_err(|refusal| self.refuse(signed, refusal))?;
        } else if self.directory()?.is_some() {
            return self.change_directory(signed);
        } else {
            self.recover_single_shard(signed, order).map_err(|refusal| self.refuse(signed, refusal))?;
        }
        Ok(Value::Bool(true))
    }

    fn recover_directory(
        &self,
        signed: &SignedStatement,
        order: &Order,
        offer: Option<&str>,
    ) -> Result<(), Refusal> {
        let bytes = std::mem::take(&mut *locked(&self.offered));
        let log =
            DirectoryLog::decode(&bytes).ok().filter(|_| offer == Some(&Digest::of(&bytes).to_string()));
        let log = log
            .ok_or_else(|| impossible("expected the directory that the action names: repeat the command"))?;
        let recovery = order.recovery(log.directory())?;
        self.record(signed)?;
        self.with_agent(move |agent| Ok(agent.recover_directory(&recovery, log)?))
    }

    fn recover_single_shard(&self, signed: &SignedStatement, order: Order) -> Result<(), Refusal> {
        let config = &self.current().config;
        let mut orders = single_shard::read(config);
        if orders.contains(&order) {
            return Ok(());
        }
        if self.status()?.replica.is_some_and(|replica| replica.in_service) {
            return Err(Refusal::new(ErrorCode::QuorumAnswers, "this node reaches a quorum of its shard"));
        }
        if order.plan()?.fork.shard != FIRST_SHARD || config.values.is_given("cluster.shards") {
            return Err(impossible(
                "this cluster has a directory, which must be recovered first: give --from with a backup",
            ));
        }
        config.clone().assign(&order.replica_ids()).map_err(Refusal::failed)?;
        self.record(signed)?;
        orders.push(order);
        single_shard::write(config, &orders).map_err(Refusal::failed)?;
        restart::request("the shard is being recovered");
        Ok(())
    }

    /// Whether these ids come from a recovery that this node has missed. It then restarts.
    pub(super) fn has_missed_recovery(&self, ids: &ReplicaIds) -> bool {
        let (current, known) = (self.current(), self.recoveries.last().map_or(0, |order| order.first));
        if ids.values().any(|id| id.saturating_sub(known) >= ID_STRIDE)
            && single_shard::fetch(&current.config, &current.credentials, &self.recoveries).is_some()
        {
            restart::request("the shard was recovered");
        }
        restart::is_wanted()
    }
}
