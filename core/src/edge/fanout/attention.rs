//! Subscriptions in the background, the mentions of live entries, and the pushes of a user's thread markers.

use super::Fanout;
use crate::edge::api::{Push, Reply, ReplyTo, Served};
use crate::edge::cursors::SubscriptionState;
use crate::errors::ErrorCode;
use crate::io::Transport;
use crate::types::{ConnectionId, TenantId};
use crate::wire::attention::{Mentioned, ThreadRead};

impl Fanout<'_> {
    /// Handles the command `attention`.
    pub(crate) fn set_attention(&mut self, to: ReplyTo, room: &str, is_background: bool) -> Served {
        let user = self.connections.user(to.connection)?;
        let found = self.rooms.subscription(&self.connections[&to.connection], room);
        let at = found.ok_or(ErrorCode::NotSubscribed)?.room;

        let subscription = self.connections.subscription(to.connection, at).expect("found");
        let was_background = core::mem::replace(&mut subscription.presence.is_background, is_background);
        if subscription.is_open() && was_background != is_background {
            self.count_attention(to.connection, at, &user.name, is_background);
        }

        self.connections.reply(self.env, to, &Reply::Empty);
        Ok(())
    }

    /// Remembers whom a room's next entry mentions. That entry may be in the next frame.
    pub(crate) fn expect_mentions(&mut self, tenant: TenantId, room: &str, mentioned: Mentioned) {
        if let Some(at) = self.rooms.find_on(self.upstream.id, tenant, room) {
            self.rooms.get_mut(at).expect("found").mentioned = Some(mentioned.into());
        }
    }

    /// Pushes a marker to a connection of its user, if that subscribes to the room or to the thread.
    pub(crate) fn push_thread_marker(&mut self, to: ConnectionId, at: usize, marker: ThreadRead, op: u64) {
        // The count includes the replies that still wait for a pass.
        self.deliver_queued(at, &[to]);

        let Some(mut client) =
            self.connections.get_mut(&to).filter(|it| it.transport() == Transport::WebSocket)
        else {
            return;
        };
        let has_space = client.queued() < self.env.config.limits.send_queue as usize;
        let Some(subscription) = client.subscription(at).filter(|it| it.is_open()) else { return };
        if subscription.epoch != marker.epoch || ![0, marker.thread].contains(&subscription.thread) {
            return;
        }

        if has_space {
            client.floors.raise(self.upstream.id, op);
            self.connections.push(self.env, to, &self.rooms.name(at), Push::ThreadRead(marker));
        } else {
            // The `live` that follows tells the client that it may have missed a marker.
            subscription.state = SubscriptionState::CatchingUp;
            client.touch();
        }
    }
}
