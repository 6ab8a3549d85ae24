//! A data file and the threads that work on it.
//!
//! The one law: **a durable write is reported after a flush that began after it was written**; all durable writes
//! that are waiting when a flush begins share it (group commit). Operations run off the loop: durable writes and
//! flushes on a thread of their own in order of arrival, reads and all other writes beside it
//! ([`crate::disk::workers`]), so that a commit waits neither for a checkpoint's blocks nor for a reader's. A `Sync` covers
//! whatever was submitted before it. Completions come back together, with one wake-up for all that were not taken yet.
//!
//! The grid of a file grows by whole steps, before the write that needs them. They are allocated then if that is quick
//! ([`allocate`]). A disk that is full refuses that write, or else one that comes later.

pub mod files;
pub mod workers;

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use mio::Waker;
use rustix::fs::{Advice, FallocateFlags, FsWord, fadvise, fallocate, fstatfs};
use rustix::io::{Errno, retry_on_intr};
use tigerchat_core::io::{DiskError, DiskOp, Token};
use tigerchat_core::pool::Message;
use tigerchat_core::store::grid::GridShape;

pub use crate::disk::files::{create_private_folder, flush_folder_of};
use crate::disk::workers::{Done, Span, Workers};

/// Batches that wait for the thread.
const BATCHES_MAX: usize = 1024;

/// How a file is written and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Direct where the file system allows it, else buffered.
    Auto,
    /// Past the page cache; refused where the file system does not allow it.
    Direct,
    /// Through the page cache.
    Buffered,
}

/// What the thread reports.
pub type Completion = (Token, Result<Option<Message>, DiskError>);

/// A data file that this process holds.
#[derive(Debug)]
pub struct Disk {
    batch: Vec<DiskOp>,
    /// Batches that found the thread's queue full.
    waiting: Vec<Vec<DiskOp>>,
    to_thread: Option<SyncSender<Vec<DiskOp>>>,
    done: Done,
    thread: Option<JoinHandle<()>>,
}

/// Opens a data file and takes its lock. Says whether it is direct.
pub fn open(path: &Path, mode: Mode) -> Result<(File, bool), String> {
    let name = path.display();
    let options = |direct: bool| {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        if direct {
            options.custom_flags(i32::try_from(rustix::fs::OFlags::DIRECT.bits()).expect("a flag of open"));
        }
        options
    };
    let direct = if mode == Mode::Buffered { None } else { options(true).open(path).ok() };
    let is_direct = direct.is_some();
    let file = match (direct, mode) {
        (Some(file), _) => file,
        (None, Mode::Direct) if path.exists() => {
            return Err(format!("{name}: its file system does not allow direct IO: use --io buffered or --io auto"));
        }
        (None, _) => options(false).open(path).map_err(|error| {
            format!("{name}: expected a data file, found none that can be opened ({error}): make one with `tigerchat format`")
        })?,
    };
    match file.try_lock() {
        Ok(()) => forget_cached(&file).map(|()| (file, is_direct)).map_err(|error| {
            format!("{name}: what the system has of it in memory can't be dropped: {error}")
        }),
        Err(TryLockError::WouldBlock) => {
            Err(format!("{name}: another process has this data file open: stop it first"))
        }
        Err(TryLockError::Error(error)) => Err(format!("{name}: can't be locked: {error}")),
    }
}

/// Lets the next reads show what is on the disk (H31). A page that the system failed to write stays in its memory, and counts
/// there as written: who read it would rely on what no later flush writes, and the next power cut takes. What is still to be
/// written stays too, and is covered by the first flush of whoever opened the file: that one fails if the writing does.
pub fn forget_cached(file: &File) -> io::Result<()> {
    fadvise(file, 0, None, Advice::DontNeed).map_err(io::Error::from)
}

/// Makes a data file: the superblock zone, and zeroes where it is overwritten all the time. The grid grows later. One that
/// could not be finished is removed.
pub fn format(path: &Path, superblock_zone: &[u8], hot_size: u64) -> Result<(), String> {
    let fail = |what: &str, error: io::Error| format!("{}: {what}: {error}", path.display());
    let file =
        OpenOptions::new().write(true).create_new(true).open(path).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => {
                format!(
                    "{}: exists already; format never overwrites: choose another name or remove it yourself",
                    path.display()
                )
            }
            _ => fail("can't be made", error),
        })?;
    let made = fill(&file, superblock_zone, hot_size).and_then(|()| {
        // The name must survive too.
        flush_folder_of(path).map_err(|error| ("its folder can't be flushed".into(), error))
    });
    made.map_err(|(what, error)| {
        let _ = std::fs::remove_file(path);
        fail(&what, error)
    })
}

