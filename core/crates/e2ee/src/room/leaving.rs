//! The end of a device's time in a room: the loss of access, the room's deletion, and the device's removal.

use serde_json::Value;

use super::{Room, Standing};
use crate::api::{Event, Write};
use crate::context::Context;
use crate::crypto::Crypto;
use crate::failure::{Cause, Failure};
use crate::storage::Records;

impl<C: Crypto> Room<C> {
    /// The group stays, because the user may return before it changes.
    pub(super) fn leave(&mut self, cx: &mut Context<C>, error: &Failure) {
        // Other errors may concern only this token.
        let is_gone = matches!(&*error.name, "room_unknown" | "room_deleted" | "not_encrypted");
        let has_lost_access = is_gone || matches!(&*error.name, "not_member" | "banned");
        let forgets = has_lost_access && !self.forgetting.is_empty();
        if has_lost_access && self.is_pinned() && !forgets {
            self.hide_texts(1);
        }

        self.state.is_out = true;
        self.state.is_denied = !has_lost_access;
        self.state.revocations.retain(|_| !has_lost_access);
        for id in self.reading.abandon() {
            self.refuse_once_hidden(cx, id, error);
        }
        self.expire_import(u64::MAX);
        self.give_up(cx, error);

        if forgets {
            self.delete_from_store(cx, error);
        } else {
            self.end_forgetting(cx, &Err(error.clone()));
        }
    }

    /// Whether the log may be that of another deployment's room with the same name and epoch.
    pub(super) fn may_be_foreign(&self, cx: &Context<C>) -> bool {
        let last = &self.state.cluster;
        let has_moved = !last.is_empty() && *last != cx.cluster;
        has_moved && [last, &cx.cluster].into_iter().any(|it| cx.unproven_clusters.contains_key(it))
    }

    /// The server is asked first, so that a room in use is never forgotten.
    pub(crate) fn forget(&mut self, cx: &mut Context<C>, id: String) {
        self.forgetting.push(id);
        self.refresh(cx);
    }

    pub(super) fn end_forgetting(&mut self, cx: &mut Context<C>, outcome: &Result<Value, Failure>) {
        for id in std::mem::take(&mut self.forgetting) {
            cx.done(id, outcome.clone());
        }
    }

    fn delete_from_store(&mut self, cx: &mut Context<C>, error: &Failure) {
        self.fail_drafts(cx, error, &|_| true);
        self.end_write(cx);
        self.drop_texts(cx, 1);
        cx.out.writes.push(Write::Delete { prefix: self.prefix.clone() });

        cx.emit(Event::Unpinned { room: self.name.clone() });
        self.end_forgetting(cx, &Ok(Value::Null));

        *self = Self::load(&self.name, &mut Records::new());
        self.state.is_out = true;
    }

    /// Keeps the cursor and the hidden texts for the next device in this store.
    pub(crate) fn retire_device(&mut self, cx: &mut Context<C>) {
        let basis = self.state.basis;
        self.fail_drafts(cx, &Cause::DeviceRemoved.into(), &|_| true);
        self.forget_group(cx);
        self.repeat_asks(cx);

        self.state.basis = basis;
        if self.state.standing != Standing::NoGroup {
            self.state.standing = Standing::Outside;
        }
    }
}
