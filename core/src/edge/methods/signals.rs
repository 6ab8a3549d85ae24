//! The check of a signal's sender, whose state in the room the edge does not always know.

use super::Call;
use crate::edge::api::{Consistency, Served};
use crate::edge::upstream::{Question, Step};
use crate::wire::rooms::RoomQuery;

impl Call<'_> {
    /// Reads the user's state. The router continues with the answer.
    pub(crate) fn check_signal(&mut self, body: &str) -> Served {
        let query = RoomQuery::Info { tenant: self.user.tenant, room: self.room };
        self.ask(self.read_before(Step::Signal(body.into()), Question::Rooms(query), &Consistency::default()))
    }
}
