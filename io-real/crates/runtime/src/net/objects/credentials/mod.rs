//! The credentials for a store: their sources, and their renewal.
//!
//! Invariant: only a source that a setting or a variable names is asked. A failed renewal keeps the last key.

mod access_key;
mod role;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;

pub(super) use self::access_key::AccessKey;
use self::role::Role;
use super::StoreError;

/// The pause between two reads of a file, and the shortest one between two requests for a role.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause after a failure doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The variables never change, so a reload keeps the role's key even while its service is down.
static OF_ROLE: OnceLock<Arc<Credentials>> = OnceLock::new();

pub struct Credentials {
    source: KeySource,
    /// An event loop takes this lock, so it is never held during a request.
    current: Mutex<Arc<AccessKey>>,
    renewal: Mutex<Renewal>,
}

enum KeySource {
    Variables,
    File(PathBuf),
    Role(Role),
}

struct Renewal {
    due: Instant,
    retry: Duration,
    failure: Option<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

fn now_s() -> u64 {
    Timestamp::now().as_second().cast_unsigned()
}

impl Credentials {
    /// Those in a file, or else those that the variables of the AWS tools name. It blocks.
    pub fn find(file: Option<&Path>, region: &str) -> Result<Arc<Self>, StoreError> {
        if let Some(key) = AccessKey::from_environment().filter(|_| file.is_none()) {
            return Ok(Self::new(KeySource::Variables, key));
        }

        let shared_file = || variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
        if let Some(path) = file.map(Path::to_path_buf).or_else(shared_file) {
            let key = AccessKey::read(&path).map_err(StoreError::Settings)?;
            return Ok(Self::new(KeySource::File(path), key));
        }

        let role = Role::named_by(&variable, region).map_err(StoreError::Settings)?;
        let credentials = OF_ROLE.get_or_init(|| {
            let expired = AccessKey { end_s: Some(0), ..AccessKey::default() };
            let credentials = Self::new(KeySource::Role(role), expired);
            // An outage of the role's service must not keep the node's replicas from starting.
            credentials.renew();
            credentials
        });
        Ok(Arc::clone(credentials))
    }

    fn new(source: KeySource, key: AccessKey) -> Arc<Self> {
        let renewal = Renewal { due: Instant::now(), retry: PAUSE_MIN, failure: None };
        Arc::new(Self { source, current: Mutex::new(Arc::new(key)), renewal: Mutex::new(renewal) })
    }

    pub(super) fn current(&self) -> Arc<AccessKey> {
        Arc::clone(&self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Renews the key if that is due, which blocks. Returns why the last renewal has failed, if it has.
    pub(super) fn renew(&self) -> Option<String> {
        let mut renewal = self.renewal.lock().unwrap_or_else(PoisonError::into_inner);
        let renewed = match &self.source {
            KeySource::Variables => return None,
            _ if Instant::now() < renewal.due => return renewal.failure.clone(),
            KeySource::File(path) => AccessKey::read(path),
            KeySource::Role(role) => role.fetch(),
        };

        match renewed {
            Ok(key) => {
                let half_life = Duration::from_secs(key.end_s.unwrap_or(0).saturating_sub(now_s()) / 2);
                let due = Instant::now() + half_life.max(PAUSE_MIN);
                *renewal = Renewal { due, retry: PAUSE_MIN, failure: None };
                *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(key);
            }
            Err(cause) => {
                renewal.due = Instant::now() + renewal.retry;
                renewal.retry = RETRY_MAX.min(2 * renewal.retry);
                renewal.failure = Some(cause);
            }
        }
        renewal.failure.clone()
    }

    /// Fails if the key has expired and cannot be renewed.
    pub(super) fn require_valid(&self) -> Result<(), StoreError> {
        match self.renew() {
            Some(cause) if self.current().end_s.is_some_and(|end| end <= now_s()) => {
                Err(StoreError::Failed(format!("no valid credentials: {cause}")))
            }
            _ => Ok(()),
        }
    }
}
