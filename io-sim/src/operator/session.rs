//! An operator's session, through which it submits commands without being an edge.
//!
//! The operator sends to the primary over the links of an edge, or of a replica if that edge is cut off. It
//! reads the outcome from the primary's session table.
//!
//! Invariant: a request keeps its number until it is known to be executed, so it executes once per session.

use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::{Address, EdgeId};
use tigerchat_core::vsr::edges::sessions::Sessions;
use tigerchat_core::wire::entry::{RequestHeader, RequestKind};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::IntoBytes;

use crate::world::World;
use crate::world::network::Place;

/// The progress of an operator's requests.
#[derive(Debug)]
pub(crate) struct OperatorSession {
    client: EdgeId,
    /// The session and request number of the pending request.
    asked: Option<(u64, u64)>,
    /// The same for the last executed request, which a new primary may not know yet.
    done: Option<(u64, u64)>,
    /// The latest request was also sent in an earlier session, which may have executed it.
    pub(crate) was_resent: bool,
}

/// The operator's next action.
#[derive(Debug)]
pub(crate) enum Next {
    /// Send a request of this kind, with this session and request number.
    Send(RequestKind, (u64, u64)),
    /// The request was executed. Holds its outcomes if the primary still has them.
    Executed(Vec<u8>),
}

impl OperatorSession {
    pub(crate) fn of(client: EdgeId) -> Self {
        Self { client, asked: None, done: None, was_resent: false }
    }

    /// Decides from the primary's session table.
    pub(crate) fn next(&mut self, sessions: &Sessions) -> Next {
        let Some(known) = sessions.of_client(self.client.0) else {
            return Next::Send(RequestKind::Register, (0, 0));
        };
        let (session, executed) = (known.session, known.number);

        // A primary that replays its log can show an earlier session, whose next outcome is that of an earlier command.
        if self.asked.or(self.done).is_some_and(|(latest, _)| session < latest) {
            return Next::Send(RequestKind::Register, (0, 0));
        }

        let of_this =
            |one: Option<(u64, u64)>| one.filter(|(of, _)| *of == session).map(|(_, number)| number);
        let (asked, done) = (of_this(self.asked), of_this(self.done));
        let number = asked.unwrap_or_else(|| done.unwrap_or(executed) + 1);
        if number <= executed {
            (self.asked, self.done) = (None, Some((session, number)));
            return Next::Executed(
                known.reply(number).map(|reply| reply.outcomes.clone()).unwrap_or_default(),
            );
        }
        self.was_resent = self.asked.is_some_and(|(of, _)| of != session || self.was_resent);
        self.asked = Some((session, number));
        Next::Send(RequestKind::Commands, (session, number))
    }
}

impl World<'_> {
    /// Sends a request to the primary, over the links of the edge `via` if that reaches it.
    pub(crate) fn send_operator_request(
        &mut self,
        operator: &OperatorSession,
        (via, primary): (Place, Place),
        (kind, (session, number)): (RequestKind, (u64, u64)),
        commands: &[u8],
    ) {
        let commands = if kind == RequestKind::Register { &[] } else { commands };
        let header = RequestHeader {
            client: operator.client.0.into(),
            session: session.into(),
            number: number.into(),
            size: u32::try_from(commands.len()).expect("one command").into(),
            kind: (kind as u32).into(),
            digest: RequestHeader::digest_of(commands).into(),
        };
        let payload = [header.as_bytes(), commands].concat();
        let other = self.core.iter().copied().find(|place| *place != primary);
        let via = other.filter(|_| self.network.is_cut(via, primary)).unwrap_or(via);
        self.send_operator_frame(operator.client, via, primary, Command::Request, &payload);
    }

    /// Sends an edge's frame to a replica, over the links of `via`.
    pub(crate) fn send_operator_frame(
        &mut self,
        client: EdgeId,
        via: Place,
        replica: Place,
        command: Command,
        payload: &[u8],
    ) {
        let pool = Pool::new(&[Class { size: payload.len().max(1).next_multiple_of(512), count: 1 }]);
        let payload = (!payload.is_empty()).then(|| {
            let mut draft = pool.draft(payload.len()).expect("its only buffer");
            draft.extend(payload).expect("the buffer has its size");
            draft.seal()
        });

        let shard = self.shard_at(replica);
        let mut frame = Frame { header: FrameHeader::new(command, self.config.cluster, shard), payload };
        let to = Address::Replica { shard, replica: self.id_at(replica) };
        frame.seal(Address::Edge(client), to, 1, self.events);

        let bytes = [frame.header.as_bytes(), frame.body()].concat();
        self.send(via, to, command, bytes.into());
    }
}
