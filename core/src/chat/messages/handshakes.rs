//! The handshakes of encrypted rooms. The shard does not interpret them.

use alloc::vec::Vec;

use crate::chat::ids::{RoomId, Seq};
use crate::chat::{Chat, Refusal, Turn};
use crate::wire::chat::{Outcome, Publish};

/// The largest body from a blocked user. It holds 400 bytes of data: enough to ask for keys, or to revoke a device.
const BLOCKED_BODY_MAX: usize = 600;

impl Chat {
    /// Readers and muted members may send one, because they need keys too.
    #[cold]
    pub(in crate::chat) fn add_handshake(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        basis: Option<u64>,
        is_fence: bool,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.reader(id, entry.user, turn.context.is_admin)?;
        if turn.rules.device_records && entry.body.len() > BLOCKED_BODY_MAX {
            self.require_unblocked(turn, id, entry.user)?;
        }
        self.check_entry(turn, entry)?;
        self.check_basis(id, basis.or(Some(0)))?;
        let outcome = self.append(turn, entry, id, feed);
        if is_fence {
            self.put_fence(id, Seq(outcome.seq));
        }
        Ok(outcome)
    }
}
