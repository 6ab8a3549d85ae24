//! The operator's side of sending one shard of a backup to a node, for a recovery.

use std::fs::File;
use std::io::Read as _;

use data_encoding::BASE64;
use serde_json::Value;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::backup::restore::Backup;
use tigerchat_node::backup::stream::{PIECE, Piece};
use tigerchat_node::backup::{PARTS, SUMS};
use tigerchat_node::control::client::Remote;
use tigerchat_node::control::protocol::UploadStep;
use tigerchat_runtime::error::{Failure, cannot};

use crate::ctl::fleet::FleetError;

/// Has the node turn the backup into its `Config::recovered_file`. Returns that file's last op.
pub(crate) fn send(remote: &mut Remote, backup: &Backup, show: &mut dyn FnMut(&str)) -> Result<u64, Failure> {
    let (shard, node) = (backup.superblock().config.shard, remote.name.clone());
    backup.verify()?;
    let begun = remote.act_on::<Value>(
        Some(shard),
        Action::BackupUpload { sums_sha256: backup.sums.to_string() },
        drop,
    );
    begun.map_err(|error| FleetError::call(remote, error))?;
    let mut step = |step: UploadStep, text: &str| {
        show(text);
        remote.upload(step, &mut |_| show(text)).map_err(|error| FleetError::call(remote, error))
    };
    let (mut bytes, mut sent) = (vec![0; PIECE], 0);
    for name in PARTS.into_iter().chain([SUMS]) {
        let path = backup.folder.join(name);
        let mut file = File::open(&path).map_err(cannot("read", &path))?;
        let mut next = Some(Piece::Begin(name.into()));
        while let Some(piece) = next {
            step(
                UploadStep::Piece(piece),
                &format!("shard {}: {} MiB sent to node {node}", shard.0, sent >> 20),
            )?;
            let read = file.read(&mut bytes).map_err(cannot("read", &path))?;
            sent += read;
            next = (read > 0).then(|| Piece::Data(name.into(), BASE64.encode(&bytes[..read])));
        }
    }
    let text = format!("shard {}: node {node} writes and checks the data file", shard.0);
    Ok(serde_json::from_value(step(UploadStep::Finish(backup.key.clone()), &text)?)?)
}
