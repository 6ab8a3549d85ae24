//! A stopped replica's rooms in the export format, verified against their hash chains.

use std::io::{self, Write};
use std::path::PathBuf;

use tigerchat_core::chat::RoomView;
use tigerchat_core::chat::export::{Head, Verified, Writer, Wrong};
use tigerchat_core::machine::Unanswered;
use tigerchat_core::offline::Stopped;
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::error::FileError;

/// Why a room could not be read, verified or written.
#[derive(Debug, thiserror::Error)]
#[error("room {room}: {source}")]
pub struct RoomError {
    pub room: String,
    pub source: HistoryError,
}

#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("block {0} is damaged: use another replica's file, or let this replica repair it from its peers")]
    Damaged(u64),
    #[error("a block is not what the index says")]
    Malformed,
    #[error("its chain is broken: {0}")]
    Chain(#[from] Wrong),
    #[error("expected chain value {expected} at its head, found {found}")]
    Head { expected: Digest, found: Digest },
    #[error("cannot write: {0}")]
    Write(#[from] io::Error),
    #[error(transparent)]
    Output(#[from] FileError),
    #[error("{0}: exists already: if an interrupted export left it behind, remove it")]
    DraftExists(PathBuf),
}

impl From<Unanswered> for HistoryError {
    fn from(error: Unanswered) -> Self {
        match error {
            Unanswered::Needs(block) => Self::Damaged(block.address),
            Unanswered::Malformed => Self::Malformed,
        }
    }
}

/// Writes a room, verifying it on the way.
pub fn write_room(
    stopped: &Stopped,
    room: &RoomView<'_>,
    blocks: &mut dyn Blocks,
    to: &mut dyn Write,
) -> Result<Verified, HistoryError> {
    let (chat, config) = (stopped.chat(), &stopped.superblock.config);
    let anchor = chat.anchor(room.tenant, room.name, blocks)?;
    let head = Head {
        cluster: config.cluster,
        shard: config.shard,
        tenant: room.tenant,
        room: room.name.into(),
        epoch: room.epoch,
        first: room.first,
        head: room.head,
        anchor,
        op: stopped.executed(),
    };
    let (mut writer, line) = Writer::begin(head)?;
    to.write_all(&line)?;
    let (mut unproven, mut failed) = (0, None);
    let seen = chat.linked_messages(room.tenant, room.name, blocks, &mut |message, erased| {
        if failed.is_some() {
            return;
        }
        unproven += u64::from(message.op > stopped.proven);
        let line = writer.message(&message, erased).map_err(HistoryError::from);
        failed = line.and_then(|line| Ok(to.write_all(&line)?)).err();
    });
    if let Some(failed) = failed {
        return Err(failed);
    }
    seen?;
    let (line, written) = writer.end(unproven)?;
    if written.chain != room.chain {
        return Err(HistoryError::Head { expected: room.chain, found: written.chain });
    }
    to.write_all(&line).and_then(|()| to.flush())?;
    Ok(written)
}

/// Verifies the hash chain of every room. Returns the number of intact rooms, and the errors of the others.
pub fn verify_rooms(stopped: &Stopped, blocks: &mut dyn Blocks) -> (usize, Vec<RoomError>) {
    let (mut intact, mut broken) = (0, Vec::new());
    for room in stopped.chat().rooms() {
        match write_room(stopped, &room, blocks, &mut io::sink()) {
            Ok(_) => intact += 1,
            Err(source) => broken.push(RoomError { room: room.name.into(), source }),
        }
    }
    (intact, broken)
}
