//! The `claims` checker (I07; H02, H03, H04, H10). When a replica sends a frame, the view, log_view and
//! entries that the frame claims would survive a power loss. A do_view_change also neither nacks an entry
//! that its sender acknowledged nor understates its log_view (H02, H27, H32).

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::wire::frame::Command;

use crate::checkers::{Checker, violated};

const NAME: &str = "claims";

#[derive(Debug, Default)]
pub struct Claims;

impl Checker for Claims {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        let What::Claimed { replica, command, view, log_view, disk, missing, denied } = seen.what else {
            return Ok(());
        };
        let claim =
            |what: String| violated(NAME, format!("replica {} sent {command:?}, but {what}", replica.0));
        let Some((disk_view, disk_log_view)) = disk else {
            return claim("its disk has no valid superblock".into());
        };
        if view > disk_view {
            return claim(format!("it claims view {view} while its disk has view {disk_view}"));
        }
        if log_view > disk_log_view {
            return claim(format!(
                "it claims log_view {log_view} while its disk has log_view {disk_log_view}"
            ));
        }
        if command == Command::DoViewChange && log_view < disk_log_view {
            return claim(format!(
                "it understates its log_view as {log_view} while its disk has {disk_log_view}"
            ));
        }
        if let Some(op) = denied {
            return claim(format!("it nacks op {op}, which it acknowledged in log_view {log_view}"));
        }
        missing.map_or(Ok(()), |op| claim(format!("it claims op {op}, which is not durable on its disk")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    fn changed(change: impl Fn(&mut What)) -> Case {
        let mut case = Case::valid();
        assert_eq!(case.verdict::<Claims>(), Ok(()));
        case.change(|what| {
            if matches!(what, What::Claimed { .. }) {
                change(what);
            }
        });
        case
    }

    #[test]
    fn h03_a_view_announced_before_it_is_durable_is_found() {
        let case = changed(|what| {
            if let What::Claimed { view, .. } = what {
                *view += 1;
            }
        });
        case.violates::<Claims>("sent PrepareOk, but it claims view 1 while its disk has view 0");
    }

    #[test]
    fn h10_a_log_announced_before_it_is_durable_is_found() {
        let case = changed(|what| {
            if let What::Claimed { view, log_view, disk, .. } = what {
                (*view, *log_view, *disk) = (1, 1, Some((1, 0)));
            }
        });
        case.violates::<Claims>("it claims log_view 1 while its disk has log_view 0");
    }

    #[test]
    fn h04_an_entry_that_is_acknowledged_before_it_is_durable_is_found() {
        let case = changed(|what| {
            if let What::Claimed { missing, .. } = what {
                *missing = Some(3);
            }
        });
        case.violates::<Claims>(
            "replica 1 sent PrepareOk, but it claims op 3, which is not durable on its disk",
        );
    }

    #[test]
    fn h02_an_understated_log_view_is_found() {
        let case = changed(|what| {
            if let What::Claimed { command, view, disk, .. } = what {
                (*command, *view, *disk) = (Command::DoViewChange, 2, Some((2, 1)));
            }
        });
        case.violates::<Claims>(
            "sent DoViewChange, but it understates its log_view as 0 while its disk has 1",
        );
    }

    #[test]
    fn h27_a_nack_of_an_acknowledged_entry_is_found() {
        let case = changed(|what| {
            if let What::Claimed { command, denied, .. } = what {
                (*command, *denied) = (Command::DoViewChange, Some(3));
            }
        });
        case.violates::<Claims>("it nacks op 3, which it acknowledged in log_view 0");
    }

    #[test]
    fn a_replica_that_would_not_open_any_more_is_found() {
        let case = changed(|what| {
            if let What::Claimed { disk, .. } = what {
                *disk = None;
            }
        });
        case.violates::<Claims>("its disk has no valid superblock");
    }
}
