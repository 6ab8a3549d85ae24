//! The `idle` checker (I19, I20). Idle mode neither deposes a healthy primary, nor delays the failover that a publish waits for.
//! No edge is left to rest after a commit.

use std::time::Duration;

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;

use crate::checkers::{Checker, violated};

const NAME: &str = "idle";

/// The edge's wait for a reply, a backup's short timeout with jitter, and a superblock write, with a margin. A backup that
/// stayed idle would take 0.6 to 1.2 s.
const DETECTION_MAX: Duration = Duration::from_millis(700);

#[derive(Debug, Default)]
pub(crate) struct Idle;

impl Checker for Idle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Idled { changed_view: true } => {
                violated(NAME, "an idle shard changed its view without a fault".to_owned())
            }
            ClientEvent::IdleFailover { detection } if *detection > DETECTION_MAX => violated(
                NAME,
                format!(
                    "a publish waited {} ms for an idle shard to miss its primary",
                    detection.as_millis()
                ),
            ),
            // The second heartbeat may precede the notification in the same turn.
            ClientEvent::RestOutdated { heartbeats: 3.. } => violated(NAME, event.to_string()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn h51_a_rest_that_outlasts_a_commit_is_found() {
        let mut case = Case::valid();
        case.push_client(ClientEvent::RestOutdated { heartbeats: 2 });
        assert_eq!(case.violations(), [""; 0]);
        case.push_client(ClientEvent::RestOutdated { heartbeats: 3 });
        case.violates::<Idle>("an edge still rests 3 spaced heartbeats after a commit");
    }

    #[test]
    fn h17_a_view_change_in_a_healthy_idle_shard_is_found() {
        let mut case = Case::valid();
        case.push_client(ClientEvent::Idled { changed_view: false });
        assert_eq!(case.violations(), [""; 0]);
        case.push_client(ClientEvent::Idled { changed_view: true });
        case.violates::<Idle>("an idle shard changed its view without a fault");
    }

    #[test]
    fn h18_a_slow_failover_of_an_idle_shard_is_found() {
        let mut case = Case::valid();
        case.push_client(ClientEvent::IdleFailover { detection: DETECTION_MAX });
        assert_eq!(case.violations(), [""; 0]);
        case.push_client(ClientEvent::IdleFailover { detection: Duration::from_millis(701) });
        case.violates::<Idle>("a publish waited 701 ms for an idle shard to miss its primary");
    }
}
