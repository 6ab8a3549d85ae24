//! Authorization of commands: the acting user, the right that each method needs, and `refresh`.

use alloc::vec::Vec;

use super::{Right, User};
use crate::edge::command::RoomMethod;
use crate::edge::connection::SubscriptionState;
use crate::edge::refusal::Refusal;
use crate::edge::rooms::write_lost;
use crate::edge::{Edge, text};
use crate::errors::ErrorCode;
use crate::io::{EdgeEffects, Transport};
use crate::types::ConnectionId;

impl User {
    /// Refuses unless the token has the right in the room.
    pub(in crate::edge) fn require(&self, room: &str, right: Right) -> Result<(), Refusal> {
        let cause = match right {
            Right::Read => "the token lacks the right `read` in this room",
            Right::Write => "the token lacks the right `write` in this room",
            Right::Manage => "the token lacks the right `manage` in this room",
        };
        if self.may(room, right) { Ok(()) } else { Err(Refusal::because(ErrorCode::Forbidden, cause)) }
    }

    /// Refuses a method that the token does not allow in the room.
    pub(in crate::edge) fn authorize(&self, room: &str, method: &RoomMethod<'_>) -> Result<(), Refusal> {
        match method {
            RoomMethod::Managed(method) => self.require(room, method.right(&self.name)),
            // `may_signal` decides on signals.
            RoomMethod::Unsubscribe | RoomMethod::Signal(_) => Ok(()),
            RoomMethod::Open if self.may(room, Right::Manage) => Ok(()),
            RoomMethod::Open | RoomMethod::Publish(_) | RoomMethod::Erase { .. } => {
                self.require(room, Right::Write)
            }
            RoomMethod::Subscribe { .. } | RoomMethod::History { .. } | RoomMethod::Presence { .. } => {
                self.require(room, Right::Read)
            }
        }
    }
}

impl Edge {
    /// The user that a command runs as: the connection's, or the one that a server token names with `as`.
    pub(in crate::edge) fn acting_user(
        &self,
        connection: ConnectionId,
        acting: Option<&str>,
    ) -> Result<User, Refusal> {
        self.user(connection)?.acting_as(acting)
    }

    /// Replaces a connection's token. After a refusal the previous token stays in force.
    pub(in crate::edge) fn refresh(
        &mut self,
        connection: ConnectionId,
        id: u64,
        token: &str,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let (old, new) = (self.user(connection)?, self.authenticate(token.as_bytes())?);
        if (old.tenant, old.subject(), old.is_server()) != (new.tenant, new.subject(), new.is_server()) {
            let cause = "the new token must have the same user, tenant and `server` claim as the current one";
            return Err(Refusal::because(ErrorCode::Forbidden, cause));
        }
        let user = User { grant: new.grant, ..old };
        let client = self.connections.get_mut(&connection).ok_or(ErrorCode::NotConnected)?;
        self.auth.holders.remove(connection, client.user.as_ref());
        self.auth.holders.add(connection, client.transport, Some(&user));
        client.user = Some(user.clone());
        self.end_forbidden_subscriptions(connection, &user, effects);
        let write = |out: &mut Vec<u8>, transport| {
            if transport == Transport::Line {
                return text::text(out, "* token renewed");
            }
            out.push(b'{');
            text::id(out, id);
            text::text(out, "\"refresh\":{\"user\":");
            text::string(out, &user.name);
            write_expiry(out, user.expires());
            text::text(out, "}}");
        };
        self.frame_for(connection, write, effects);
        Ok(())
    }

    /// Ends the subscriptions that a connection's new token does not allow.
    pub(in crate::edge) fn end_forbidden_subscriptions(
        &mut self,
        connection: ConnectionId,
        user: &User,
        effects: &mut EdgeEffects,
    ) {
        let subscriptions = self.connections.get(&connection).into_iter().flat_map(|it| &it.subscriptions);
        let named = subscriptions
            .filter_map(|one| Some((one.room, one.state, self.rooms.get(one.room)?.name.clone())));
        let forbidden: Vec<_> = named.filter(|(.., name)| !user.may(name, Right::Read)).collect();
        for (room, state, name) in forbidden {
            self.unsubscribe(connection, room);
            if let SubscriptionState::Opening { id, .. } = state {
                self.send_error(connection, id, ErrorCode::Forbidden, effects);
            } else {
                let write =
                    |out: &mut Vec<u8>, transport| write_lost(out, transport, &name, ErrorCode::Forbidden, 0);
                self.frame_for(connection, write, effects);
            }
        }
    }
}

/// Writes the member `expires_at` after another one, unless the token never expires.
pub(in crate::edge) fn write_expiry(out: &mut Vec<u8>, expires: Option<u64>) {
    if let Some(expires) = expires {
        text::text(out, ",\"expires_at\":");
        text::big(out, expires);
    }
}
