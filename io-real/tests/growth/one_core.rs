//! All of a cluster on one processor, for a while.
//!
//! With all its processors in use, a virtual machine was seen to stand still until the next tenth of a second, probably for a quota
//! of its host (`docs/performance.md`, "Commits beside checkpoints"). What is measured here says nothing of several processors.

use rustix::io::Errno;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Does something while these processes, this thread and all that it starts share one processor.
pub fn on_one_core<T>(processes: &[Pid], work: impl FnOnce() -> T) -> T {
    let all = sched_getaffinity(None).expect("our own processors");
    let mut one = CpuSet::new();
    one.set((0..CpuSet::MAX_CPU).rfind(|cpu| all.is_set(*cpu)).expect("this runs somewhere"));
    keep_to(processes, &one);
    let done = work();
    keep_to(processes, &all);
    done
}

fn keep_to(processes: &[Pid], processors: &CpuSet) {
    sched_setaffinity(None, processors).expect("our own thread");
    for process in processes {
        for thread in std::fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())).unwrap() {
            let id = thread.unwrap().file_name().to_string_lossy().parse().unwrap();
            match sched_setaffinity(Pid::from_raw(id), processors) {
                // It may have ended meanwhile.
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => panic!("thread {id}: {error}"),
            }
        }
    }
}
