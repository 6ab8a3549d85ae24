//! Tests of a data file with its threads.

mod faults;
#[cfg(target_os = "linux")]
mod linux;
mod ring;

use std::path::PathBuf;
use std::time::Duration;

use tigerchat_core::pool::{Class, Pool};

use super::*;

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
    poll: mio::Poll,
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
        let mut disk = Disk::start(file, GRID, waker);
        let has_ring = disk.use_ring(poll.registry(), mio::Token(0)).is_ok();
        assert!(direct || !has_ring);
        let pool = Pool::new(&[Class { size: BLOCK, count: 8 }]);
        Self { folder, path, disk: Some(disk), direct, pool, poll }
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
    assert!(format(&bench.path, &[7; 4096], FIXED).unwrap_err().to_string().contains("never overwritten"));
    assert!(open(&bench.path, mode).unwrap_err().to_string().contains("another process"));
    assert_eq!(bench.write(4096, 9, true), Ok(()));
    assert_eq!(bench.read(4096), Ok(vec![9; BLOCK]));
    assert_eq!(bench.len(), FIXED, "in front of the grid nothing grows");
    bench.direct
}

#[test]
fn a_file_is_written_flushed_and_read_in_every_mode_and_never_opened_twice() {
    assert!(!round_trip(Mode::Buffered));
    assert_eq!(round_trip(Mode::Auto), catch_unwind(|| round_trip(Mode::Direct)).unwrap_or(false));
}

