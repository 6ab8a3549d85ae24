//! The witnesses of what a fork has lost: data files from before it, and replaced copies of the directory.
//!
//! Invariant: a witness is offered until an operator's command has settled it. Settling deletes no data file.

use std::io;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tigerchat_core::chat::lost::{ChangeSink, LostChange, LostKind};
use tigerchat_core::fork::ForkError;
use tigerchat_core::fork::reconcile::read_lost;
use tigerchat_core::offline::Stopped;
use tigerchat_core::shard::lineage::ForkPoint;
use tigerchat_core::shard::map::SYSTEM;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{Key, MessageEvent, USER_NAME_MAX};
use tigerchat_runtime::disk::{self, DirectReader};
use tigerchat_runtime::error::{Failure, InFileExt as _};
use tigerchat_runtime::object;

use super::files::{is_abandoned, list_with_abandoned, sealer, survivor};
use super::order::Assessed;
use crate::config::Config;
use crate::data_file::superblock_of;
use crate::export::HistoryError;
use crate::health::abandoned_files;

/// A node's witnesses that are not settled.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Witnesses {
    /// The files that were set aside, each with its shard, or zero if that is unknown.
    pub files: Vec<(u32, Assessed)>,
    pub directories: Vec<String>,
    /// The abandoned files that are not offered again.
    pub settled: Vec<String>,
}

pub(super) fn marker_of(path: &Path) -> PathBuf {
    disk::with_suffix(path, ".reconciled")
}

/// A marker may outlive its file, and a later file may get the same name.
fn identity(path: &Path) -> io::Result<String> {
    let found = superblock_of(path).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(format!(
        "{} {} {} {}\n",
        found.config.replica.0,
        found.view,
        found.commit,
        found.checkpoint.header.digest()
    ))
}

pub fn mark_settled(path: &Path) -> io::Result<()> {
    disk::replace_file(&marker_of(path), identity(path)?.as_bytes())
}

pub(super) fn is_settled(path: &Path) -> bool {
    std::fs::read_to_string(marker_of(path)).is_ok_and(|text| identity(path).is_ok_and(|it| it == text))
}

pub(crate) fn witnesses(config: &Config) -> Witnesses {
    let mut found = Witnesses { directories: config.lost_directories(), ..Witnesses::default() };
    for (path, shard, _) in list_with_abandoned(config) {
        if is_abandoned(&path) && is_settled(&path) {
            found.settled.push(path.display().to_string());
        } else if is_abandoned(&path) {
            let result = survivor(config, &path).map_err(|error| error.to_string());
            // A file that never had its shard's log has lost nothing.
            if result != Err(ForkError::Empty.to_string()) {
                found.files.push((shard.0, Assessed::new(path.display().to_string(), false, result)));
            }
        }
    }

    // A file without a readable superblock shows no shard, but may have had lost changes.
    let paths = abandoned_files(config).into_iter().map(|name| config.state_folder().join(name));
    for path in paths.filter(|path| is_abandoned(path)) {
        if let Err(error) = superblock_of(&path) {
            found.files.push((0, Assessed::new(path.display().to_string(), false, Err(error.to_string()))));
        }
    }
    found
}

/// The data file of this name, if it was set aside or the node's region is lost.
pub(crate) fn find(config: &Config, name: &str, is_region_lost: bool) -> Option<PathBuf> {
    let mut paths = list_with_abandoned(config).into_iter().map(|(path, ..)| path);
    paths.find(|path| path == Path::new(name) && (is_region_lost || is_abandoned(path)))
}

pub fn settle(config: &Config, name: &str) -> io::Result<()> {
    // A rejoin also settles the files that are to become mirrors.
    match find(config, name, true) {
        Some(path) => mark_settled(&path),
        None => config.forget_lost_directory(name),
    }
}

/// Which lines an export has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Changes,
    Everything,
    /// The entries, and the changes that the command of version 0.1.2 can repeat.
    Released,
}

struct Lines<'a> {
    content: Content,
    send: &'a dyn Fn(Value),
}

impl ChangeSink for Lines<'_> {
    fn entry(&mut self, it: &MessageEvent<'_>) {
        if self.content == Content::Changes {
            return;
        }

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
        (self.send)(line);
    }

    fn change(&mut self, change: LostChange) {
        let is_released = match change.kind {
            LostKind::Ban | LostKind::Remove | LostKind::Mute | LostKind::DeleteRoom | LostKind::Revoke => {
                true
            }
            // That command does not check that the sequence still names the same entry.
            LostKind::Erase => change.time == 0 || change.id.is_some(),
            LostKind::DeleteUser => !change.user.is_empty(),
            _ => false,
        };
        if self.content == Content::Released && !is_released {
            return;
        }

        let mut line = object!({
            "reapply": change.kind.name(), "tenant": change.tenant.0, "room": change.room, "user": change.user,
            "epoch": change.epoch, "number": change.number, "time": change.time.to_string(), "id": Value::Null,
        });
        line[id_field(&change.room)] = change.id.map(|id| HEXLOWER.encode(&id)).into();
        if let Some(key) = change.key {
            line["key"] = HEXLOWER.encode(&key.0).into();
        }
        (self.send)(line);
    }
}

fn id_field(room: &str) -> &'static str {
    if room.is_empty() { "person" } else { "id" }
}

/// Reads a line that has `reapply`.
pub fn parse_change(line: &Value) -> Option<LostChange> {
    let name = |field: &str| line[field].as_str().filter(|it| it.len() <= USER_NAME_MAX);
    let room = name("room")?;
    let id = line[id_field(room)].as_str().map(|id| u128::from_str_radix(id, 16)).transpose().ok()?;
    let key = line["key"].as_str().map(|key| u128::from_str_radix(key, 16)).transpose().ok()?;
    Some(LostChange {
        kind: LostKind::named(line["reapply"].as_str()?)?,
        tenant: TenantId(line["tenant"].as_u64()?.try_into().ok()?),
        room: room.into(),
        user: name("user")?.into(),
        epoch: line["epoch"].as_u64()?,
        number: line["number"].as_u64()?,
        time: line["time"].as_str()?.parse().ok()?,
        id: id.map(u128::to_be_bytes),
        key: key.map(|key| Key(key.to_be_bytes())),
    })
}

fn report_of_gap(ops: u64) -> LostChange {
    LostChange {
        kind: LostKind::Other,
        tenant: SYSTEM,
        room: String::new(),
        user: "ops after a gap in an old file, with any erasures and bans in them".into(),
        epoch: 0,
        number: ops,
        time: 0,
        id: None,
        key: None,
    }
}

/// Sends what a file has beyond a fork. Returns its last op.
pub(crate) fn export(
    config: &Config,
    path: &Path,
    fork: ForkPoint,
    content: Content,
    send: &dyn Fn(Value),
) -> Result<u64, Failure> {
    let mut file = DirectReader::open(path).in_file(path)?;
    let sealing = sealer(config, path)?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let stopped = Stopped::read_survivor(sealing.clone(), &mut read).in_file(path)?;

    let mut lines = Lines { content, send };
    let unread = stopped.unexecuted_after(fork.op);
    if unread > 0 {
        lines.change(report_of_gap(unread));
    }

    read_lost(&stopped, fork, sealing.as_deref(), &mut read, &mut lines)
        .map_err(HistoryError::from)
        .in_file(path)?;
    Ok(stopped.executed())
}
