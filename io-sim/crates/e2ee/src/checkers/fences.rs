//! The `encrypted-basis` checker (I88): the basis of each entry is the latest fence before it.

use super::{Verdict, require};
use crate::backend::{Log, is_fence};
use crate::link::number;

pub(super) fn check(log: &Log) -> Verdict {
    let mut fence = None;
    for (seq, entry) in log {
        // Entries may expire before they are read.
        fence = fence.filter(|_| log.contains_key(&(seq - 1)));
        if let Some((basis, fence)) = entry["body"].get("basis").map(number).zip(fence) {
            require("encrypted-basis", basis == fence, || {
                format!("entry {seq} has the basis {basis}, after the fence {fence}")
            })?;
        }
        fence = is_fence(entry).then_some(*seq).or(fence);
    }
    Ok(())
}
