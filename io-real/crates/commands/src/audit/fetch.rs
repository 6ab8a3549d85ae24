//! Copies of the nodes' logs and actions on the operator's machine.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use data_encoding::BASE64;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::Rejection;
use tigerchat_node::audit::actions::{ACTIONS_FILE, Actions, Cursor};
use tigerchat_node::audit::files::FileName;
use tigerchat_node::config::Config;
use tigerchat_node::control::client::{Remote, each};
use tigerchat_node::control::protocol::Request;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{cannot, numbered};
use tigerchat_runtime::net::error::LinkError;

use crate::ctl::fleet::{Fleet, FleetError};

/// The logs grow while they are copied, so a copy may hold a head that is newer than another copy. Copying is repeated
/// until no log has grown, at most this often.
const ROUNDS_MAX: usize = 10;

/// Copies the logs of the wanted nodes, and the actions that they keep. Returns the errors of those that failed.
pub(super) fn fetch(
    fleet: &mut Fleet,
    dir: &Path,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<FleetError> {
    let actions = Mutex::new(Actions::new(dir.join(ACTIONS_FILE), fleet.config.cluster.to_string()));
    let mut results = Vec::new();
    for _ in 0..ROUNDS_MAX {
        results = each(&mut fleet.remotes, |remote| {
            if !is_wanted(&remote.name) {
                return Ok(false);
            }
            let copied = copy(remote, &dir.join(&remote.name)).and_then(|has_grown| {
                remote.fetch_actions(&mut Cursor::default(), &actions).map(|()| has_grown)
            });
            copied.map_err(|error| FleetError::call(remote, error))
        });
        if !results.iter().any(|result| matches!(result, Ok(true))) {
            break;
        }
    }
    results.into_iter().filter_map(Result::err).collect()
}

pub(super) fn saved_logs(config: &Config) -> PathBuf {
    config.state_folder().join("removed")
}

/// Saves the log of a node that is about to be removed. A failure does not stop the removal: the node may be lost.
pub(crate) fn save_log(fleet: &mut Fleet, node: &str) {
    let Some(remote) = fleet.remotes.iter_mut().find(|remote| remote.name == node) else { return };
    let folder = saved_logs(&fleet.config).join(node);
    let _ = match copy(remote, &folder) {
        Ok(_) => writeln!(io::stderr(), "saved the audit log of node {node} in {}", folder.display()),
        Err(error) => writeln!(
            io::stderr(),
            "warning: of its audit log, only the actions that other nodes keep will remain: {}",
            FleetError::call(remote, error)
        ),
    };
}

/// Appends what the folder lacks, and never changes what it has. Returns whether there was anything.
fn copy(remote: &mut Remote, folder: &Path) -> Result<bool, LinkError> {
    let mut has_grown = false;
    for (name, len) in remote.ask::<Vec<(String, u64)>>(&Request::AuditFiles)? {
        let path = FileName::parse(&name).ok_or(Rejection::Malformed)?.path(folder);
        let local = |error| {
            LinkError::Refused(numbered(ErrorCode::CannotCreate, cannot("write the copy", &path)(error)))
        };
        let opened = disk::create_private_folder(folder)
            .and_then(|()| disk::private_file().append(true).create(true).open(&path));
        let mut file = opened.map_err(local)?;
        let mut offset = file.metadata().map_err(local)?.len();
        while offset < len {
            let text: String = remote.ask(&Request::AuditRead { file: name.clone(), offset })?;
            let bytes = BASE64.decode(text.as_bytes()).map_err(|_| Rejection::Malformed)?;
            if bytes.is_empty() {
                break;
            }
            file.write_all(&bytes).and_then(|()| file.sync_data()).map_err(local)?;
            (offset, has_grown) = (offset + bytes.len() as u64, true);
        }
    }
    Ok(has_grown)
}
