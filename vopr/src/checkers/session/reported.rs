//! The `conduct` checker (I55) judges a client's frames and calls. The `views` checker (I56) judges its timelines and
//! inboxes. Their rules are in `io-sim/src/workload/views`.
//!
//! Those rules need a client's frames and the SDK's values, and an audit must know when its views are right. The
//! workload therefore applies them, and reports what they find.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::sessions::SessionEvent;

use crate::checkers::{Checker, violated};

/// Passes on the violations that the workload has found under this name.
#[derive(Debug)]
pub(crate) struct Reported(pub(crate) &'static str);

impl Checker for Reported {
    fn name(&self) -> &'static str {
        self.0
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Session(SessionEvent::Violated { checker, what }) if *checker == self.0 => {
                violated(self.0, what)
            }
            _ => Ok(()),
        }
    }
}
