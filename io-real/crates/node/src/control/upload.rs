//! A shard's backup that an operator sends for a recovery. It becomes a data file that no replica runs on yet.
//!
//! Invariant: pieces are taken only on the connection whose action was recorded, and must match the checksums that the
//! operator signed. They are deleted when that connection ends.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use serde_json::{Value, json};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::channel::{self, RecvTimeoutError};
use tigerchat_runtime::crypto::keys::BackupKey;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};
use tigerchat_runtime::input::parse::parse_hex;
use tigerchat_runtime::thread;

use super::Control;
use super::backup::PROGRESS_EVERY;
use super::protocol::{Refusal, Request, UploadStep};
use crate::audit::statement::{Action, Statement};
use crate::backup::restore::Backup;
use crate::backup::stream::Receiver;
use crate::backup::trust::Trust;
use crate::config::Config;
use crate::config::nodes::Node;

impl Config {
    /// The data file that an uploaded backup of this shard becomes.
    pub fn recovered_file(&self, shard: ShardId) -> PathBuf {
        self.state_folder().join(format!("shard-{}-recovered.tigerchat", shard.0))
    }
}

pub(super) struct Upload {
    shard: ShardId,
    sums: Digest,
    folder: PathBuf,
    receiver: Receiver,
    _lock: File,
}

impl Control {
    /// Answers a request of a connection, which may begin or continue its upload.
    pub(super) fn answer_with(
        &self,
        upload: &mut Option<Upload>,
        request: Request,
        (caller, key): (&Node, &PublicKey),
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let config = &self.current().config;
        let unstored = |error| {
            Refusal::failed(format!(
                "cannot store the backup in {}: {error}",
                config.state_folder().display()
            ))
        };
        match (request, upload.take()) {
            (Request::Upload(UploadStep::Piece(piece)), Some(mut begun)) => {
                begun.receiver.take(piece).map_err(unstored)?;
                *upload = Some(begun);
                Ok(Value::Null)
            }
            (Request::Upload(UploadStep::Finish(key)), Some(begun)) => begun.finish(config, key, progress),
            // A command asks after each action whether it was copied.
            (Request::Copies(request), begun) => {
                *upload = begun;
                self.answer_copies(request, caller)
            }
            (request, _) => {
                let announced = announced(&request);
                let answer = self.answer(request, caller, key, progress)?;
                *upload = announced
                    .map(|(shard, sums)| Upload::begin(config, shard, sums))
                    .transpose()
                    .map_err(unstored)?;
                Ok(answer)
            }
        }
    }
}

fn announced(request: &Request) -> Option<(ShardId, Digest)> {
    let Request::Act(signed) = request else { return None };
    let Statement { action: Action::BackupUpload { sums_sha256 }, shard, .. } = &signed.statement else {
        return None;
    };
    Some((shard.map_or(FIRST_SHARD, ShardId), Digest(parse_hex(sums_sha256)?)))
}

impl Upload {
    /// The folder's name is fixed, so that the next attempt removes what a killed node left.
    fn begin(config: &Config, shard: ShardId, sums: Digest) -> io::Result<Self> {
        let folder = config.state_folder().join(format!("shard-{}-upload", shard.0));
        disk::create_private_folder(&folder)?;
        let lock = File::open(&folder)?;
        lock.try_lock().map_err(|_| io::Error::other("another upload of this shard is in progress"))?;
        Ok(Self { shard, sums, receiver: Receiver::new(&folder), folder, _lock: lock })
    }

    fn finish(
        &self,
        config: &Config,
        key: Option<BackupKey>,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let (running, ended) = channel::unbounded::<()>();
        let convert = move || {
            let _running = running;
            self.convert(config, key).map(|head| json!(head)).map_err(Refusal::failed)
        };
        let keep_alive = || {
            while ended.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout)
                && progress(Value::Null)
            {}
        };

        let (converted, ()) = thread::both(convert, keep_alive);
        converted.unwrap_or_else(|| Err(Refusal::failed("reading the backup panicked")))
    }

    fn convert(&self, config: &Config, key: Option<BackupKey>) -> Result<u64, Failure> {
        let mut backup = Backup::open(&self.folder, &Trust::of_key(key), Some(self.sums))?;
        // The operator has signed both numbers. A shard that was split off has a higher one than its source.
        if backup.superblock().config.shard < self.shard {
            backup.set_shard(self.shard);
        }
        backup.require(config.cluster, self.shard)?;
        let out = config.recovered_file(self.shard);
        match fs::remove_file(&out) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(cannot("remove", &out)(error).into()),
            _ => backup.unpack(config.master_key_for(None)?.as_ref(), out),
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}
