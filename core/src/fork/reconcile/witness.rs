//! The reading of a data file that a fork has left behind.

use crate::chat::lost::{ChangeSink, LostLog};
use crate::machine::Unanswered;
use crate::offline::{FileBlocks, ReadAt, Stopped};
use crate::shard::lineage::{ForkPoint, Survivor};
use crate::shard::map::SYSTEM;
use crate::store::sealing::Sealing;
use crate::wire::entry::{ENTRY_HEADER, RequestKind, Requests};

/// Whether an old member's file need not be read: it ends within the fork, or another member's file reaches as far.
#[must_use]
pub fn is_covered(file: &Survivor, fork_op: u64, others: &[Survivor]) -> bool {
    file.head <= fork_op || others.iter().any(|other| other.extent(&[]) >= file.extent(&[]))
}

/// Reports what a file has beyond a fork.
pub fn read_lost(
    stopped: &Stopped,
    fork: ForkPoint,
    sealing: Option<&dyn Sealing>,
    read: &mut ReadAt<'_>,
    sink: &mut dyn ChangeSink,
) -> Result<(), Unanswered> {
    if stopped.executed() <= fork.op {
        return Ok(());
    }

    let mut log = LostLog::default();
    let mut unread = stopped.executed() - fork.op;
    stopped.walk_back(sealing, read, &mut |header, entry| {
        if unread == 0 {
            log.fork_time = Some(header.timestamp.get());
            return false;
        }

        unread -= 1;
        for (request, commands) in Requests::new(&entry[ENTRY_HEADER..]) {
            if request.kind == RequestKind::Commands as u32 {
                log.add(commands, header.timestamp.get());
            }
        }
        true
    });
    log.unread = unread;
    if unread > 0 {
        log.count(SYSTEM, "older ops, whose messages, profiles and the like are not counted", unread);
    }

    let mut blocks = FileBlocks::new(&stopped.superblock.config, read).under(sealing);
    stopped.chat().search_lost(fork, &log, &mut blocks, sink)
}
