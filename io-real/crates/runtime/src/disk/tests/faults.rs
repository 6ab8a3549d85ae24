//! Tests of a full or failing disk, and of what is logged about it. A file size limit stands in for a full disk.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Resource, Rlimit, setrlimit};

use super::*;

static LOG: Mutex<String> = Mutex::new(String::new());
/// Makes the next thread that logs panic.
static PANIC_ONCE: AtomicBool = AtomicBool::new(false);

struct Capture;

impl io::Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        assert!(!PANIC_ONCE.swap(false, Ordering::SeqCst), "an injected panic");
        LOG.lock().unwrap().push_str(str::from_utf8(bytes).unwrap());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The lines that were logged since the last call.
fn logged() -> Vec<String> {
    std::mem::take(&mut *LOG.lock().unwrap()).lines().map(|line| line.trim().to_owned()).collect()
}

/// Limits and the log subscriber are global, so the calling test runs again in a process of its own. Returns true there.
fn is_own_process() -> bool {
    let is_own = crate::own_process::is_own_process();
    if is_own {
        ignore_file_size_signal();
        tracing_subscriber::fmt().without_time().with_target(false).with_writer(|| Capture).init();
    }
    is_own
}

fn limit(current: Option<u64>) {
    setrlimit(Resource::Fsize, Rlimit { current, maximum: None }).unwrap();
}

#[test]
fn a_full_disk_refuses_only_writes_that_need_space() {
    if !is_own_process() {
        return;
    }
    let mut bench = Bench::new("full", Mode::Auto);
    assert_eq!(bench.write(GRID.offset_of(1), 1, true), Ok(()));
    limit(Some(GRID.file_size(4)));
    assert_eq!(bench.write(GRID.offset_of(5), 5, false), Err(DiskError::Full));
    assert_eq!(bench.len(), GRID.file_size(4), "nothing was begun");
    assert_eq!(bench.write(GRID.offset_of(2), 2, true), Ok(()), "that is there already");
    assert_eq!(bench.write(4096, 3, true), Ok(()));
    let (file, to) = (File::options().write(true).open(&bench.path).unwrap(), GRID.file_size(5));
    let full = platform::allocate(&file, GRID.file_size(4), to).unwrap_err();
    assert_eq!((refusal(&full), bench.len()), (DiskError::Full, GRID.file_size(4)));
    limit(None);
    assert_eq!(bench.write(GRID.offset_of(5), 5, true), Ok(()), "there is room again");
    assert_eq!(bench.read(GRID.offset_of(5)), Ok(vec![5; BLOCK]));
}

#[test]
fn formatting_succeeds_once_there_is_space() {
    if !is_own_process() {
        return;
    }
    let bench = Bench::new("no-room", Mode::Auto);
    let path = bench.folder.join("another");
    limit(Some(FIXED - 1));
    let why = format(&path, &[7; 4096], FIXED).unwrap_err().to_string();
    assert!(why.contains("not enough disk space for 16384 bytes"), "{why}");
    assert_eq!(std::fs::read_dir(&bench.folder).unwrap().count(), 1, "nothing is left of it");
    // A file that existed before must not be removed.
    assert!(format(&bench.path, &[7; 4096], FIXED).unwrap_err().to_string().contains("exists already"));
    assert!(bench.path.exists());
    limit(None);
    format(&path, &[7; 4096], FIXED).unwrap();
}

