//! Hiding a room, and its level of notification.

use alloc::vec::Vec;

use crate::chat::rows::Claim;
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::wire::people::Hiding;
use crate::wire::rooms::Subject;

impl Chat {
    pub(in crate::chat) fn set_inbox(
        &mut self,
        turn: Turn,
        Subject { tenant, room, user }: Subject<'_>,
        hiding: Option<Hiding>,
        is_silenced: Option<bool>,
        only_mentions: Option<bool>,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let id = self.find_room(turn, tenant, room)?;
        if !self.reader(id, user, false)?.role.is_member() {
            return Err(ErrorCode::NotMember);
        }
        self.check_row_space(Claim::Ordinary)?;

        let hidden_below = hiding.map(|hiding| match hiding {
            Hiding::Off => 0,
            Hiding::On => u64::MAX,
            Hiding::UntilMessage => self.ordinal(id) + 1,
        });

        self.change_personal(id, user, feed, &|personal| {
            personal.hidden_below = hidden_below.unwrap_or(personal.hidden_below);
            personal.is_silenced = is_silenced.unwrap_or(personal.is_silenced);
            personal.only_mentions = only_mentions.unwrap_or(personal.only_mentions);
        });
        Ok(())
    }
}
