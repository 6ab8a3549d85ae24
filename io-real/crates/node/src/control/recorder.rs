//! The changes of one loop's replicas that the audit log records. Nothing here blocks.

use std::time::{Duration, Instant};

use litemap::LiteMap;
use tigerchat_core::chat::Chat;
use tigerchat_core::io::FileId;
use tigerchat_core::node::Node;
use tigerchat_core::vsr::replica::{Replica, Status};
use tigerchat_runtime::object;

use super::on_loop::voters_and_standbys;
use crate::audit::Audit;

#[derive(Clone, Debug)]
pub struct Recorder {
    audit: Audit,
    heads_every: Duration,
    replicas: LiteMap<FileId, Recorded>,
}

/// The state of a replica as the audit log has it.
#[derive(Clone, Debug, Default)]
struct Recorded {
    view: Option<u64>,
    members: Option<u32>,
    is_reencrypting: bool,
    head_at: Option<Instant>,
}

impl Recorder {
    pub(super) fn new(audit: Audit, heads_every: Duration) -> Self {
        Self { audit, heads_every, replicas: LiteMap::new() }
    }

    /// Call it after each turn.
    pub fn record(&mut self, node: &Node) {
        let now = Instant::now();
        node.replicas().for_each(|(file, replica)| self.record_one(file, replica, now));
        if self.replicas.len() > node.replicas().count() {
            self.replicas.retain(|file, _| node.replica(*file).is_some());
        }
    }

    fn record_one(&mut self, file: FileId, replica: &Replica<Chat>, now: Instant) {
        let (state, members, shard) = (replica.observe(), replica.members(), replica.config().shard.0);
        let recorded = self.replicas.entry(file).or_default();
        if state.status != Status::Normal {
            return;
        }
        if recorded.members.replace(members.number) != Some(members.number) {
            let (voters, standbys) = voters_and_standbys(replica);
            let data =
                object!({"shard": shard, "config": members.number, "voters": voters, "standbys": standbys});
            self.audit.note("members", data);
        }
        if recorded.view.replace(state.view) != Some(state.view) {
            let data = object!({"shard": shard, "view": state.view, "primary": state.primary.0, "commit": state.commit});
            self.audit.note("view", data);
        }
        if recorded.is_reencrypting != replica.rotation().is_some() {
            recorded.is_reencrypting = !recorded.is_reencrypting;
            self.audit
                .note("file_key_rotation", object!({"shard": shard, "finished": !recorded.is_reencrypting}));
        }
        if recorded.head_at.is_none_or(|at| now - at >= self.heads_every) {
            recorded.head_at = Some(now);
            let digest = replica.committed(state.commit).map(|(_, digest)| digest.to_string());
            let data = object!({
                "shard": shard, "op": state.commit, "digest": digest, "view": state.view, "release": state.release,
            });
            self.audit.note("commit_head", data);
        }
    }
}
