//! The verdict on the cluster, as gauges for the alerts.

use tigerchat_core::directory::health::{State, Verdict};

use super::snapshot::Snapshot;

pub(crate) fn collect_verdict(out: &mut Snapshot, verdict: &Verdict) {
    for state in State::ALL {
        let help = "1 for the state that this node finds the cluster in.";
        out.add("cluster_state", help, &[("state", &state.name())], state == verdict.state);
    }
}
