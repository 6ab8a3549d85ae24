//! The log, in the server's formats.
//!
//! Invariant: logging never blocks. Lines are dropped while the queue is full.

use serde::Deserialize;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};

use crate::Result;
use crate::config::variable;

const QUEUE: usize = 4096;

/// The table `[log]`.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Log {
    level: Level,
    format: Format,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Text,
    Json,
}

impl Log {
    /// Call it once. Dropping the result writes the queued lines.
    pub fn start(&self) -> Result<WorkerGuard> {
        let level = match variable("TIGERCHAT_LOG_LEVEL")?.unwrap_or(self.level) {
            Level::Error => tracing::Level::ERROR,
            Level::Warn => tracing::Level::WARN,
            Level::Info => tracing::Level::INFO,
            Level::Debug => tracing::Level::DEBUG,
            Level::Trace => tracing::Level::TRACE,
        };
        let (writer, guard) =
            NonBlockingBuilder::default().buffered_lines_limit(QUEUE).finish(std::io::stderr());
        let lines = tracing_subscriber::fmt().with_writer(writer).with_target(false).with_max_level(level);
        // `init` could also forward the crate `log`, to which tungstenite writes whole frames.
        match variable("TIGERCHAT_LOG_FORMAT")?.unwrap_or(self.format) {
            Format::Text => tracing::subscriber::set_global_default(lines.finish()),
            Format::Json => {
                tracing::subscriber::set_global_default(lines.json().flatten_event(true).finish())
            }
        }
        .expect("nothing else sets a subscriber");
        Ok(guard)
    }
}
