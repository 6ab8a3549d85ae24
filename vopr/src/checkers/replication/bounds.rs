//! The `bounds` checker (I21). Every queue and table of a replica or edge stays within its limit.

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::metrics::Load;

use crate::checkers::{Checker, violated};
use crate::tell::name_of;

const NAME: &str = "bounds";

#[derive(Debug, Default)]
pub struct Bounds;

impl Checker for Bounds {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match seen.what {
            What::Fuller { at, load: Load { what, holds, limit } } if holds > limit => {
                violated(NAME, format!("{}: {what}: {holds}, the limit is {limit}", name_of(at)))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn a_queue_beyond_its_limit_is_found() {
        let mut case = Case::valid();
        assert_eq!(case.verdict::<Bounds>(), Ok(()));
        case.change(|what| {
            if let What::Fuller { load, .. } = what {
                load.holds = load.limit + 1;
            }
        });
        case.violates::<Bounds>("replica 0: sessions: 9, the limit is 8");
    }
}