#[test]
fn a_file_grows_by_whole_steps_and_no_further_than_its_grid() {
    for mode in [Mode::Buffered, Mode::Auto] {
        let mut bench = Bench::new("growth", mode);
        assert_eq!(bench.len(), FIXED);
        assert_eq!(bench.read(GRID.offset_of(1)), Err(DiskError::Read), "behind the end");
        assert_eq!(bench.write(GRID.offset_of(1), 1, false), Ok(()));
        assert_eq!(bench.len(), GRID.file_size(1));
        assert_eq!(bench.read(GRID.offset_of(4)), Ok(vec![0; BLOCK]), "the step is there");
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
fn a_flush_comes_after_every_write_that_was_submitted_before_it() {
    let mut bench = Bench::new("sync", Mode::Auto);
    let mut ops: Vec<DiskOp> = (1..=6)
        .map(|block| bench.write_op(block, GRID.offset_of(block), u8::try_from(block).unwrap(), false))
        .collect();
    ops.push(DiskOp::Sync { token: Token(7) });
    let done = bench.turn(ops);
    let mut order: Vec<u64> = done.iter().map(|(token, _)| token.0).collect();
    assert_eq!(order.last(), Some(&7), "the flush completes last");
    order.sort_unstable();
    assert_eq!(order, [1, 2, 3, 4, 5, 6, 7]);
    assert!(done.iter().all(|(_, result)| matches!(result, Ok(None))));
}

/// Writes and reads of the same bytes, durable ones among them, all at once and again and again.
#[test]
fn overlapping_operations_keep_their_order_across_threads() {
    let mut bench = Bench::new("order", Mode::Auto);
    for round in 1..=60_u8 {
        let mut ops = Vec::new();
        for (number, durable) in [(1, false), (2, round % 3 == 0), (3, false)] {
            let fill = round.wrapping_mul(4) + number;
            ops.push(bench.write_op(100 + u64::from(number), GRID.offset_of(1), fill, durable));
            let mut into = bench.pool.draft(BLOCK).unwrap();
            into.resize(BLOCK);
            ops.push(DiskOp::Read { token: Token(1000 + u64::from(fill)), offset: GRID.offset_of(1), into });
        }
        let done = bench.turn(ops);
        assert_eq!(done.len(), 6);
        for (token, result) in done.into_iter().filter(|(token, _)| token.0 >= 1000) {
            let read = result.unwrap().unwrap();
            assert!(read.iter().all(|byte| u64::from(*byte) + 1000 == token.0), "round {round}: {}", read[0]);
        }
    }
}

#[test]
fn a_file_that_cannot_be_opened_is_reported_with_the_real_error_in_every_mode() {
    let folder = tempfile::tempdir().unwrap();
    for mode in [Mode::Auto, Mode::Direct, Mode::Buffered] {
        let why = open(folder.path(), mode).unwrap_err().to_string();
        assert!(why.contains("Is a directory") && !why.contains("direct IO"), "{why}");
        let why = open(&folder.path().join("none"), mode).unwrap_err().to_string();
        assert!(why.contains("create one with `tigerchat format`"), "{why}");
    }
}

#[test]
fn a_direct_reader_sees_every_write_of_a_running_replica() {
    for mode in [Mode::Buffered, Mode::Auto] {
        let mut bench = Bench::new("reader", mode);
        let mut reader = DirectReader::open(&bench.path).unwrap();
        let mut unaligned = vec![0; BLOCK + 1];
        for (fill, durable) in [(1, true), (2, false)] {
            assert_eq!(bench.write(4096, fill, durable), Ok(()));
            reader.read_exact_at(&mut unaligned[1..], 4096).unwrap();
            assert_eq!(unaligned[1..], [fill; BLOCK]);
        }
        assert!(reader.read_exact_at(&mut unaligned[1..], FIXED - 4096).is_err(), "beyond the end");
    }
}

#[test]
fn stopping_completes_every_turn_that_has_ended() {
    let mut bench = Bench::new("stop", Mode::Buffered);
    let mut disk = bench.disk.take().unwrap();
    for token in 0..4096 {
        disk.submit(DiskOp::Sync { token: Token(token) });
        disk.turn_ended();
    }
    disk.stop();
    assert_eq!(disk.completions().iter().filter(|(_, result)| result.is_ok()).count(), 4096);
}

/// Its commit task waits for a lock, as it would for a system call that does not return.
#[test]
fn a_stuck_file_holds_up_neither_another_file_nor_its_own_removal() {
    let [mut stuck, mut healthy] = ["stuck", "healthy"].map(|name| Bench::new(name, Mode::Buffered));
    let mut disk = stuck.disk.take().unwrap();
    let commits = Arc::clone(&disk.commits);
    let held = commits.open.lock().unwrap();
    for token in 0..200 {
        disk.submit(DiskOp::Sync { token: Token(token) });
        disk.turn_ended();
    }
    assert_eq!(healthy.write(4096, 1, true), Ok(()));
    disk.close();
    assert!(
        matches!(open(&stuck.path, Mode::Buffered), Err(error) if error.to_string().contains("another process"))
    );
    drop(held);
    drop(commits.closed.wait_while(commits.lock(), |queue| !queue.is_closed));
    assert_eq!(commits.done.take().len(), 200);
    open(&stuck.path, Mode::Buffered).unwrap();
}

#[test]
fn more_busy_files_than_threads_all_finish() {
    let mut benches: Vec<Bench> =
        (0..80).map(|number| Bench::new(&format!("many-{number}"), Mode::Buffered)).collect();
    for bench in &mut benches {
        // Each write waits for the one before it.
        let ops: Vec<DiskOp> =
            (1..=4).map(|fill| bench.write_op(fill.into(), 4096, fill, fill == 4)).collect();
        let disk = bench.disk.as_mut().unwrap();
        ops.into_iter().for_each(|op| disk.submit(op));
        disk.turn_ended();
    }
    for bench in &mut benches {
        let disk = bench.disk.as_mut().unwrap();
        disk.stop();
        assert_eq!(disk.completions().iter().filter(|(_, result)| result.is_ok()).count(), 4);
        assert_eq!(std::fs::read(&bench.path).unwrap()[4096..4096 + BLOCK], [4; BLOCK]);
    }
}
