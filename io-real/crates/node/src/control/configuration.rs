//! A node's configuration as other nodes and operators see it, and the replacement of its own key.
//!
//! Invariant: a private key never leaves its node, and replaces the old one only when the directory lists it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_core::directory::Directory;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::crypto::signing::{PublicKey, Signer};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::tls::Credentials;

use super::client::{Remote, each};
use super::protocol::{Refusal, Request};
use super::restored::{RESTORED, own_answer};
use super::{Control, locked};
use crate::audit::statement::SignedStatement;
use crate::config::tenant_names::TenantNames;
use crate::config::{Config, ConfigError, Overrides};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InForce {
    /// The version of the directory whose nodes and tenants it has applied.
    pub version: u64,
    /// The public key that it signs with.
    pub key: String,
    /// The tenants of its file, and those that it has served without a directory.
    pub listed: TenantNames,
    pub recorded: TenantNames,
    /// What is wrong with its file, each with the remedy.
    pub problems: Vec<String>,
}

/// The records of the other nodes with replicas, and whether all have answered. None is asked without need.
pub fn tenant_records(
    config: &Config,
    credentials: Option<&Arc<Credentials>>,
    directory: &Directory,
) -> (Vec<TenantNames>, bool) {
    let Some(credentials) = credentials.filter(|_| !config.unnamed_tenants(directory).is_empty()) else {
        return (Vec::new(), true);
    };
    let mut others =
        Remote::all(config, credentials, |node| node.replica.is_some() && node.name != config.node.name);
    let records: Vec<_> = in_force(&mut others).into_iter().map(|(_, it)| it.recorded).collect();
    let is_complete = records.len() == others.len();
    (records, is_complete)
}

/// Refuses a file if the cluster records another name or id for one of its tenants.
pub fn check_tenants(
    config: &Config,
    credentials: Option<&Arc<Credentials>>,
    directory: &Directory,
) -> Result<(), ConfigError> {
    let disputes = config.disputes(directory, &tenant_records(config, credentials, directory).0);
    disputes.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
}

/// The nodes that answer, by name.
pub fn in_force(remotes: &mut [Remote]) -> Vec<(String, InForce)> {
    let ask = |remote: &mut Remote| Some((remote.name.clone(), remote.ask(&Request::Configuration).ok()?));
    each(remotes, ask).into_iter().flatten().collect()
}

/// The public key of a key file, which is created if there is none.
pub fn ensure_key(path: &Path) -> Result<PublicKey, Failure> {
    Ok(if path.exists() { Signer::read(path)? } else { Signer::make_file(path)? }.public())
}

/// The process's key file, and the file of its successor.
fn key_files(config: &Config) -> Result<(PathBuf, PathBuf), Failure> {
    let path =
        config.key_file(&Overrides::from_process(Vec::new())).ok_or("it comes from the environment")?;
    let next = disk::with_suffix(&path, ".next");
    Ok((path, next))
}

/// Makes the successor of this process's key, unless an earlier attempt has left one.
pub fn prepare_key(config: &Config) -> Result<PublicKey, Refusal> {
    key_files(config).and_then(|(_, next)| ensure_key(&next)).map_err(|error| {
        let cause =
            format!("cannot replace the key ({error}): give --to FILE, and install that file yourself");
        Refusal::new(ErrorCode::CannotCreate, cause)
    })
}

/// Replaces the key file by its successor.
pub fn switch_key(config: &Config) -> Result<(), Failure> {
    let (path, next) = key_files(config)?;
    if !config.node.keys.contains(&Signer::read(&next)?.public()) {
        return Err("the directory does not list the new key: repeat the command".into());
    }
    std::fs::rename(next, &path)?;
    Ok(disk::flush_folder_of(&path)?)
}

impl Control {
    /// Call it when the event loop has been given that configuration.
    pub fn set_in_force(&self, in_force: InForce) {
        *locked(&self.in_force) = in_force;
    }

    /// Sets what this node has learned about a restore.
    pub fn set_known_restore(&self, known: Option<bool>) {
        *locked(&self.known_restore) = known;
    }

    pub(super) fn describe_in_force(&self) -> Result<Value, Refusal> {
        let mut in_force = json!(*locked(&self.in_force));
        let known = *locked(&self.known_restore);
        in_force[RESTORED] = known.or_else(|| own_answer(&self.current().config)).into();

        // The caller may connect next, so the loop must have turned since.
        self.on_loop(|_| in_force)
    }

    pub(super) fn prepare_key(&self, signed: &SignedStatement) -> Result<Value, Refusal> {
        self.record(signed)?;
        Ok(json!(prepare_key(&self.current().config)?.to_string()))
    }

    pub(super) fn switch_key(&self, signed: &SignedStatement) -> Result<Value, Refusal> {
        self.record(signed)?;
        switch_key(&self.current().config).map_err(Refusal::failed)?;
        signal_hook::low_level::raise(signal_hook::consts::SIGHUP).map_err(Refusal::failed)?;
        Ok(Value::Null)
    }
}
