//! Temporary refusals of the commands that edges send for the model's tenants, including those of a user's deletion and
//! the copies of blocks. A real shard gives them only under a load that runs do not have.
//!
//! A command is replaced on its way by one that the shard refuses, and the error is replaced on the way back.
//!
//! Invariant: every copy of a request is changed in the same way, so a refused command has no effect.

use std::collections::BTreeMap;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::{Address, TenantId};
use tigerchat_core::wire::chat::{Command as ChatCommand, OUTCOME};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{Digest, RequestHeader};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use tigerchat_core::wire::rooms::{Action, RoomCommand};
use zerocopy::{FromBytes, IntoBytes};

use super::TENANTS;
use crate::world::World;
use crate::world::process::Act;
use crate::world::random::{Ppm, Random};

/// The share of the model's runs that have them.
const WITH_REFUSALS: Ppm = 400_000;
/// The share of commands that are refused, normally and during a user's deletion.
const REFUSED: Ppm = 50_000;
const REFUSED_IN_DELETION: Ppm = 200_000;

#[derive(Debug)]
pub(super) struct Refuser {
    random: Random,
    /// What is sent in place of each request that has been seen, by its header.
    requests: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// By the digest of the changed request.
    refusals: BTreeMap<u128, Refusal>,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    /// The digest of the edge's own request.
    digest: u128,
    index: usize,
    error: ErrorCode,
}

impl Refuser {
    pub(super) fn sample(random: &mut Random) -> Option<Self> {
        random.chance(WITH_REFUSALS).then(|| Self {
            random: Random::new(random.u64(), "refusals", 0),
            requests: BTreeMap::new(),
            refusals: BTreeMap::new(),
        })
    }

    fn choose_error(&mut self, action: &Action<'_>, deleting: &[TenantId]) -> Option<ErrorCode> {
        let tenant = action.subject().tenant;
        let is_deleting = deleting.contains(&tenant);
        let error = match action {
            _ if !TENANTS.contains(&tenant) => return None,
            Action::Moderate(_) if is_deleting => ErrorCode::TooManyErasures,
            Action::Plain(ChatCommand::Erase(_))
            | Action::Moderate(_)
            | Action::Entry(..)
            | Action::Delete(..)
            | Action::Person(..) => ErrorCode::Overloaded,
            _ => return None,
        };
        self.random.chance(if is_deleting { REFUSED_IN_DELETION } else { REFUSED }).then_some(error)
    }

    /// Perhaps replaces one command of a new request, and returns the changed request.
    fn change_request(
        &mut self,
        mut header: RequestHeader,
        commands: &[u8],
        deleting: &[TenantId],
    ) -> Option<Vec<u8>> {
        let mut reader = Reader::new(commands);
        let mut index = 0;
        let (start, error) = loop {
            let start = commands.len() - reader.rest().len();
            let command = RoomCommand::decode(&mut reader).ok()?;
            if let Some(error) = self.choose_error(&command.action, deleting) {
                break (start, error);
            }
            index += 1;
        };

        // The name is invalid, and makes the digest unique.
        let room = &format!("!{}", self.refusals.len());
        let mut changed = commands[..start].to_vec();
        ChatCommand::RoomOpen { tenant: TENANTS[0], room, user: "-" }
            .encode(&mut changed)
            .expect("a Vec is never full");
        changed.extend(reader.rest());

        let digest = RequestHeader::digest_of(&changed);
        self.refusals.insert(digest, Refusal { digest: header.digest.get(), index, error });
        header.digest = digest.into();
        header.size = u32::try_from(changed.len()).expect("requests are short").into();

        // A backup may forward the changed request. After a second change, its reply would never match at the edge.
        self.requests.insert(header.as_bytes().to_vec(), None);
        Some([header.as_bytes(), &changed].concat())
    }

    /// The payload to send in place of a request's. `deleting` is `None` once no new request may be refused.
    fn on_request(&mut self, payload: &[u8], deleting: Option<&[TenantId]>) -> Option<Vec<u8>> {
        let (header, commands) = RequestHeader::read_from_prefix(payload).ok()?;
        if !self.requests.contains_key(header.as_bytes()) {
            let changed = self.change_request(header, commands, deleting?);
            self.requests.insert(header.as_bytes().to_vec(), changed);
        }
        self.requests[header.as_bytes()].clone()
    }

    /// The payload to send in place of a reply's.
    fn on_reply(&self, header: &mut FrameHeader, payload: &[u8]) -> Option<Vec<u8>> {
        let Refusal { digest, index, error } = *self.refusals.get(&header.request_digest())?;
        header.set_request_digest(digest);

        let mut outcomes = payload.to_vec();
        let code = outcomes[index * OUTCOME..].first_chunk_mut::<4>().expect("each command has an outcome");
        assert_ne!(*code, [0; 4], "the shard has opened a room with an invalid name");
        *code = error.code().to_le_bytes();
        Some(outcomes)
    }
}

/// The sending of a frame with another payload.
fn send_changed(to: Address, header: &FrameHeader, payload: &[u8]) -> Act {
    let pool = Pool::new(&[Class { size: payload.len().next_power_of_two(), count: 1 }]);
    let mut draft = pool.draft(payload.len()).expect("its only buffer");
    draft.extend(payload).expect("it has that size");

    let mut frame = Frame { header: *header, payload: Some(draft.seal()) };
    frame.header.payload_digest = Digest::ZERO;
    frame.seal(header.from().expect("a process sent it"), to, header.incarnation.get(), header.counter.get());
    Act::send(to, &frame)
}

impl World<'_> {
    /// Changes the requests and replies among a turn's effects.
    pub(crate) fn inject_refusals(&mut self, acts: &mut [Act]) {
        let Some(super::ApiClients { refuser: Some(refuser), workloads, .. }) = &mut self.users.api else {
            return;
        };
        for act in acts {
            let Act::Send { to, command: command @ (Command::Request | Command::Reply), bytes } = &*act
            else {
                continue;
            };
            let (mut header, payload) = FrameHeader::read_from_prefix(bytes).expect("a frame has a header");
            let changed = if *command == Command::Reply {
                refuser.on_reply(&mut header, payload)
            } else {
                let tenants = TENANTS.into_iter().zip(workloads.iter());
                let deleting =
                    Vec::from_iter(tenants.filter(|(_, it)| it.is_deleting()).map(|(tenant, _)| tenant));
                refuser.on_request(payload, (!self.healed).then_some(deleting.as_slice()))
            };

            if let Some(payload) = changed {
                *act = send_changed(*to, &header, &payload);
            }
        }
    }
}
