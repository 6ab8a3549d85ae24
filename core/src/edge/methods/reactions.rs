//! The method `react`.

use super::Call;
use crate::edge::api::{Reaction, Served};
use crate::edge::upstream::{Answer, Step};
use crate::wire::chat::{AnswerHead, Key};
use crate::wire::rooms::{Change, Finding};

impl Call<'_> {
    pub(crate) fn react(&mut self, reaction: Reaction, key: Option<Key>) -> Served {
        let seq = reaction.seq;
        self.look_up(Step::React(reaction, key), seq, 1)
    }

    pub(super) fn submit_reaction(
        &mut self,
        reaction: Reaction,
        key: Option<Key>,
        answer: Answer<'_>,
    ) -> Served {
        let guard = self.guard_after_read(self.intact_message(&answer).map(|_| Finding::Nothing), key)?;
        let (Reaction { seq, ref emoji, is_on }, AnswerHead { epoch, head, .. }) = (reaction, answer.head);
        self.submit_change(key, seq, Change::React { epoch, head, emoji, is_on }, guard)
    }
}
