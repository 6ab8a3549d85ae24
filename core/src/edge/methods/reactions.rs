//! The method `react`.

use super::Call;
use super::messages::intact_message;
use crate::edge::api::{Reaction, Served};
use crate::edge::upstream::{Answer, Step};
use crate::wire::chat::{AnswerHead, Key};
use crate::wire::rooms::Change;

impl Call<'_> {
    pub(crate) fn react(&mut self, reaction: Reaction, key: Option<Key>) -> Served {
        let (key, seq) = (self.key(key), reaction.seq);
        self.look_up(Step::React(reaction, key), seq, 1)
    }

    pub(super) fn submit_reaction(&mut self, reaction: Reaction, key: Key, answer: Answer<'_>) -> Served {
        intact_message(&answer)?;
        let (Reaction { seq, ref emoji, is_on }, AnswerHead { epoch, head, .. }) = (reaction, answer.head);
        self.submit_change(key, seq, Change::React { epoch, head, emoji, is_on })
    }
}
