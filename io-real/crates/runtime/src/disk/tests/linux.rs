//! Tests of what only Linux offers: holes, reserved space and control of the page cache.

use std::os::unix::fs::MetadataExt as _;

use rustix::fs::{MemfdFlags, memfd_create};

use super::*;
use crate::disk::platform::is_in_memory;

#[test]
fn a_discarded_range_frees_its_space_and_reads_as_zeros() {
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
fn h31_a_reopened_file_is_read_from_the_disk() {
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
fn a_file_in_memory_is_sparse() {
    let file = File::from(memfd_create("grid", MemfdFlags::CLOEXEC).unwrap());
    let grid = GridShape { blocks_max: 8192, step: 4096, ..GRID };
    let mut growing = Growing { file: file.into(), grid, len: 0, log: Arc::default() };
    assert_eq!(growing.write(grid.offset_of(1), &[1; BLOCK]), Ok(()));
    let data = growing.file.metadata().unwrap();
    assert_eq!(data.len(), grid.file_size(4096));
    assert!(data.blocks() * 512 < data.len() / 4, "{} sectors", data.blocks());
}

#[test]
fn a_step_of_growth_is_reserved_on_a_disk() {
    let mut bench = Bench::new("reserved", Mode::Auto);
    assert_eq!(bench.write(GRID.offset_of(1), 1, false), Ok(()));
    let allocated = std::fs::metadata(&bench.path).unwrap().blocks() * 512;
    let is_on_disk = !is_in_memory(&File::open(&bench.path).unwrap());
    assert_eq!(allocated >= bench.len(), is_on_disk, "{allocated} bytes of {}", bench.len());
}

#[test]
fn a_direct_reader_leaves_the_page_cache_empty() {
    let bench = Bench::new("uncached", Mode::Auto);
    let file = File::open(&bench.path).unwrap();
    DirectReader::open(&bench.path).unwrap().read_exact_at(&mut [0; 4096], 0).unwrap();
    let bypasses_cache = bench.direct && !is_in_memory(&file);
    assert_eq!(is_read_from_disk(&file).unwrap_or(bypasses_cache), bypasses_cache);
}
