//! The log: lines of text or JSON on standard error, with time and level.
//!
//! Invariant: logging never blocks the caller. Lines go through a bounded queue to a thread of their own, and are dropped and
//! counted while the queue is full. Message bodies and tokens are never logged.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tigerchat_runtime::{channel, thread};
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::{Layer as _, Registry, reload};

/// Lines that may wait for standard error.
const QUEUE: usize = 4096;
const FINISH: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Level {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    #[default]
    Text,
    Json,
}

struct Log {
    format: Format,
    level: reload::Handle<LevelFilter, Registry>,
    dropped: ErrorCounter,
    writer: Mutex<Option<WorkerGuard>>,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// Starts the log of this process. Later calls do nothing.
pub fn start(level: Level, format: Format) {
    LOG.get_or_init(|| {
        let queue = NonBlockingBuilder::default().buffered_lines_limit(QUEUE).lossy(true).thread_name("log");
        let (writer, guard) = queue.finish(std::io::stderr());
        let dropped = writer.error_counter();
        // Its own errors would be written to standard error directly, which may block.
        let lines = tracing_subscriber::fmt::layer()
            .with_writer(writer)
            .with_target(false)
            .log_internal_errors(false);
        let lines = match format {
            Format::Text => lines.boxed(),
            Format::Json => lines.json().flatten_event(true).boxed(),
        };
        let (filter, level) = reload::Layer::new(level.into());
        tracing::subscriber::set_global_default(Registry::default().with(filter).with(lines))
            .expect("nothing else sets a subscriber");
        Log { format, level, dropped, writer: Mutex::new(Some(guard)) }
    });
}

pub fn set_level(level: Level) {
    if let Some(log) = LOG.get() {
        log.level.reload(level).expect("the global subscriber is never dropped");
    }
}

pub fn is_json() -> bool {
    LOG.get().is_some_and(|log| log.format == Format::Json)
}

pub fn dropped_lines() -> u64 {
    LOG.get().map_or(0, |log| log.dropped.dropped_lines() as u64)
}

/// Writes the queued lines before the process exits, unless standard error blocks for longer than [`FINISH`].
pub fn finish() {
    let Some(guard) = LOG.get().and_then(|log| log.writer.lock().ok()?.take()) else { return };
    let (done, is_done) = channel::unbounded();
    // The guard reports its own timeout on standard output, which may be the same blocked pipe.
    thread::spawn(move || {
        drop(guard);
        let _ = done.send(());
    });
    let _ = is_done.recv_timeout(FINISH);
}

impl From<Level> for LevelFilter {
    fn from(level: Level) -> Self {
        match level {
            Level::Error => Self::ERROR,
            Level::Warn => Self::WARN,
            Level::Info => Self::INFO,
            Level::Debug => Self::DEBUG,
            Level::Trace => Self::TRACE,
        }
    }
}