#[test]
fn a_full_disk_is_logged_once_with_its_cause_and_once_when_it_recovers() {
    if !is_own_process() {
        return;
    }
    let offset = GRID.offset_of(2);
    // The first limit stops the growth of the file, the others a write within it.
    for (operation, durable) in [("allocate", false), ("write", false), ("write", true)] {
        let mut bench = tracing::info_span!("replica", id = 2).in_scope(|| Bench::new("logged", Mode::Auto));
        if operation == "write" {
            assert_eq!(bench.write(offset, 1, false), Ok(()));
        }
        limit(Some(offset));
        let began = std::time::Instant::now();
        for _ in 0..20 {
            assert_eq!(bench.write(offset, 2, durable), Err(DiskError::Full));
            assert_eq!(bench.write(4096, 3, false), Ok(()), "this is not a recovery");
        }
        let lines = logged();
        let cause = "error=File too large (os error 27) suppressed=0";
        let first = format!(
            "ERROR replica{{id=2}}: the disk is full operation={operation:?} offset={offset} {cause}"
        );
        assert_eq!(lines[0], first);
        assert!(lines.len() as u64 <= 1 + began.elapsed().as_secs() / 10, "{lines:?}");
        limit(None);
        (0..2).for_each(|_| assert_eq!(bench.write(offset, 2, durable), Ok(())));
        assert_eq!(
            logged(),
            [format!("INFO replica{{id=2}}: writes to the data file succeed again offset={offset}")]
        );
    }
}

#[test]
fn a_failed_read_is_logged_unless_it_is_beyond_the_end_of_the_file() {
    if !is_own_process() {
        return;
    }
    let mut bench = Bench::new("unreadable", Mode::Buffered);
    assert_eq!((bench.read(FIXED), logged()), (Err(DiskError::Read), Vec::new()));
    bench.restart_on(File::options().write(true).open(&bench.path).unwrap());
    assert_eq!(bench.read(4096), Err(DiskError::Read));
    let cause = "error=Bad file descriptor (os error 9) suppressed=0";
    assert_eq!(
        logged(),
        [format!("ERROR a read of the data file failed operation=\"read\" offset=4096 {cause}")]
    );
}

#[test]
fn after_a_failed_flush_every_operation_fails() {
    if !is_own_process() {
        return;
    }
    let mut bench = Bench::new("flush", Mode::Buffered);
    // A pipe cannot be flushed.
    let (_reader, writer) = io::pipe().unwrap();
    bench.restart_on(std::os::fd::OwnedFd::from(writer).into());
    let flushed = bench.turn(vec![DiskOp::Sync { token: Token(1) }]);
    assert!(matches!(flushed[..], [(Token(1), Err(DiskError::Fsync))]), "{flushed:?}");
    assert_eq!(bench.read(0), Err(DiskError::Fsync));
    let lines = logged();
    assert!(matches!(&lines[..], [line] if line.contains("operation=\"flush\" error=")), "{lines:?}");
}

#[test]
fn a_panic_of_the_commit_thread_or_a_worker_stops_the_replica() {
    if !is_own_process() {
        return;
    }
    for on_commit_thread in [true, false] {
        let mut bench = Bench::new("panic", Mode::Auto);
        limit(Some(4096));
        PANIC_ONCE.store(true, Ordering::SeqCst);
        // The second write waits for the first, which never ends.
        let ops = vec![bench.write_op(1, 4096, 1, on_commit_thread), bench.write_op(2, 4096, 2, true)];
        let done = bench.turn(ops);
        assert!(
            matches!(done[..], [(Token(1), Err(DiskError::Fsync)), (Token(2), Err(DiskError::Fsync))]),
            "{done:?}"
        );
        assert_eq!(bench.read(0), Err(DiskError::Fsync));
        assert_eq!(logged().last().unwrap(), "ERROR a disk thread panicked; the replica stops");
        limit(None);
    }
}

#[test]
fn opening_a_data_file_that_other_users_can_read_logs_a_warning() {
    if !is_own_process() {
        return;
    }
    let mut bench = Bench::new("exposed", Mode::Auto);
    drop(bench.disk.take());
    assert_eq!(logged(), [""; 0], "a new file is private");
    std::fs::set_permissions(&bench.path, Permissions::from_mode(0o644)).unwrap();
    open(&bench.path, Mode::Auto).unwrap();
    let file = bench.path.display();
    assert_eq!(
        logged(),
        [format!("WARN the data file is readable by other users: chmod 600 it file={file} mode=644")]
    );
}

impl Bench {
    fn restart_on(&mut self, file: File) {
        self.poll = mio::Poll::new().unwrap();
        let waker = Arc::new(Waker::new(self.poll.registry(), mio::Token(0)).unwrap());
        self.disk = Some(Disk::start(file, GRID, waker));
    }
}
