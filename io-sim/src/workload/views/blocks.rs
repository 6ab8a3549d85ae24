//! An application's blocks. A change without a reply may hold on only some shards, until the application repeats it.

use std::cell::Cell;
use std::rc::Rc;

use serde_json::json;
use tigerchat_client_sim::Commands;

use super::app::App;
use super::turn::Turn;
use super::{BACKEND, TENANT, USERS};

pub(super) struct BlockChange {
    user: &'static str,
    is_on: bool,
    is_confirmed: Rc<Cell<bool>>,
}

impl App {
    pub(super) fn change_blocks(&mut self, turn: &mut Turn<'_, '_>) {
        let others = Vec::from_iter(USERS.into_iter().chain([BACKEND]).filter(|it| *it != self.name));
        let user = turn.pick(&others);
        let is_on = turn.percent(63);
        self.set_block(turn, user, is_on);
    }

    /// Repeats the oldest change without a reply. It does so only for a stale copy, because its push also repairs views.
    pub(super) fn repeat_block_change(&mut self, turn: &Turn<'_, '_>) {
        self.block_changes.retain(|it| !it.is_confirmed.get());
        let is_busy = self.calls.has("block") || self.calls.has("unblock");
        if self.block_changes.is_empty() || is_busy || !turn.world.has_stale_block_copy(TENANT) {
            return;
        }

        let BlockChange { user, is_on, .. } = self.block_changes.remove(0);
        self.set_block(turn, user, is_on);
    }

    fn set_block(&mut self, turn: &Turn<'_, '_>, user: &'static str, is_on: bool) {
        let method = if is_on { "block" } else { "unblock" };
        if self.calls.has(method) {
            return;
        }

        let is_confirmed = Rc::new(Cell::new(false));
        self.block_changes.push(BlockChange { user, is_on, is_confirmed: is_confirmed.clone() });
        self.call(turn, method, json!({"user": user}), |client| {
            let reply = if is_on { client.block(user) } else { client.unblock(user) };
            async move { reply.await.inspect(|_| is_confirmed.set(true)) }
        });
    }
}
