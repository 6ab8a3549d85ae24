//! The inputs of the [verdict](tigerchat_core::directory::health): this node's own view, and the answers of the others.
//!
//! Invariant: the probes, systemd and `tigerctl` all read the view that the main loop has published last.

mod abandoned;
mod own;
mod status;
mod survey;

use serde_json::Value;
use tigerchat_core::directory::health::{Finding, Verdict};
use tigerchat_runtime::json::object_of;
use tigerchat_runtime::object;

pub use self::abandoned::{abandoned_files, forget_unlisted, report_unlisted};
pub use self::own::Observer;
pub(crate) use self::own::Own;
pub use self::status::presence;
pub(crate) use self::survey::{Survey, verdict};

/// The members that `/health` and `tigerctl status --json` share.
pub fn to_json(verdict: &Verdict) -> Value {
    let lines = |findings: &[Finding]| findings.iter().map(ToString::to_string).collect::<Value>();
    let finding = |it: &Finding| object!({"state": it.state.name(), "cause": it.cause, "text": it.text, "remedy": it.remedy});
    let ready = verdict.ready.iter().map(|name| (name, "ready"));
    object!({
        "state": verdict.state.name(),
        "summary": verdict.summary,
        "problems": lines(&verdict.problems),
        "advice": lines(&verdict.advice),
        "findings": verdict.problems.iter().map(finding).collect::<Value>(),
        "advice_findings": verdict.advice.iter().map(finding).collect::<Value>(),
        "readiness": object_of(ready.chain(verdict.unready.iter().map(|(name, it)| (name, it.cause)))),
        "leaders": object_of(verdict.leaders.iter().map(|(shard, node)| (shard.0.to_string(), node.clone()))),
    })
}