/// Writes what a file has from the beginning; or says what can't be done, and why.
fn fill(file: &File, superblock_zone: &[u8], hot_size: u64) -> Result<(), (String, io::Error)> {
    let fail = |what: &str, error: io::Error| (what.to_owned(), error);
    let filled = allocate(file, 0, hot_size).and_then(|()| write_zeros(file, hot_size));
    filled.map_err(|error| match refusal(&error) {
        DiskError::Full => fail(&format!("no room for its {hot_size} bytes"), error),
        _ => fail(&format!("its {hot_size} bytes can't be filled"), error),
    })?;
    file.write_all_at(superblock_zone, 0).map_err(|error| fail("can't be written", error))?;
    file.sync_all().map_err(|error| fail("can't be flushed", error))
}

/// Makes a file reach from one offset to another, and takes that room on the disk where this is mere bookkeeping. In memory
/// it is a page after the other, for which commits would wait: there each write takes its own.
pub fn allocate(file: &File, from: u64, to: u64) -> io::Result<()> {
    if is_in_memory(file) {
        return lengthen(file, to);
    }
    or_lengthen(retry_on_intr(|| fallocate(file, FallocateFlags::empty(), from, to - from)), file, to)
}

fn is_in_memory(file: &File) -> bool {
    const TMPFS: FsWord = 0x0102_1994;
    fstatfs(file).is_ok_and(|system| system.f_type == TMPFS)
}

/// Not every file system can allocate (NFS before 4.2, for one), and commits would wait for a step of zeros.
fn or_lengthen(allocated: rustix::io::Result<()>, file: &File, to: u64) -> io::Result<()> {
    match allocated {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => lengthen(file, to),
        other => other.map_err(io::Error::from),
    }
}

fn lengthen(file: &File, to: u64) -> io::Result<()> {
    file.set_len(file.metadata()?.len().max(to))
}

/// Writes zeros from the beginning up to an offset.
fn write_zeros(file: &File, to: u64) -> io::Result<()> {
    const PIECE: usize = 1 << 20;
    let zeros = vec![0; PIECE];
    (0..to).step_by(PIECE).try_for_each(|from| {
        let len = usize::try_from(to - from).unwrap_or(PIECE).min(PIECE);
        file.write_all_at(&zeros[..len], from)
    })
}

/// Gives room in the midst of a file back: it reads as zeros, and the file is as long as before.
pub fn discard(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    retry_on_intr(|| fallocate(file, hole, offset, len)).map_err(io::Error::from)
}

/// A file and how far it reaches.
#[derive(Debug)]
struct Growing {
    file: File,
    grid: GridShape,
    len: u64,
}

impl Growing {
    /// Makes the file long enough for a write that ends at `end`.
    fn make_room(&mut self, end: u64) -> Result<(), DiskError> {
        if end <= self.len {
            return Ok(());
        }
        let blocks = end.saturating_sub(self.grid.offset).div_ceil(self.grid.block_bytes() as u64);
        // In front of the grid nothing grows, and behind it there is nothing.
        if !self.grid.holds(blocks) {
            return Err(DiskError::Write);
        }
        let len = self.grid.file_size(blocks);
        allocate(&self.file, self.len, len).map_err(|error| refusal(&error))?;
        self.len = len;
        Ok(())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.make_room(offset.saturating_add(data.len() as u64))?;
        self.file.write_all_at(data, offset).map_err(|error| refusal(&error))
    }
}

/// Why a write was refused: for want of room, or otherwise.
pub(crate) fn refusal(error: &io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            DiskError::Full
        }
        _ => DiskError::Write,
    }
}

impl Disk {
    /// Starts the thread. It wakes the loop by `waker`.
    pub fn start(file: File, grid: GridShape, waker: Arc<Waker>) -> Self {
        let (to_thread, from_loop) = sync_channel(BATCHES_MAX);
        let done = Done::new(waker);
        // Where the length is not told, all of it is allocated once more, which changes nothing.
        let len = file.metadata().map_or(0, |data| data.len());
        let beside = file.try_clone().expect("a file can be held twice");
        let mut file = Growing { file, grid, len };
        let thread = {
            let done = done.clone();
            std::thread::Builder::new().name("disk".into()).spawn(move || {
                let workers = Workers::start(beside, done.clone());
                work(&mut file, &from_loop, &done, &workers);
            })
        };
        let thread = Some(thread.expect("a thread can be started"));
        Self { batch: Vec::new(), waiting: Vec::new(), to_thread: Some(to_thread), done, thread }
    }

