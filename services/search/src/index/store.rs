//! The data folder, and the event loop's access to the writers, which block.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tigerchat_service::{Code, Result, setup};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;

use super::{Writer, purge};

const SUFFIX: &str = ".index";

/// The threads that work on indexes. A tenant holds or awaits at most one, so the tenants take turns.
static WORKERS: Semaphore = Semaphore::const_new(8);

/// The indexes of all tenants. They stay open during a reload.
#[derive(Debug)]
pub(crate) struct Stores {
    folder: PathBuf,
    purge: Duration,
    stores: BTreeMap<String, Store>,
    _lock: File,
}

impl Stores {
    pub(crate) fn lock(folder: &Path, purge: Duration) -> Result<Self> {
        setup::create_folder(folder)?;
        let path = folder.join("search.lock");
        let lock = File::create(&path).map_err(|error| Code::CannotCreate.error(error).at(path.display()))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { folder: folder.into(), purge, stores: BTreeMap::new(), _lock: lock }),
            Err(TryLockError::WouldBlock) => {
                Err(Code::ConfigConflict.error("another process uses this folder"))
            }
            Err(TryLockError::Error(error)) => Err(Code::CannotCreate.error(error)),
        }
        .map_err(|error| error.at(folder.display()))
    }

    pub(crate) fn of(&mut self, tenant: &str) -> Store {
        let folder = self.folder.join(format!("{tenant}{SUFFIX}"));
        let store = Store { folder, purge: self.purge, writer: Arc::default() };
        self.stores.entry(tenant.into()).or_insert(store).clone()
    }

    /// Deletes the indexes of all other tenants, because no erasure would reach them.
    pub(crate) async fn retain(&mut self, is_served: impl Fn(&str) -> bool) {
        for file in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let name = file.file_name();
            let Some(tenant) = name.to_str().and_then(|it| it.strip_suffix(SUFFIX)) else { continue };
            if is_served(tenant) || !file.path().join("meta.json").exists() {
                continue;
            }
            let writer = match self.stores.remove(tenant) {
                Some(store) => store.writer.lock().await.take(),
                None => None,
            };
            let delete = move || {
                writer.into_iter().for_each(Writer::close);
                fs::remove_dir_all(file.path())
            };
            match spawn_blocking(delete).await.expect("a panic ends the process") {
                Ok(()) => tracing::info!(tenant, "deleted the index of a tenant that is not configured"),
                Err(error) => tracing::error!(tenant, %error, "cannot delete the index of a former tenant"),
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Store {
    folder: PathBuf,
    purge: Duration,
    writer: Arc<Mutex<Option<Writer>>>,
}

impl Store {
    /// How often the writer must commit, also without changes.
    pub(crate) fn commit_interval(&self) -> Duration {
        purge::commit_interval(self.purge)
    }

    /// Runs `work` on another thread, after all earlier work. After an error, the next call finds the last commit.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writer) -> tantivy::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (mut slot, folder, purge) =
            (self.writer.clone().lock_owned().await, self.folder.clone(), self.purge);
        let worker = WORKERS.acquire().await.expect("it is never closed");
        let run = move || {
            let _worker = worker;
            let mut writer = slot.take().map_or_else(|| Writer::open(&folder, purge), Ok)?;
            let result = work(&mut writer);
            match result {
                Ok(_) => *slot = Some(writer),
                Err(_) => writer.close(),
            }
            result
        };
        let result = spawn_blocking(run).await.expect("a panic ends the process");
        result.map_err(|error| Code::CannotCreate.error(error).at(self.folder.display()))
    }
}
