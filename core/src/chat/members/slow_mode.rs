//! Slow mode, and the rows that it keeps for guests.

use crate::chat::access::rights::Actor;
use crate::chat::ids::RoomId;
use crate::chat::rows::members::{Guests, Member};
use crate::chat::{Chat, Refusal, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::wire::rooms::Role;

impl Chat {
    /// The last check of a publish. A refusal for slow mode has the milliseconds to wait. A user who is not a
    /// member gets a row here, which remembers the time of their message.
    pub(in crate::chat) fn pass_slow_mode(
        &mut self,
        turn: Turn,
        id: RoomId,
        user: &str,
        actor: &Actor,
    ) -> Result<(), Refusal> {
        let pause = u64::from(self.details(id).slow_s.get()) * SECOND;
        if pause == 0 || actor.role >= Role::Moderator {
            return Ok(());
        }

        let Some(member) = &actor.member else {
            self.sweep_guests(turn, id, Guests::Few);
            self.check_new_member(turn, id)?;
            let mut guest = Member::default();
            guest.row.last_time.set(turn.now);
            self.store_member(id, user, &guest);
            return Ok(());
        };

        match member.row.last_time.get().saturating_add(pause).saturating_sub(turn.now) {
            0 => Ok(()),
            wait => Err(Refusal(ErrorCode::SlowMode, wait.div_ceil(1_000_000))),
        }
    }
}
