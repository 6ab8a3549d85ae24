//! The `encrypted-integrity` checker (I87): a text is shown only as its author has sent it, and nothing blocks the room.

use tigerchat_e2ee_core::Text;

use super::{Ledger, Position, Verdict, authors, number_of, require};

pub(super) const NAME: &str = "encrypted-integrity";

pub(crate) fn check_progress(holds: bool, what: impl FnOnce() -> String) -> Verdict {
    require(NAME, holds, what)
}

impl Ledger {
    /// A fork can lose the acknowledged entry, and keep an earlier attempt that had no reply.
    fn excuses_other_attempt(&self, sent: &Position) -> bool {
        self.excuses((sent.point.forks < self.forks).then_some("device-reads-earlier-attempt"))
    }

    pub(super) fn check_authentic(&self, text: &Text) -> Verdict {
        let Some(body) = &text.body else { return Ok(()) };
        authors::check(text, body)?;
        if authors::impostor_of(body).is_some() {
            return Ok(());
        }

        let is_authentic = number_of(body).and_then(|at| self.drafts.get(at)).is_some_and(|it| {
            let may_be_here =
                |sent: &Position| sent.point.seq == text.seq || self.excuses_other_attempt(sent);
            let is_in_place = it.position.as_ref().is_none_or(may_be_here) || self.excuses_repeat(it);
            is_in_place
                && (&it.author, it.draft.parent, it.draft.is_edit)
                    == (&text.author, text.parent, text.message != text.seq)
        });
        require(NAME, is_authentic, || format!("nobody has sent {text:?}"))
    }
}
