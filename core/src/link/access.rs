//! The roles of a key, and the frames that each role may send.

use alloc::vec::Vec;

use super::Rejection;
use crate::shard::map::{DIRECTORY, DIRECTORY_ROOM, RANGES_ROOM, SYSTEM};
use crate::types::{Address, EdgeId, ReplicaId, ShardId};
use crate::wire::chat::Command as ChatCommand;
use crate::wire::codec::Reader;
use crate::wire::entry::REQUEST_HEADER;
use crate::wire::frame::{Command, Frame};
use crate::wire::rooms::{Action, RoomCommand};

/// What the configuration allows the holder of a key to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The replicas that it may act as: at most one per shard.
    pub replicas: Vec<(ShardId, ReplicaId)>,
    /// It may submit and read messages on behalf of users.
    pub edge: bool,
    /// It may change membership, leadership and retention, and erase any message.
    pub operator: bool,
}

impl Grant {
    /// Checks a frame from the key's holder, whose edge or operator session has the id `edge`.
    /// `owner` is the address that the key must have: the sender's own, or that of the node on which it is placed.
    pub(super) fn check(
        &self,
        edge: Option<EdgeId>,
        frame: &Frame,
        owner: Option<Address>,
    ) -> Result<(), Rejection> {
        let sender = frame.header.from().ok_or(Rejection::Malformed)?;
        let owns_sender = match owner.unwrap_or(sender) {
            Address::Replica { shard, replica } => self.replicas.contains(&(shard, replica)),
            Address::Edge(id) => edge == Some(id),
        };
        if !owns_sender {
            return Err(Rejection::Sender(sender));
        }
        let is_allowed = match sender {
            Address::Replica { .. } => true,
            Address::Edge(_) => self.allows_client_frame(frame),
        };
        if is_allowed { Ok(()) } else { Err(Rejection::Role(frame.header.command())) }
    }

    /// Whether the roles allow a frame that is sent by an edge or an operator session.
    #[must_use]
    pub fn allows_client_frame(&self, frame: &Frame) -> bool {
        match frame.header.command() {
            _ if frame.header.shard.get() == DIRECTORY.0 && !self.operator => false,
            Command::Reconfigure | Command::HandOver => self.operator,
            Command::Request => self.operator || (self.edge && !has_operator_command(frame.body())),
            Command::PingClient | Command::Query => self.operator || self.edge,
            Command::Follow | Command::Signal => self.edge,
            _ => false,
        }
    }
}

fn is_placement_room(action: &Action<'_>) -> bool {
    let subject = action.subject();
    subject.tenant == SYSTEM
        && [RANGES_ROOM, DIRECTORY_ROOM].iter().any(|prefix| subject.room.starts_with(prefix))
}

/// Stops at the first malformed command, as the state machine does.
fn has_operator_command(request: &[u8]) -> bool {
    let mut reader = Reader::new(request.get(REQUEST_HEADER..).unwrap_or_default());
    core::iter::from_fn(|| RoomCommand::decode(&mut reader).ok()).any(|command| match command.action {
        _ if is_placement_room(&command.action) => true,
        Action::Plain(ChatCommand::Retain(_)) | Action::Grow(_) | Action::Split(..) => true,
        Action::Plain(ChatCommand::Erase(erase)) => erase.now || erase.user != erase.author,
        Action::Moderate(erase) => erase.now,
        Action::Plain(_)
        | Action::Entry(..)
        | Action::Delete(..)
        | Action::Read(..)
        | Action::Revoke(..)
        | Action::Person(..)
        | Action::Global(..)
        | Action::Attachment(..)
        | Action::TrackChanges => false,
    })
}
