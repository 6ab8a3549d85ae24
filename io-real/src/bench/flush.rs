//! The disk's flush latency, as a baseline for a benchmark's results.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use tigerchat_core::order;
use tigerchat_runtime::error::{Failure, cannot};
use tigerchat_runtime::thread;

const FLUSHES: usize = 200;

/// The median and 99th percentile, in nanoseconds, of the second fastest of three concurrent flushes.
pub(crate) fn measure(folder: &Path) -> Result<(u64, u64), Failure> {
    let fail = cannot("write", folder);
    let mut files = Vec::new();
    for number in 0..3 {
        let path = folder.join(format!("flush-{number}"));
        tigerchat_runtime::disk::format(&path, &[0; 4096], 1 << 20)?;
        files.push(std::fs::OpenOptions::new().write(true).open(path).map_err(fail)?);
    }
    let barrier = std::sync::Barrier::new(3);
    let times: Vec<Vec<u64>> = thread::each(&mut files, &|file| {
        let flush = |round| {
            barrier.wait();
            let start = Instant::now();
            let written = file.write_all_at(&[7; 4096], (round % 256 * 4096) as u64);
            let flushed = written.and_then(|()| file.sync_data());
            flushed.map_or(u64::MAX, |()| u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX))
        };
        (0..FLUSHES).map(flush).collect()
    });

    let mut seconds: Vec<u64> = (0..FLUSHES)
        .map(|round| {
            let mut three: Vec<u64> =
                times.iter().map(|one| one.get(round).copied().unwrap_or(u64::MAX)).collect();
            order::sort(&mut three);
            three[1]
        })
        .collect();
    order::sort(&mut seconds);
    Ok((seconds[FLUSHES / 2], seconds[FLUSHES * 99 / 100]))
}
