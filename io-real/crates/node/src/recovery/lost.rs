//! The entries that a promotion has lost, from a data file of the old region, as the lines that `region rejoin` saves.

use std::path::Path;

use data_encoding::HEXLOWER;
use serde_json::Value;
use tigerchat_core::chat::lost::{LostSink, Remedy};
use tigerchat_core::offline::{FileBlocks, Stopped};
use tigerchat_core::wire::chat::MessageEvent;
use tigerchat_runtime::disk::DirectReader;
use tigerchat_runtime::error::{Failure, InFileExt as _};
use tigerchat_runtime::object;

use super::files::sealer;
use crate::config::Config;
use crate::export::HistoryError;

struct Lines<'a>(&'a dyn Fn(Value));

impl LostSink for Lines<'_> {
    fn entry(&mut self, it: &MessageEvent<'_>) {
        let mut line = object!({
            "tenant": it.tenant.0, "room": it.room, "epoch": it.epoch, "seq": it.seq, "op": it.op, "time": it.time.to_string(),
            "author": it.author, "key": HEXLOWER.encode(&it.key.0), "kind": it.kind, "parent": it.parent,
            "content_type": it.content_type, "chain": it.chain.to_string(),
        });
        match std::str::from_utf8(it.body) {
            _ if it.erased.is_some() => line["erased"] = true.into(),
            Ok(text) => line["body"] = text.into(),
            Err(_) => line["body_hex"] = HEXLOWER.encode(it.body).into(),
        }
        self.0(line);
    }

    fn remedy(&mut self, Remedy { kind, subject, epoch, number, returned }: Remedy<'_>) {
        self.0(object!({
            "reapply": kind.name(), "tenant": subject.tenant.0, "room": subject.room, "user": subject.user, "epoch": epoch,
            "number": number,
            "id": returned.map(|id| HEXLOWER.encode(&id.0)),
        }));
    }
}

/// `fork` is the last shared op, with its timestamp. Returns the file's last op.
pub(crate) fn export(
    config: &Config,
    path: &Path,
    fork: (u64, Option<u64>),
    send: &dyn Fn(Value),
) -> Result<u64, Failure> {
    let (mut file, sealing) = (DirectReader::open(path).in_file(path)?, sealer(config, path)?);
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let stopped = Stopped::read_sealed(sealing.clone(), &mut read).in_file(path)?;
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read).under(sealing.as_deref());
    if stopped.executed() > fork.0 {
        stopped
            .chat()
            .lost_since(fork, &mut blocks, &mut Lines(send))
            .map_err(HistoryError::from)
            .in_file(path)?;
    }
    Ok(stopped.executed())
}