    pub fn submit(&mut self, op: DiskOp) {
        self.batch.push(op);
    }

    /// Hands everything of this turn over.
    pub fn turn_ended(&mut self) {
        if !self.batch.is_empty() {
            self.waiting.push(std::mem::take(&mut self.batch));
        }
        let Some(to_thread) = &self.to_thread else { return };
        while !self.waiting.is_empty() {
            match to_thread.try_send(self.waiting.remove(0)) {
                Ok(()) => {}
                Err(TrySendError::Full(batch) | TrySendError::Disconnected(batch)) => {
                    self.waiting.insert(0, batch);
                    return;
                }
            }
        }
    }

    /// What has been done since the last look.
    pub fn completions(&self) -> Vec<Completion> {
        self.done.take()
    }

    /// Everything that was handed over is done before this returns.
    pub fn stop(&mut self) {
        self.turn_ended();
        drop(self.to_thread.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.stop();
    }
}

fn work(file: &mut Growing, from_loop: &Receiver<Vec<DiskOp>>, done: &Done, workers: &Workers) {
    while let Ok(batch) = from_loop.recv() {
        let mut completions = Vec::with_capacity(batch.len());
        let mut durable = Vec::new();
        // What came meanwhile shares the flush.
        for op in std::iter::once(batch).chain(from_loop.try_iter()).flatten() {
            carry_out(file, op, workers, &mut completions, &mut durable);
        }
        workers.go_on();
        if !durable.is_empty() {
            let flushed = file.file.sync_data().map_err(|_| DiskError::Fsync);
            completions.extend(durable.into_iter().map(|token| (token, flushed.map(|()| None))));
        }
        if done.put(completions).is_err() {
            return;
        }
    }
}

fn carry_out(
    file: &mut Growing,
    op: DiskOp,
    workers: &Workers,
    completions: &mut Vec<Completion>,
    durable: &mut Vec<Token>,
) {
    let span = Span::of(&op);
    match op {
        DiskOp::Write { token, offset, data, durable: true } => {
            workers.wait_for(span);
            match file.write(offset, &data) {
                Ok(()) => durable.push(token),
                Err(why) => completions.push((token, Err(why))),
            }
        }
        // Room is made in order of arrival; a disk that is full refuses the write that needs it.
        DiskOp::Write { token, offset, ref data, .. } => {
            match file.make_room(offset.saturating_add(data.len() as u64)) {
                Ok(()) => workers.hand_over(op),
                Err(why) => completions.push((token, Err(why))),
            }
        }
        DiskOp::Read { .. } | DiskOp::Discard { .. } => workers.hand_over(op),
        DiskOp::Sync { token } => {
            workers.wait_for_all();
            durable.push(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;
    use std::path::PathBuf;
    use std::process::Command;
    use std::time::Duration;

    use rustix::fs::{MemfdFlags, memfd_create};
    use rustix::process::{Resource, Rlimit, setrlimit};
    use tigerchat_core::pool::{Class, Pool};

    /// Bytes in front of the grid.
    const FIXED: u64 = 4 * 4096;
    const GRID: GridShape = GridShape { offset: FIXED, block_sectors: 2, blocks_max: 10, step: 4 };
    const BLOCK: usize = 2 * 4096;

    /// A file in a folder of its own, and what works on it.
    struct Bench {
        folder: PathBuf,
        path: PathBuf,
        disk: Option<Disk>,
        direct: bool,
        pool: Pool,
        _poll: mio::Poll,
    }

    impl Bench {
        fn new(name: &str, mode: Mode) -> Self {
            let folder = std::env::current_dir()
                .unwrap()
                .join(format!("disk-test-{name}-{mode:?}-{}", std::process::id()));
            std::fs::create_dir_all(&folder).unwrap();
            let path = folder.join("file");
            format(&path, &[7; 4096], FIXED).unwrap();
            let (file, direct) = open(&path, mode).unwrap();
            let poll = mio::Poll::new().unwrap();
            let waker = Arc::new(Waker::new(poll.registry(), mio::Token(0)).unwrap());
            let disk = Some(Disk::start(file, GRID, waker));
            let pool = Pool::new(&[Class { size: BLOCK, count: 8 }]);
            Self { folder, path, disk, direct, pool, _poll: poll }
        }

        fn len(&self) -> u64 {
            std::fs::metadata(&self.path).unwrap().len()
        }

        fn write_op(&self, token: u64, offset: u64, fill: u8, durable: bool) -> DiskOp {
            let mut data = self.pool.draft(BLOCK).unwrap();
            data.resize(BLOCK);
            data.bytes_mut().fill(fill);
            DiskOp::Write { token: Token(token), offset, data: data.seal(), durable }
        }

        /// Hands them over as one turn; what came of each, in their order.
        fn turn(&mut self, ops: Vec<DiskOp>) -> Vec<Completion> {
            let count = ops.len();
            let disk = self.disk.as_mut().unwrap();
            ops.into_iter().for_each(|op| disk.submit(op));
            disk.turn_ended();
            let mut done = Vec::new();
            while done.len() < count {
                done.extend(disk.completions());
                std::thread::sleep(Duration::from_millis(1));
            }
            done
        }

        fn write(&mut self, offset: u64, fill: u8, durable: bool) -> Result<(), DiskError> {
            let op = self.write_op(1, offset, fill, durable);
            self.turn(vec![op]).remove(0).1.map(|_| ())
        }

        fn read(&mut self, offset: u64) -> Result<Vec<u8>, DiskError> {
            let mut into = self.pool.draft(BLOCK).unwrap();
            into.resize(BLOCK);
            let read = self.turn(vec![DiskOp::Read { token: Token(2), offset, into }]).remove(0).1;
            read.map(|read| read.unwrap().to_vec())
        }
    }

    impl Drop for Bench {
        fn drop(&mut self) {
            drop(self.disk.take());
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }

    fn round_trip(mode: Mode) -> bool {
        let mut bench = Bench::new("round", mode);
        assert!(format(&bench.path, &[7; 4096], FIXED).unwrap_err().contains("never overwrites"));
        assert!(open(&bench.path, mode).unwrap_err().contains("another process"));
        assert_eq!(bench.write(4096, 9, true), Ok(()));
        assert_eq!(bench.read(4096), Ok(vec![9; BLOCK]));
        assert_eq!(bench.len(), FIXED, "in front of the grid nothing grows");
        bench.direct
    }

    #[test]
    fn a_file_is_written_flushed_and_read_in_every_mode_and_never_opened_twice() {
        assert!(!round_trip(Mode::Buffered));
        assert_eq!(
            round_trip(Mode::Auto),
            std::panic::catch_unwind(|| round_trip(Mode::Direct)).unwrap_or(false)
        );
    }

    #[test]
    fn what_is_discarded_takes_no_room_and_reads_as_zeros_until_it_is_written_again() {
        use std::os::unix::fs::MetadataExt as _;
        for mode in [Mode::Buffered, Mode::Auto] {
            let mut bench = Bench::new("discard", mode);
            let at = |block: u64| FIXED + block * BLOCK as u64;
            (0..4).for_each(|block| assert_eq!(bench.write(at(block), 9, true), Ok(())));
            let room = |bench: &Bench| std::fs::metadata(&bench.path).unwrap().blocks() * 512;
            let (len, before) = (bench.len(), room(&bench));
            let discard = DiskOp::Discard { token: Token(3), offset: at(1), len: 2 * BLOCK as u64 };
            assert!(matches!(bench.turn(vec![discard])[..], [(Token(3), Ok(None))]));
            assert_eq!((bench.len(), room(&bench)), (len, before - 2 * BLOCK as u64));
            assert_eq!(bench.write(at(2), 5, true), Ok(()));
            let expected = [9, 0, 5, 9].map(|fill| Ok(vec![fill; BLOCK]));
            assert_eq!([0, 1, 2, 3].map(|block| bench.read(at(block))), expected);
        }
    }

    /// Whether the first bytes of a file came from the disk when they were read; nothing where the system does not tell.
    fn is_read_from_disk(file: &File) -> Option<bool> {
        let read_bytes = || {
            let counts = std::fs::read_to_string("/proc/thread-self/io").ok()?;
            let count = counts.lines().find_map(|line| line.strip_prefix("read_bytes: "))?;
            count.parse::<u64>().ok()
        };
        let before = read_bytes()?;
        file.read_exact_at(&mut [0; 512], 0).unwrap();
        Some(read_bytes()? > before)
    }

    /// What a flush failed to write looks like what is written, as long as it is read from memory.
    #[test]
    fn h31_who_opens_a_file_reads_it_from_the_disk() {
        for mode in [Mode::Buffered, Mode::Auto] {
            let mut bench = Bench::new("cached", mode);
            drop(bench.disk.take());
            let file = File::open(&bench.path).unwrap();
            if is_in_memory(&file) {
                return;
            }
            file.read_exact_at(&mut [0; 512], 0).unwrap();
            let Some(from_disk) = is_read_from_disk(&file) else { return };
            assert!(!from_disk, "it was just read");
            let _opened = open(&bench.path, mode).unwrap();
            assert_eq!(is_read_from_disk(&file), Some(true), "{mode:?}");
        }
    }

    #[test]
    fn a_file_grows_by_whole_steps_that_are_allocated_and_no_further_than_its_grid() {
        for mode in [Mode::Buffered, Mode::Auto] {
            let mut bench = Bench::new("growth", mode);
            assert_eq!(bench.len(), FIXED);
            assert_eq!(bench.read(GRID.offset_of(1)), Err(DiskError::Read), "behind the end");
            assert_eq!(bench.write(GRID.offset_of(1), 1, false), Ok(()));
            assert_eq!(bench.len(), GRID.file_size(1));
            assert_eq!(bench.read(GRID.offset_of(4)), Ok(vec![0; BLOCK]), "the step is there");
            let allocated = std::fs::metadata(&bench.path).unwrap().blocks() * 512;
            let is_on_disk = !is_in_memory(&File::open(&bench.path).unwrap());
            assert_eq!(allocated >= bench.len(), is_on_disk, "{allocated} bytes of {}", bench.len());
            assert_eq!(bench.write(GRID.offset_of(3), 3, true), Ok(()));
            assert_eq!(bench.len(), GRID.file_size(4), "it had that already");
            assert_eq!(bench.write(GRID.offset_of(9), 9, false), Ok(()));
            assert_eq!(bench.len(), GRID.file_size(10), "the last step is shorter");
            let behind = GRID.offset_of(10) + BLOCK as u64;
            assert_eq!(bench.write(behind, 1, false), Err(DiskError::Write));
            assert_eq!(bench.write(u64::MAX - 4095, 1, false), Err(DiskError::Write));
            assert_eq!(bench.len(), GRID.file_size(10));
            for (block, fill) in [(1, 1), (2, 0), (3, 3), (9, 9)] {
                assert_eq!(bench.read(GRID.offset_of(block)), Ok(vec![fill; BLOCK]), "block {block}");
            }
        }
    }

    #[test]
    fn where_nothing_can_be_allocated_a_file_grows_and_nothing_is_written() {
        for (mode, refused) in [(Mode::Buffered, Errno::OPNOTSUPP), (Mode::Auto, Errno::NOSYS)] {
            let mut bench = Bench::new("unsupported", mode);
            drop(bench.disk.take());
            let (file, _) = open(&bench.path, mode).unwrap();
            let before = std::fs::read(&bench.path).unwrap();
            let full = or_lengthen(Err(Errno::NOSPC), &file, GRID.file_size(4)).unwrap_err();
            assert_eq!((refusal(&full), bench.len()), (DiskError::Full, FIXED));
            or_lengthen(Err(refused), &file, GRID.file_size(4)).unwrap();
            let after = std::fs::read(&bench.path).unwrap();
            assert_eq!(after.len() as u64, GRID.file_size(4));
            assert!(after.starts_with(&before), "what was there is there");
            assert!(after[before.len()..].iter().all(|byte| *byte == 0));
            let allocated = file.metadata().unwrap().blocks() * 512;
            assert!(allocated < bench.len(), "{allocated} bytes of {} are allocated", bench.len());
            // It has that already.
            or_lengthen(Err(refused), &file, FIXED).unwrap();
            assert_eq!(std::fs::read(&bench.path).unwrap(), after);
        }
    }

    #[test]
    fn a_file_in_memory_takes_room_only_for_what_is_written() {
        let file = File::from(memfd_create("grid", MemfdFlags::CLOEXEC).unwrap());
        let grid = GridShape { blocks_max: 8192, step: 4096, ..GRID };
        let mut growing = Growing { file, grid, len: 0 };
        assert_eq!(growing.write(grid.offset_of(1), &[1; BLOCK]), Ok(()));
        let data = growing.file.metadata().unwrap();
        assert_eq!(data.len(), grid.file_size(4096));
        assert!(data.blocks() * 512 < data.len() / 4, "{} sectors", data.blocks());
    }

    #[test]
    fn a_flush_comes_after_every_write_that_was_submitted_before_it() {
        let mut bench = Bench::new("sync", Mode::Auto);
        let mut ops: Vec<DiskOp> = (1..=6)
            .map(|block| bench.write_op(block, GRID.offset_of(block), u8::try_from(block).unwrap(), false))
            .collect();
        ops.push(DiskOp::Sync { token: Token(7) });
        let done = bench.turn(ops);
        let mut order: Vec<u64> = done.iter().map(|(token, _)| token.0).collect();
        assert_eq!(order.last(), Some(&7), "the flush is told last");
        order.sort_unstable();
        assert_eq!(order, [1, 2, 3, 4, 5, 6, 7]);
        assert!(done.iter().all(|(_, result)| matches!(result, Ok(None))));
    }

    /// Writes and reads of the same bytes, durable ones among them, all at once and again and again.
    #[test]
    fn what_touches_the_same_bytes_is_done_in_order_whoever_does_it() {
        let mut bench = Bench::new("order", Mode::Auto);
        for round in 1..=60_u8 {
            let mut ops = Vec::new();
            for (number, durable) in [(1, false), (2, round % 3 == 0), (3, false)] {
                let fill = round.wrapping_mul(4) + number;
                ops.push(bench.write_op(100 + u64::from(number), GRID.offset_of(1), fill, durable));
                let mut into = bench.pool.draft(BLOCK).unwrap();
                into.resize(BLOCK);
                ops.push(DiskOp::Read {
                    token: Token(1000 + u64::from(fill)),
                    offset: GRID.offset_of(1),
                    into,
                });
            }
            let done = bench.turn(ops);
            assert_eq!(done.len(), 6);
            for (token, result) in done.into_iter().filter(|(token, _)| token.0 >= 1000) {
                let read = result.unwrap().unwrap();
                assert!(
                    read.iter().all(|byte| u64::from(*byte) + 1000 == token.0),
                    "round {round}: {}",
                    read[0]
                );
            }
        }
    }

    /// Set for a process that may be given a limit.
    const LIMITED: &str = "TIGERCHAT_TEST_LIMITED";

    /// The limit of a file's size stands in for the disk's. It is the whole process's, so a test runs itself once more.
    /// Whether this is that other process.
    fn may_be_limited(name: &str) -> bool {
        if std::env::var_os(LIMITED).is_some() {
            return true;
        }
        let again = Command::new("sh")
            .args(["-c", "trap '' XFSZ; exec \"$@\"", "sh"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", &format!("disk::tests::{name}")])
            .env(LIMITED, "1")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&again.stdout);
        assert!(again.status.success() && said.contains("1 passed"), "{said}");
        false
    }

    fn limit(current: Option<u64>) {
        setrlimit(Resource::Fsize, Rlimit { current, maximum: None }).unwrap();
    }

    #[test]
    fn a_full_disk_refuses_what_needs_more_of_it_and_nothing_else() {
        if !may_be_limited("a_full_disk_refuses_what_needs_more_of_it_and_nothing_else") {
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
        let full = or_lengthen(Err(Errno::OPNOTSUPP), &file, to).unwrap_err();
        assert_eq!((refusal(&full), bench.len()), (DiskError::Full, GRID.file_size(4)));
        limit(None);
        assert_eq!(bench.write(GRID.offset_of(5), 5, true), Ok(()), "there is room again");
        assert_eq!(bench.read(GRID.offset_of(5)), Ok(vec![5; BLOCK]));
    }

    #[test]
    fn a_file_for_which_there_is_no_room_is_made_when_there_is() {
        if !may_be_limited("a_file_for_which_there_is_no_room_is_made_when_there_is") {
            return;
        }
        let bench = Bench::new("no-room", Mode::Auto);
        let path = bench.folder.join("another");
        limit(Some(FIXED - 1));
        let why = format(&path, &[7; 4096], FIXED).unwrap_err();
        assert!(why.contains("no room for its 16384 bytes"), "{why}");
        assert!(!path.exists(), "nothing is left of it");
        // A file that was there before is nobody's to remove.
        assert!(format(&bench.path, &[7; 4096], FIXED).unwrap_err().contains("exists already"));
        assert!(bench.path.exists());
        limit(None);
        assert_eq!(format(&path, &[7; 4096], FIXED), Ok(()));
    }
}
