//! The wait of messages for a room's slow mode, during which edits and handshakes overtake them.
//!
//! Invariant: a ciphertext is discarded only if the server has refused the only attempt to send it.

use super::Room;
use super::outbox::Item;
use crate::SECOND;
use crate::api::Event;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::failure::{Cause, Failure};

#[derive(Default)]
pub(super) struct SlowMode {
    /// No attempt to send the current ciphertext has ended yet.
    pub(super) is_first_attempt: bool,
    /// No message is encrypted before this time.
    until: u64,
}

fn is_message(item: &Item) -> bool {
    item.draft.body.is_some() && !item.draft.is_edit
}

impl<C: Crypto> Room<C> {
    /// Takes the temporary failure of a write.
    pub(crate) fn on_delay(&mut self, cx: &mut Context<C>, error: &Failure) {
        if let Some(item) = self.outbox.first().filter(|_| !error.is(Cause::Unanswered)) {
            cx.emit(Event::Waiting { id: item.id.clone(), error: error.clone() });
        }

        if std::mem::take(&mut self.writing.slow_mode.is_first_attempt) && error.name == "slow_mode" {
            self.writing.slow_mode.until = cx.now.saturating_add(error.retry_after_ms.max(SECOND));
            self.discard_ciphertext(cx);
        }
    }

    /// Moves the drafts that need not wait to the front. Returns whether the first draft can be sent.
    pub(super) fn choose_draft(&mut self, cx: &mut Context<C>) -> bool {
        if !self.outbox.first().is_some_and(is_message) || cx.is_due(self.writing.slow_mode.until) {
            return !self.outbox.is_empty();
        }
        if self.outbox.values().all(is_message) {
            return false;
        }

        let messages = Vec::from_iter(std::iter::from_fn(|| self.outbox.take(&is_message)));
        for message in messages {
            assert!(message.call.is_none(), "a ciphertext is never overtaken");
            self.outbox.push(message);
        }
        true
    }
}
