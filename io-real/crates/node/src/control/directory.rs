//! The directory's log and the coordinator's view, as other nodes and operators read them.

use std::sync::Arc;

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_core::directory::Directory;
use tigerchat_core::errors::ErrorCode;

use super::Control;
use super::protocol::Refusal;
use crate::config::nodes::Node;

/// Bytes in one reply.
const PIECE: usize = 256 * 1024;

impl Control {
    /// This node's version of the directory, if the cluster has one.
    pub(super) fn directory(&self) -> Result<Option<Arc<Directory>>, Refusal> {
        self.on_loop(|turn| turn.agent().map(|agent| agent.directory().clone()).filter(|it| it.exists()))
    }

    pub(super) fn send_log(
        &self,
        from: usize,
        caller: &Node,
        release: u32,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let is_node = caller.replica.is_some() || caller.edge;
        let bytes = self.on_loop(move |turn| {
            let log = turn.agent()?.log();
            Some(if is_node { log.bytes().to_vec() } else { log.bytes_for_operator(release) })
        })?;
        Ok(send(bytes.unwrap_or_default().get(from..).unwrap_or_default(), progress))
    }

    pub(super) fn send_observed(&self, progress: &mut dyn FnMut(Value) -> bool) -> Result<Value, Refusal> {
        let observed = self.on_loop(|turn| {
            let agent = turn.agent().filter(|agent| agent.directory().exists() && agent.coordinates());
            agent.map(|agent| agent.observed().encode())
        })?;
        Ok(send(&observed.ok_or_else(not_coordinating)?, progress))
    }
}

pub(super) fn not_coordinating() -> Refusal {
    Refusal::new(ErrorCode::DirectoryUnavailable, "this node does not lead the directory")
}

pub(super) fn send(bytes: &[u8], progress: &mut dyn FnMut(Value) -> bool) -> Value {
    json!(bytes.chunks(PIECE).all(|piece| progress(json!(BASE64.encode(piece)))))
}
