//! The requests and actions by which an operator reads and settles the witnesses of a fork.

use std::path::PathBuf;

use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::lineage::ForkPoint;
use tigerchat_core::types::{ReplicaId, ShardId};

use super::protocol::Refusal;
use super::recover::in_background;
use super::{Control, directory};
use crate::audit::statement::SignedStatement;
use crate::recovery::lost::{self, Content};

type Progress<'a> = dyn FnMut(Value) -> bool + 'a;

impl Control {
    pub(super) fn list_witnesses(&self, progress: &mut Progress<'_>) -> Result<Value, Refusal> {
        let current = self.current();
        in_background(progress, Box::new(move |_| Ok(json!(lost::witnesses(&current.config)))))
    }

    pub(super) fn send_lost_directory(&self, name: &str, progress: &mut Progress<'_>) -> Value {
        directory::send(self.current().config.read_lost_directory(name).bytes(), progress)
    }

    fn is_region_lost(&self) -> Result<bool, Refusal> {
        let node = self.current().config.node.id();
        Ok(self.directory()?.zip(node).is_some_and(|(directory, node)| directory.is_lost(node)))
    }

    pub(super) fn send_witness(
        &self,
        signed: &SignedStatement,
        file: &str,
        [op, last_kept, time]: [u64; 3],
        has_entries: bool,
        progress: &mut Progress<'_>,
    ) -> Result<Value, Refusal> {
        let Some(path) = lost::find(&self.current().config, file, self.is_region_lost()?) else {
            return Err(
                self.refuse(signed, Refusal::failed("expected a data file that a fork has left behind"))
            );
        };
        let content = if has_entries { Content::Everything } else { Content::Changes };
        self.export_lost(signed, path, ForkPoint { op, last_kept, time }, content, progress)
    }

    /// Serves the `region rejoin` of version 0.1.2.
    pub(super) fn send_lost(
        &self,
        signed: &SignedStatement,
        replica: u16,
        progress: &mut Progress<'_>,
    ) -> Result<Value, Refusal> {
        if self.directory()?.is_some_and(|it| it.is_upgraded()) {
            let cause = "tigerctl 0.1.2 would not repeat all lost changes: rejoin with a newer tigerctl";
            return Err(self.refuse(signed, Refusal::new(ErrorCode::Unsupported, cause)));
        }

        let shard = ShardId(signed.statement.shard.unwrap_or_default());
        let is_lost = self.is_region_lost()?;
        let Some((op, time)) = self.directory()?.filter(|_| is_lost).and_then(|it| it.promoted_at(shard))
        else {
            let cause = "this node knows of no promotion of that shard";
            return Err(self.refuse(signed, Refusal::new(ErrorCode::RegionNotReady, cause)));
        };

        let path = self.current().config.replica_file(shard, ReplicaId(replica));
        self.export_lost(signed, path, ForkPoint::exact(op, time.unwrap_or(0)), Content::Released, progress)
    }

    fn export_lost(
        &self,
        signed: &SignedStatement,
        path: PathBuf,
        fork: ForkPoint,
        content: Content,
        progress: &mut Progress<'_>,
    ) -> Result<Value, Refusal> {
        self.record(signed)?;
        let current = self.current();
        in_background(
            progress,
            Box::new(move |send| {
                lost::export(&current.config, &path, fork, content, send)
                    .map(Value::from)
                    .map_err(Refusal::failed)
            }),
        )
    }

    pub(super) fn settle_witness(&self, signed: &SignedStatement, file: &str) -> Result<Value, Refusal> {
        self.record(signed)?;
        lost::settle(&self.current().config, file).map(|()| Value::Null).map_err(Refusal::failed)
    }
}
