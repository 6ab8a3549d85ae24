//! The source of the paths, keys and options of a node's data files.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};

use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::directory::agent::Profile;
use tigerchat_core::shard::lineage::{ForkPlan, MirrorTerms};
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{FIRST_RELEASE, ReplicaId, ShardId};
use tigerchat_node::config::Config;
use tigerchat_node::recovery::files;
use tigerchat_runtime::crypto::keys::MasterKey;
use tigerchat_runtime::error::Failure;

use crate::startup::ReplicaPlan;

/// Where a node keeps its files, and how it opens them.
pub trait Store: Debug + Send {
    fn path(&self, shard: ShardId, replica: ReplicaId) -> PathBuf;
    fn store_directory(&self, log: &[u8]) -> io::Result<()>;
    /// The key for a file that is encrypted or not, or with `None`, for a new file.
    fn key(&self, is_encrypted: Option<bool>) -> Result<Option<MasterKey>, Failure>;
    /// The plan without its key.
    fn plan(&self) -> ReplicaPlan<'static>;
    /// Makes the plan's source the file at `target`, if the node has it.
    fn fork(&self, _plan: &ForkPlan, _forks: &[ForkPlan], _target: &Path) -> Result<(), Failure> {
        Ok(())
    }
    /// Makes a former mirror's file that of a new member, if it can be used.
    fn reuse_mirror(
        &self,
        _mirror: ReplicaId,
        _new: &ShardConfig,
        _forks: &[ForkPlan],
    ) -> Result<(), Failure> {
        Ok(())
    }
    /// Whether a file may have the only copy of entries that a fork has lost.
    fn is_ahead(&self, _path: &Path, _forks: &[ForkPlan]) -> Result<bool, Failure> {
        Err("this node cannot compare a file with a fork".into())
    }
    /// Makes a file a mirror, or else sets it aside.
    fn make_mirror(&self, _path: &Path, _terms: &MirrorTerms) -> Result<(), Failure> {
        Err("this node cannot host mirrors".into())
    }
    fn profile(&self) -> Profile {
        Profile::default()
    }
}

impl Store for Config {
    fn path(&self, shard: ShardId, replica: ReplicaId) -> PathBuf {
        self.replica_file(shard, replica)
    }

    fn store_directory(&self, log: &[u8]) -> io::Result<()> {
        self.write_spare_directory(log);
        self.write_directory(log)?;
        DirectoryLog::decode(log).iter().for_each(|log| self.record_begun(log));
        Ok(())
    }

    fn fork(&self, plan: &ForkPlan, forks: &[ForkPlan], target: &Path) -> Result<(), Failure> {
        files::fork(self, plan, forks, target)
    }

    fn reuse_mirror(&self, mirror: ReplicaId, new: &ShardConfig, forks: &[ForkPlan]) -> Result<(), Failure> {
        files::reuse_mirror(self, mirror, new, forks)
    }

    fn is_ahead(&self, path: &Path, forks: &[ForkPlan]) -> Result<bool, Failure> {
        files::is_ahead(self, path, forks)
    }

    fn make_mirror(&self, path: &Path, terms: &MirrorTerms) -> Result<(), Failure> {
        files::make_mirror(self, path, terms)
    }

    fn key(&self, is_encrypted: Option<bool>) -> Result<Option<MasterKey>, Failure> {
        self.master_key_for(is_encrypted)
    }

    fn profile(&self) -> Profile {
        self.agent_profile()
    }

    fn plan(&self) -> ReplicaPlan<'static> {
        ReplicaPlan {
            mode: self.values.choice("storage.io"),
            hold_from: self.values.parsed::<bool>("storage.hold_release").then_some(FIRST_RELEASE),
            key: None,
            memory_mib: self.memory_mib(),
            cache_mib: self.cache_mib(),
            timeouts: self.timeouts.replica.clone(),
            protocol: self.timeouts.protocol,
        }
    }
}
