//! A foreign edge that sends valid frames with undecodable commands (H49).

use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::{Address, EdgeId};
use tigerchat_core::wire::entry::{RequestHeader, RequestKind};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::{FromBytes, IntoBytes};

use crate::operator::membership::id_of;
use crate::world::process::Bytes;
use crate::world::{CLUSTER, SHARD, World};

const ID: EdgeId = EdgeId(4);
/// The maximum length of its commands, in bytes.
const LONGEST: u64 = 90;

#[derive(Debug, Default)]
pub(super) struct ForeignEdge {
    session: u64,
    /// The number of its last request.
    number: u64,
}

impl ForeignEdge {
    /// Reads its replies from outgoing frames, since it has no process to receive them.
    pub(super) fn observe_frame(&mut self, to: Address, command: Command, bytes: &Bytes) {
        let header = FrameHeader::read_from_prefix(bytes).ok().filter(|_| to == Address::Edge(ID));
        if let (Some((header, _)), Command::Reply) = (header, command) {
            self.session = self.session.max(header.session());
        }
    }
}

impl World<'_> {
    /// Registers until it has a session, then sends random commands in it.
    pub(super) fn step_foreign_edge(&mut self) {
        let Some(primary) = self.primary() else { return };
        let ForeignEdge { session, number } = self.drill.foreign_edge;
        let (kind, number) =
            if session == 0 { (RequestKind::Register, 0) } else { (RequestKind::Commands, number + 1) };
        self.drill.foreign_edge.number = number;
        let len = if session == 0 { 0 } else { self.random.within(1..=LONGEST) };
        let mut commands: Vec<u8> = (0..len).map(|_| self.random.u64().to_le_bytes()[0]).collect();
        if let Some((length, rest)) = commands.split_first_chunk_mut::<4>() {
            // A correct length prefix makes decoding fail on the contents.
            *length = u32::try_from(rest.len()).expect("short").to_le_bytes();
        }
        let request = RequestHeader {
            client: ID.0.into(),
            session: session.into(),
            number: number.into(),
            size: u32::try_from(commands.len()).expect("short").into(),
            kind: (kind as u32).into(),
            digest: RequestHeader::digest_of(&commands).into(),
        };
        let pool = Pool::new(&[Class { size: 256, count: 1 }]);
        let mut payload = pool.draft(256).expect("its only buffer");
        payload.extend(&[request.as_bytes(), &commands].concat()).expect("both are short");
        let header = FrameHeader::new(Command::Request, CLUSTER, SHARD);
        let mut frame = Frame { header, payload: Some(payload.seal()) };
        let to = Address::Replica { shard: SHARD, replica: id_of(primary) };
        frame.seal(Address::Edge(ID), to, 1, self.events);
        let bytes = [frame.header.as_bytes(), frame.body()].concat();
        let edge = self.replicas();
        self.send(edge, to, Command::Request, bytes.into());
    }
}
