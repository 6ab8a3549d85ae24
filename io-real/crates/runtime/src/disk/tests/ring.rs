//! Tests of durable writes through the ring. Where there is no io_uring, they check the same of the threads.

use super::*;

/// An offset beyond the grid, where every write fails.
const OUTSIDE: u64 = 1 << 30;

impl Bench {
    /// Submits a lone durable write, and checks that the ring took it if there is one.
    fn start_write(&mut self, token: u64, fill: u8) -> Disk {
        let (op, mut disk) = (self.write_op(token, 4096, fill, true), self.disk.take().unwrap());
        disk.submit(op);
        disk.turn_ended();
        assert!(disk.ring.as_ref().is_none_or(Ring::is_busy));
        disk
    }
}

/// Sleeps as a loop does, so a completion that did not wake it fails the test.
fn completions(disk: &mut Disk, poll: &mut mio::Poll, count: usize) -> Vec<Completion> {
    let (mut done, mut events) = (Vec::new(), mio::Events::with_capacity(4));
    while done.len() < count {
        let polled = poll.poll(&mut events, Some(Duration::from_secs(20)));
        assert!(polled.is_err() || !events.is_empty(), "nothing woke the loop");
        done.extend(disk.completions());
    }
    done
}

#[test]
fn operations_of_later_turns_follow_the_write_and_each_end_wakes_the_loop() {
    let mut bench = Bench::new("ring-order", Mode::Auto);
    let mut disk = bench.start_write(1, 1);
    let mut into = bench.pool.draft(BLOCK).unwrap();
    into.resize(BLOCK);
    let read = DiskOp::Read { token: Token(2), offset: 4096, into };
    for op in [read, bench.write_op(3, 4096, 3, true), DiskOp::Sync { token: Token(4) }] {
        disk.submit(op);
        disk.turn_ended();
    }
    let done = completions(&mut disk, &mut bench.poll, 4);
    let at = |token| done.iter().position(|(it, result)| *it == Token(token) && result.is_ok()).unwrap();
    assert!(at(1).max(at(2)) < at(3) && at(3) < at(4), "{done:?}");
    assert_eq!(done[at(2)].1.as_ref().unwrap().as_deref(), Some(&[1; BLOCK][..]));
    bench.disk = Some(disk);
    assert_eq!(bench.read(4096), Ok(vec![3; BLOCK]));
}

#[test]
fn stopping_completes_the_write_and_what_waits_for_it() {
    let mut bench = Bench::new("ring-stop", Mode::Auto);
    let mut disk = bench.start_write(1, 1);
    disk.submit(bench.write_op(2, 4096, 2, true));
    disk.turn_ended();
    disk.stop();
    assert!(matches!(disk.completions()[..], [(Token(1), Ok(None)), (Token(2), Ok(None))]));
    assert_eq!(std::fs::read(&bench.path).unwrap()[4096..4096 + BLOCK], [2; BLOCK]);
}

#[test]
fn h31_an_error_that_the_write_alone_does_not_repeat_counts_as_a_failed_flush() {
    let failure = |code| Err(io::Error::from_raw_os_error(code));
    for (reported, expected) in [
        (failure(libc::EIO), Err(DiskError::Fsync)),
        (failure(libc::ENOSPC), Err(DiskError::Fsync)),
        (failure(libc::EOPNOTSUPP), Ok(())),
        (failure(libc::EFBIG), Ok(())),
        (Ok(4096), Ok(())),
    ] {
        let mut bench = Bench::new("ring-failure", Mode::Auto);
        let DiskOp::Write { token, offset, data, .. } = bench.write_op(1, 4096, 5, true) else {
            unreachable!()
        };
        let disk = bench.disk.as_mut().unwrap();
        disk.hand_over(Some((Write { token, offset, data }, reported)));
        assert_eq!(completions(disk, &mut bench.poll, 1).remove(0).1.map(drop), expected);
        assert_eq!(bench.read(4096), expected.map(|()| vec![5; BLOCK]));
    }
}

#[test]
fn h31_an_io_error_counts_as_a_failed_flush_even_if_writes_fail_too() {
    let mut bench = Bench::new("ring-broken", Mode::Auto);
    let DiskOp::Write { token, offset, data, .. } = bench.write_op(1, OUTSIDE, 5, true) else {
        unreachable!()
    };
    let disk = bench.disk.as_mut().unwrap();
    disk.hand_over(Some((Write { token, offset, data }, Err(io::Error::from_raw_os_error(libc::EIO)))));
    assert_eq!(completions(disk, &mut bench.poll, 1).remove(0).1.map(drop), Err(DiskError::Fsync));
}

#[test]
fn after_a_refused_write_the_threads_take_over() {
    let mut bench = Bench::new("ring-refused", Mode::Auto);
    let op = bench.write_op(1, 4096, 5, true);
    let disk = bench.disk.as_mut().unwrap();
    disk.commits.log.write_failed("write", 4096, &io::ErrorKind::StorageFull.into());
    disk.submit(op);
    disk.turn_ended();
    assert!(!disk.ring.as_ref().is_some_and(Ring::is_busy));
    assert!(matches!(completions(disk, &mut bench.poll, 1)[..], [(Token(1), Ok(None))]));
}

#[test]
fn opening_waits_for_a_lock_that_is_about_to_be_released() {
    let mut bench = Bench::new("ring-lock", Mode::Auto);
    let (disk, path) = (bench.disk.take().unwrap(), bench.path.clone());
    let opening = std::thread::spawn(move || open(&path, Mode::Auto).is_ok());
    disk.close();
    assert!(opening.join().unwrap());
}

/// The commit task waits for a lock, as it would for a slow flush.
#[test]
fn a_read_of_the_grid_passes_a_flush_but_no_write_of_its_bytes() {
    let mut bench = Bench::new("passing", Mode::Buffered);
    assert_eq!(bench.write(GRID.offset_of(1), 1, false), Ok(()));
    let mut disk = bench.disk.take().unwrap();
    let commits = Arc::clone(&disk.commits);
    let held = commits.open.lock().unwrap();
    disk.submit(bench.write_op(9, GRID.offset_of(2), 2, true));
    disk.turn_ended();

    for block in [2, 3] {
        let mut into = bench.pool.draft(BLOCK).unwrap();
        into.resize(BLOCK);
        disk.submit(DiskOp::Read { token: Token(block), offset: GRID.offset_of(block), into });
    }
    disk.turn_ended();
    assert!(matches!(completions(&mut disk, &mut bench.poll, 1)[..], [(Token(3), Ok(Some(_)))]));

    drop(held);
    let done = completions(&mut disk, &mut bench.poll, 2);
    let (_, read) = done.iter().find(|(token, _)| *token == Token(2)).unwrap();
    assert_eq!(read.as_ref().unwrap().as_deref(), Some(&[2; BLOCK][..]));
}
