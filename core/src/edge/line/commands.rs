//! The commands that only the line protocol has.

use alloc::format;

use super::parse::LineCommand;
use crate::edge::auth::{Right, User};
use crate::edge::command::{RoomMethod, Since};
use crate::edge::refusal::Refusal;
use crate::edge::session::Waiting;
use crate::edge::{Edge, text};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects};
use crate::types::ConnectionId;
use crate::wire::chat::Command as ChatCommand;
use crate::wire::rooms::Action;

const HELP: &[&str] = &[
    "login TOKEN [FLOOR] log in; FLOOR is the number that `floor` printed on another connection",
    "refresh TOKEN       replace your token before it expires",
    "floor               print your read floor; pass it to the next login to never see older state",
    "join ROOM           join a room, creating it if necessary",
    "switch ROOM         leave the current room and join another",
    "send TEXT           send a message to the room you joined last",
    "send-key KEY TEXT   send with an idempotency key (32 hexadecimal digits); safe to retry",
    "reply SEQ TEXT      reply to message SEQ, in its thread",
    "erase N             erase the content of your message N",
    "users               list the users in the room",
    "history [N]         show the last N messages",
    "history from SEQ [N]     show N messages starting at SEQ; also before SEQ, around SEQ",
    "history since TIME [N]   the same by Unix time in nanoseconds; also until TIME",
    "thread SEQ [N]      show the last N replies to message SEQ",
    "thread SEQ from N   show replies starting at the N-th; also before, around, since, until",
    "timestamps on|off   show the time (UTC) before each message",
    "leave [ROOM]        leave a room",
    "exit                close the connection",
];
const HELP_NAME: &str = "name NAME           choose your name";

impl Edge {
    pub(super) fn serve_line(
        &mut self,
        connection: ConnectionId,
        command: LineCommand<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        match command {
            LineCommand::Common(method) => self.serve(connection, 0, method, effects)?,
            LineCommand::Join { room, leaves } => {
                let shard = self.route(self.user(connection)?.tenant, room)?;
                self.on_shard(shard, |edge| edge.join(connection, room, leaves, effects))?;
            }
            LineCommand::Name(name) => {
                if !self.config.demo {
                    return Err(Refusal::because(ErrorCode::Forbidden, "your token decides your name"));
                }
                let user =
                    User::demo(name).map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause))?;
                self.log_in(connection, 0, user, effects)?;
            }
            LineCommand::Timestamps(is_on) => {
                if let Some(line) = self.line_state(connection) {
                    line.is_timed = is_on;
                }
                self.notice(connection, if is_on { "* timestamps on" } else { "* timestamps off" }, effects);
            }
            LineCommand::Floor => {
                self.user(connection)?;
                let floors = &self.connections[&connection].floors;
                let others = floors.others().iter().filter(|(shard, _)| *shard != self.config.shard);
                let floor = others.fold(format!("{}", floors.of(self.config.shard)), |text, (shard, op)| {
                    format!("{text},{}:{op}", shard.0)
                });
                let notice =
                    format!("* floor {floor}: `login TOKEN {floor}` on any edge shows nothing older");
                self.notice(connection, &notice, effects);
            }
            LineCommand::Help => {
                for line in self.config.demo.then_some(&HELP_NAME).into_iter().chain(HELP) {
                    self.notice(connection, line, effects);
                }
            }
            LineCommand::Exit => {
                self.notice(connection, "* bye", effects);
                self.close(connection, CloseCode::DONE, effects);
            }
        }
        Ok(())
    }

    /// Opens the room. The subscription follows when the shard has answered.
    fn join(
        &mut self,
        connection: ConnectionId,
        room: &str,
        leaves: bool,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let user = self.user(connection)?;
        let previous = self.current_room(connection).filter(|previous| leaves && **previous != *room);
        let is_joined = self.subscribed_room(connection, room).is_some();
        user.require(room, Right::Read)?;
        if !is_joined && user.authorize(room, &RoomMethod::Open).is_err() {
            // A reader may join a room that exists.
            self.subscribe(connection, 0, room, (Since::Now, 0), false, effects);
        } else if !is_joined {
            let command = ChatCommand::RoomOpen { tenant: user.tenant, room, user: &user.name };
            self.submit(connection, 0, Waiting::Join, &user, Action::Plain(command))?;
        }
        if let Some(previous) = previous {
            self.leave(connection, 0, &previous, effects)?;
        }
        if let Some(line) = self.line_state(connection) {
            line.room = Some(room.into());
        }
        if is_joined {
            self.notice(connection, &format!("* joined {room}"), effects);
        }
        Ok(())
    }

    pub(in crate::edge) fn notice(
        &mut self,
        connection: ConnectionId,
        line: &str,
        effects: &mut EdgeEffects,
    ) {
        self.frame_for(connection, |out, _| text::text(out, line), effects);
    }
}
