//! The `authors` checker (I130). An export or a deletion would search every room that has a text of its user.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;

use crate::checkers::{Checker, violated};

const NAME: &str = "authors";

#[derive(Debug)]
pub(crate) struct Authors;

impl Checker for Authors {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::MissedAuthor(missed) = event else { return Ok(()) };
        violated(NAME, missed.clone())
    }
}
