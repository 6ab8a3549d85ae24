//! The keys that a configuration refers to. They come from files or the environment, never from the configuration itself.

use std::path::PathBuf;
use std::sync::Arc;

use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::crypto::keys::{KeyError, MasterKey};
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::tls::Credentials;

use super::nodes::Node;
use super::values::NODE_KEY;
use super::{Config, ConfigError, Origin, Overrides};

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error(transparent)]
    KeyFile(KeyError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl Config {
    /// The master key, if a file needs it. `None` stands for a new file, which follows `storage.encrypt`.
    pub fn master_key_for(&self, is_encrypted: Option<bool>) -> Result<Option<MasterKey>, Failure> {
        let is_needed = is_encrypted.unwrap_or_else(|| self.values.parsed("storage.encrypt"));
        Ok(is_needed.then(|| self.master_key()).transpose()?)
    }

    /// The node's key and the nodes that it trusts, or `None` if links are plain.
    pub fn credentials(&self, overrides: &Overrides) -> Result<Option<Arc<Credentials>>, SecretError> {
        let Some(credentials) = self.unlisted_credentials(overrides)? else { return Ok(None) };
        let (Node { name, keys, origin, .. }, own) = (&self.node, credentials.signer.public());
        if keys.contains(&own) {
            return Ok(Some(credentials));
        }
        let (mut adopted, log) = (self.clone(), self.last_directory());
        adopted.adopt(log.directory());
        let cause = if adopted.node.keys.contains(&own) {
            return Ok(Some(credentials));
        } else if log.directory().roster.withdrawn.contains(&own.to_bytes()) {
            format!(
                "the directory has withdrawn this key of {name}, {own}: it was rotated, or {name} was removed"
            )
        } else {
            format!("nodes.{name}.keys lacks this node's own public key, {own}")
        };
        Err(origin.error(ErrorCode::ConfigConflict, cause).into())
    }

    /// The identity of `old`, with the keys that are trusted and withdrawn now.
    pub fn renew(&self, old: &Credentials) -> Arc<Credentials> {
        let credentials = old.with_nodes(self.nodes.iter().map(Node::trusted).collect());
        Arc::new(credentials.with_withdrawn(&self.withdrawn).with_directory(&self.adopted))
    }

    /// Like [`Self::credentials`], for fetching the directory, which may be all that lists this node's key.
    pub fn unlisted_credentials(
        &self,
        overrides: &Overrides,
    ) -> Result<Option<Arc<Credentials>>, SecretError> {
        let security = self.values.text("peers.security");
        if security == "plain" {
            return Ok(None);
        }
        let (name, signer) = (&self.node.name, self.signer(overrides)?);
        let nodes = self.nodes.iter().map(Node::trusted).collect();
        let credentials = Credentials::new(self.cluster, name.clone(), signer, nodes, security == "signed");
        Ok(Some(Arc::new(credentials.with_withdrawn(&self.withdrawn).with_directory(&self.adopted))))
    }

    /// The file of the node's key, unless the environment replaces it.
    pub(crate) fn key_file(&self, overrides: &Overrides) -> Option<PathBuf> {
        let key = "node.key_file";
        self.values
            .path(key)
            .filter(|_| overrides.variable(NODE_KEY).is_none() || self.values.origin(key) == Origin::Flag)
    }

    /// The same for the master key.
    pub fn master_key_file(&self, overrides: &Overrides) -> Option<PathBuf> {
        let (key, variables) =
            ("storage.master_key_file", ["TIGERCHAT_MASTER_KEY", "TIGERCHAT_MASTER_KEY_FILE"]);
        let is_replaced = matches!(self.values.origin(key), Origin::File(..))
            && variables.iter().any(|name| overrides.variable(name).is_some());
        self.values.path(key).filter(|_| !is_replaced)
    }

    fn signer(&self, overrides: &Overrides) -> Result<Signer, SecretError> {
        let key = "node.key_file";
        match overrides.variable(NODE_KEY).filter(|_| self.values.origin(key) != Origin::Flag) {
            Some(text) => Signer::parse(text).ok_or_else(|| {
                let cause = "expected the line of a key file, as `tigerchat key make-signing` writes it";
                Origin::Variable(NODE_KEY.into()).error(ErrorCode::KeyUnreadable, cause).into()
            }),
            None => {
                Signer::read(&self.values.path(key).expect("it has a default")).map_err(SecretError::KeyFile)
            }
        }
    }

    /// The variables that all commands read the master key from override the file, like any other variable.
    pub fn master_key(&self) -> Result<MasterKey, SecretError> {
        let key = "storage.master_key_file";
        let is_overridable = matches!(self.values.origin(key), Origin::File(..));
        let from_environment = if is_overridable { MasterKey::find(None) } else { Ok(None) };
        let from_file = || MasterKey::read(&self.values.path(key).expect("it has a default"));
        from_environment.and_then(|found| found.map_or_else(from_file, Ok)).map_err(SecretError::KeyFile)
    }
}
