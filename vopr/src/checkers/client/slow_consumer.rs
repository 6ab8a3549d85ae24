//! The `slow-consumer` checker (I51). A client that reads at full speed on an intact connection is never
//! closed as a slow consumer, however many users enter or leave its rooms at once.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use tigerchat_core::io::CloseCode;

use crate::checkers::{Checker, violated};

const NAME: &str = "slow-consumer";

#[derive(Debug, Default)]
pub struct SlowConsumer;

impl Checker for SlowConsumer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Closed { user, code: CloseCode::SLOW_CONSUMER, healthy: true } => violated(
                NAME,
                format!("user {} reads at full speed, but was closed as a slow consumer", user.0),
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::UserId;

    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn h55_only_a_slow_or_broken_connection_may_be_closed_as_slow() {
        let (mut case, user) = (Case::valid(), UserId(1));
        case.push_client(ClientEvent::Closed { user, code: CloseCode::SLOW_CONSUMER, healthy: false });
        case.push_client(ClientEvent::Closed { user, code: CloseCode::GOING_AWAY, healthy: true });
        assert_eq!(case.violations(), [""; 0]);
        case.push_client(ClientEvent::Closed { user, code: CloseCode::SLOW_CONSUMER, healthy: true });
        case.violates::<SlowConsumer>("user 1 reads at full speed, but was closed as a slow consumer");
    }
}
