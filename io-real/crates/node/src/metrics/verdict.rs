//! The verdict on the cluster, as gauges for the alerts.

use tigerchat_core::directory::health::{Fact, Finding, State, Verdict};

use super::snapshot::Snapshot;

pub(crate) fn collect_verdict(out: &mut Snapshot, verdict: &Verdict) {
    for state in State::ALL {
        let help = "1 for the state that this node finds the cluster in.";
        out.add("cluster_state", help, &[("state", &state.name())], state == verdict.state);
    }

    let differs = verdict.advice.iter().any(|advice| advice.cause == Finding::SETTINGS_DIFFER);
    out.add("settings_differ", "1 if a setting that must agree differs between nodes.", &[], differs);
}

/// `facts` are this node's own.
pub(crate) fn collect_facts(out: &mut Snapshot, facts: &[Fact]) {
    let files = |fact: &Fact| if let Fact::AbandonedFiles { names } = fact { names.len() as u64 } else { 0 };
    let help = "Data files on this node that no replica uses, and that erasures do not reach.";
    out.add("abandoned_files", help, &[], facts.iter().map(files).sum::<u64>());
}
