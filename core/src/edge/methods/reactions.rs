//! The methods `react` and `reactions`.

use alloc::vec::Vec;

use super::Call;
use crate::edge::api::{Consistency, Reaction, ReactionRange, Reply, Served, to_text};
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::{AnswerHead, Key};
use crate::wire::reactions::ReactionsQuery;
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

    #[cold]
    pub(crate) fn reaction_page(&mut self, range: &ReactionRange, read: &Consistency) -> Served {
        let ReactionRange { seq, emoji, ref after, limit } = *range;
        let query = ReactionsQuery { tenant: self.user.tenant, room: self.room, seq, emoji, after, limit };
        self.ask(self.read_before(Step::Reactions, Question::Reactions(query), read))
    }

    #[cold]
    pub(super) fn list_reactions(&mut self, Answer { head, mut items, .. }: Answer<'_>) -> Served {
        let after = items.short().map_err(|_| ErrorCode::Internal)?;
        let after = head.more.then(|| to_text(self.room, after));

        let mut reactions = Vec::new();
        while let Ok(user) = items.short_str() {
            for _ in 0..items.u8().map_err(|_| ErrorCode::Internal)? {
                reactions.push((user, items.short_str().map_err(|_| ErrorCode::Internal)?));
            }
        }
        self.reply(&Reply::Reactions { reactions: &reactions, after: after.as_deref(), at: self.floor() })
    }
}
