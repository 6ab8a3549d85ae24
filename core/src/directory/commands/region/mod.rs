//! The decisions of `tigerctl region`: when a command may change the directory, and when it is complete.

mod promote;
pub mod rejoin;
#[cfg(test)]
mod tests;

use alloc::format;
use alloc::string::String;
use core::time::Duration;

pub use self::promote::{Promotion, PromotionStage, ShardOutlook, plan_directory_fork};
use crate::directory::requests::invalid;
use crate::directory::{Directory, Observed, Refusal, ShardCopy, ShardEntry, balancer};
use crate::errors::ErrorCode;
use crate::shard::map::DIRECTORY;

/// How long a switch waits for mirrors that lag.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// Each refusal is a line in the audit log.
const ASK_EVERY: Duration = Duration::from_secs(1);

fn not_ready(cause: String) -> Refusal {
    Refusal::new(ErrorCode::RegionNotReady, cause)
}

fn has_lost_region(directory: &Directory) -> bool {
    directory.standby().is_some_and(|it| it.lost.is_some())
}

/// Checks that there are two regions, and that one has this name.
pub fn require_standby(directory: &Directory, name: Option<&str>) -> Result<(), Refusal> {
    let Some((active, standby)) = directory.active_region().zip(directory.standby()) else {
        return invalid("the cluster has no standby region: run `tigerctl region add`");
    };

    match name.filter(|name| *name != standby.name && *name != active) {
        Some(name) => invalid(format!("expected the region {active} or {}, found {name}", standby.name)),
        None => Ok(()),
    }
}

/// The repetition of a refused switch. The coordinator learns a moment later than `status` or `region add` that a mirror
/// has caught up.
#[derive(Clone, Copy, Debug)]
pub struct SwitchRetry {
    within: Duration,
}

impl SwitchRetry {
    #[must_use]
    pub fn new(directory: &Directory, timeout: Duration) -> Self {
        let has_mirrors = directory.standby().is_some_and(|it| it.lost.is_none());
        Self { within: if has_mirrors { CATCH_UP_WITHIN.min(timeout) } else { Duration::ZERO } }
    }

    /// The pause before the next request, or `None` if the command fails. `refusal` is the coordinator's numbered message.
    #[must_use]
    pub fn pause_after(self, refusal: &str, elapsed: Duration) -> Option<Duration> {
        let is_early = refusal.starts_with(&format!("{} ", ErrorCode::RegionNotReady.code()));
        (is_early && elapsed < self.within).then_some(ASK_EVERY)
    }
}

/// Whether a group has its voters in the active region, and its mirrors in the other.
/// A node that is down does not count, as long as a majority is left.
fn is_ready(directory: &Directory, observed: &Observed, shard: &ShardEntry) -> bool {
    let has_voters = observed.leader(shard).is_some_and(|(_, leader)| {
        shard.staying().all(|it| leader.voters.contains(&it.id) || observed.live(it.node).is_none())
    });
    if !has_voters || directory.is_displaced(shard) || directory.is_handing_over(shard.id) {
        return false;
    }
    if has_lost_region(directory) || shard.id == DIRECTORY {
        return true;
    }

    let copy = ShardCopy::of(directory, observed, shard);
    let down = copy.mirrors.iter().filter(|(it, _)| observed.live(it.node).is_none()).count();
    copy.current + down >= copy.wanted && 2 * copy.current > copy.wanted
}

/// What a command still waits for. `transfer` returns the progress of a state transfer, if there is one.
pub fn obstacle(
    directory: &Directory,
    observed: &Observed,
    transfer: &dyn Fn() -> Option<String>,
) -> Option<String> {
    directory.standby()?;
    let count = directory.shards.values().filter(|it| !is_ready(directory, observed, it)).count();
    if count == 0 {
        return None;
    }

    let mut plan = balancer::plan(directory, observed);
    let detail = transfer().or(plan.waits.pop()).or(plan.next.map(|step| step.reason)).unwrap_or_default();
    Some(format!("{count} of {} groups are not ready: {detail}", directory.shards.len()))
}
