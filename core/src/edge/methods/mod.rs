//! The commands that read or change a shard. Each has passed the authorization gate.
//!
//! Invariant: the shard decides a room's own rights (I28). The state machine reads no disk while it executes, so some
//! commands read first. What was read either cannot change, like an author, or goes into the command with the epoch and
//! head of the read, so that the shard can tell whether it still holds.

mod attachments;
mod block_copies;
mod causes;
mod encryption;
mod file_removal;
mod global;
mod history;
mod inbox;
mod key_search;
mod markers;
mod members;
mod messages;
mod people;
mod reactions;
mod receipts;
mod reports;
mod rooms;
mod signals;
mod tenant;

use alloc::boxed::Box;

use rand_chacha::rand_core::Rng as _;

pub(crate) use self::block_copies::{BlockCopies, WaitingReport};
pub(crate) use self::causes::refusal_of_write;
pub(crate) use self::file_removal::without_file;
pub(crate) use self::inbox::{Gathers, listed_rooms};
pub(crate) use self::people::shown_users;
pub(crate) use self::reports::or_no_reports;
use super::api::{Conditions, Consistency, Method, PeopleReply, Refusal, Reply, ReplyTo, Scope, ShardOp};
use super::auth::User;
use super::connections::Connections;
use super::env::Env;
use super::upstream::{Answer, Held, NewRead, Purpose, Question, Step, Upstream, Waiter, Waiting};
use crate::chat::name_excess;
use crate::edge::api::Served;
use crate::edge::codec::documents;
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::chat::{JSON, Key, Outcome, Publish, Query};
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Change, Finding, Guard, Subject};

/// Maximum bytes of a request that creates a room, without the members and the body.
const CREATION_FIELDS: usize = 2048;

/// One command, with what it borrows for one step.
pub(crate) struct Call<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) connections: &'a mut Connections,
    pub(crate) upstream: &'a mut Upstream,
    pub(crate) to: ReplyTo,
    pub(crate) user: &'a User,
    /// Empty for a command of the whole tenant.
    pub(crate) room: &'a str,
    pub(crate) conditions: Conditions,
}

impl<'a> Call<'a> {
    /// Continues a command with the answer to its read.
    pub(crate) fn resume(&mut self, step: Step, answer: Answer<'_>) -> Served {
        match (step, answer.head.error) {
            (Step::KeySearch(search), _) => self.continue_key_search(search, answer),
            (Step::Erase { key, seq }, _) => self.submit_erasure(key, seq, answer),
            // The replica is too old to know the query.
            (_, Some(ErrorCode::Malformed)) => Err(ErrorCode::UpgradePending.into()),
            (Step::Edit { key, seq, body, mentions }, _) => {
                self.submit_edit(key, (seq, &body, mentions.as_deref()), answer)
            }
            (Step::React(reaction, key), _) => self.submit_reaction(reaction, key, answer),
            (Step::Delete(key), _) => self.submit_deletion(key, answer),
            (Step::Open(then), _) => self.open_existing(then, answer),
            (Step::RemoveFile(file, key, edit), _) => self.submit_file_removal(file, key, edit, &answer),
            (Step::Download(download), _) => self.finish_download(&download, answer),
            (Step::Read, _) => self.submit_marker(answer),
            (Step::MarkedEntry { thread, seq }, _) => self.mark_kept_entry(thread, seq, &answer),
            (Step::Receipt(_), Some(error @ ErrorCode::Unsupported)) => Err(Refusal::because(
                error,
                "the replicas have no keys: receipts need a cluster that `tigerchat init` has made",
            )),
            _ if self.is_of_other_epoch(&answer) => self.check_answer(&answer),
            (Step::Receipt(signatures), _) if signatures.are_outdated_by(&answer) => {
                self.restart_receipt(signatures)
            }
            (_, Some(_)) => self.check_answer(&answer),
            (Step::Receipt(signatures), None) => self.add_signature(signatures, answer),
            (Step::Members { limit }, None) => self.list_members(limit, answer),
            (Step::Reactions, None) => self.list_reactions(answer),
            (Step::Info, None) => self.describe_room(answer),
            (Step::Batch, None) => self.send_batch(answer),
            (Step::Inbox, None) => self.list_rooms(answer),
            (Step::Profiles(users), None) => self.list_profiles(&users, answer),
            (Step::Devices(users), None) => self.list_devices(&users, answer),
            (Step::Package, None) => self.send_package(answer),
            (Step::Blocks, None) => self.list_blocks(answer),
            (Step::Deletion, None) => self.describe_deletion(answer),
            (
                Step::Signal(_)
                | Step::DirectUsers { .. }
                | Step::Forward { .. }
                | Step::Report { .. }
                | Step::Export { .. }
                | Step::ExportCheck { .. },
                None,
            ) => {
                unreachable!("the router continues these")
            }
        }
    }

    /// The refusal that an answer has, or is because it comes from a room of another epoch.
    fn check_answer(&self, answer @ Answer { head, .. }: &Answer<'_>) -> Served {
        match head.error {
            _ if self.is_of_other_epoch(answer) => {
                Err(Refusal::because(ErrorCode::EpochMismatch, causes::OTHER_EPOCH))
            }
            Some(error @ ErrorCode::PositionGone) => Err(Refusal::at(error, head.first)),
            Some(error @ ErrorCode::PositionAhead) => Err(Refusal::at(error, head.head)),
            error => error.map_or(Ok(()), |error| Err(error.into())),
        }
    }

    fn is_of_other_epoch(&self, Answer { head, .. }: &Answer<'_>) -> bool {
        head.epoch != 0 && self.conditions.epoch.is_some_and(|epoch| epoch != head.epoch)
    }

    /// The guard of a write that has read first. A refusal goes to the shard if the client has given a key, because
    /// only the shard knows whether that has a first result.
    fn guard_after_read(
        &self,
        found: Result<Finding, Refusal>,
        key: Option<Key>,
    ) -> Result<Guard<'static>, Refusal> {
        let finding = match found {
            Err(it)
                if key.is_some() && self.upstream.support.rules().guards && !it.error.entry().temporary =>
            {
                Finding::Refusal(it.error, it.seq)
            }
            found => found?,
        };
        Ok(Guard { finding, ..self.guard() })
    }

    /// Adds the key of a command without an entry. An earlier release ignores it, as it always has.
    fn with_key(&self, guard: Guard<'static>, key: Option<Key>) -> Guard<'static> {
        Guard { key: key.filter(|_| self.upstream.support.rules().guards), ..guard }
    }

    fn require_attention(&self) -> Result<(), ErrorCode> {
        if self.upstream.support.expected_rules().attention { Ok(()) } else { Err(ErrorCode::UpgradePending) }
    }

    /// The client's conditions.
    fn guard(&self) -> Guard<'static> {
        let Conditions { epoch, head, basis, .. } = self.conditions;
        Guard { epoch, head, basis, ..Guard::default() }
    }

    fn subject(&self) -> Subject<'a> {
        Subject { tenant: self.user.tenant, room: self.room, user: &self.user.name }
    }

    fn floor(&self) -> ShardOp {
        self.connections[&self.to.connection].floors.at(self.upstream.id)
    }

    fn reply(&mut self, reply: &Reply<'_>) -> Served {
        self.connections.reply(self.env, self.to, reply);
        Ok(())
    }

    fn sample<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.env.random.fill_bytes(&mut bytes);
        bytes
    }

    /// Generates an idempotency key for a client that gave none. Such a command is not safe to retry.
    fn key(&mut self, given: Option<Key>) -> Key {
        given.unwrap_or_else(|| Key::new(self.env.unix_ms(), self.sample()))
    }

    fn check_size(&self, body: &[u8]) -> Result<(), ErrorCode> {
        if body.len() > self.env.config.limits.body as usize { Err(ErrorCode::BodyTooLarge) } else { Ok(()) }
    }

    /// A new entry of the user in the room, without its body.
    fn entry(&mut self, key: Key, kind: u8, parent: u64) -> Publish<'a> {
        let (Subject { tenant, room, user }, salt) = (self.subject(), self.sample());
        Publish {
            tenant,
            room,
            user,
            key,
            kind,
            parent,
            expect_seq: None,
            salt,
            content_type: JSON,
            body: &[],
        }
    }

    /// Submits a change, with an entry that describes it.
    fn submit_change(
        &mut self,
        key: Option<Key>,
        parent: u64,
        change: Change<'_>,
        guard: Guard<'_>,
    ) -> Served {
        let limits = &self.env.config.limits;
        let mut most = (limits.body as usize).saturating_sub(name_excess(&self.user.name, JSON));
        if let Change::Create { members, .. } = change {
            // The command has the members twice: in its own list, and in the body.
            let list: usize = members.iter().map(|(user, _)| user.len() + 2).sum();
            most = most.min((limits.request as usize).saturating_sub(list + CREATION_FIELDS));
            if guard.regions.is_some() {
                most = most.min(self.global_body_max(members)?);
            }
        }
        let body = documents::change_body(&change, &guard, most);
        self.submit_entry(key, (parent, &body), change, guard)
    }

    fn submit_entry(
        &mut self,
        key: Option<Key>,
        (parent, body): (u64, &[u8]),
        change: Change<'_>,
        guard: Guard<'_>,
    ) -> Served {
        self.check_size(body)?;
        let key = self.key(key);
        let entry = Publish { body, ..self.entry(key, change.kind(), parent) };
        self.submit(Action::Entry(entry, change), guard)
    }

    /// Queues an action for the shard. [`reply_to_write`] makes the reply from its outcome.
    fn submit(&mut self, action: Action<'_>, guard: Guard<'_>) -> Served {
        // An earlier release would take a change that only adds a user for one that changes nothing.
        let only_adds = matches!(action, Action::Entry(_, Change::Member { role: None, mute_s: None, .. }));
        let guard = (only_adds || guard != Guard::default()).then_some(guard);
        Ok(self.submit_for(Waiting::Reply(self.to.method), (action, guard))?)
    }

    fn submit_for(
        &mut self,
        what: Waiting,
        guarded: (Action<'_>, Option<Guard<'_>>),
    ) -> Result<(), ErrorCode> {
        let ReplyTo { connection, id, method } = self.to;
        let command = &self.upstream.command_of(self.env, self.user, guarded)?;
        let mut client = self.connections.get_mut(&connection).ok_or(ErrorCode::NotConnected)?;
        if client.in_flight() >= self.env.config.limits.inflight {
            return Err(ErrorCode::TooManyInFlight);
        }
        if method.row().scope != Scope::Tenant && !crate::chat::is_room_id(self.room) {
            return Err(ErrorCode::RoomNameInvalid);
        }
        if self.upstream.session.is_refused() {
            return Err(ErrorCode::TooManyEdges);
        }
        if self.upstream.session.is_full(self.env.now.mono) {
            return Err(ErrorCode::StorageFull);
        }
        if !self.upstream.session.can_hold(command) {
            return Err(ErrorCode::BodyTooLarge);
        }
        let waiter = Waiter { connection, id, what };
        self.upstream.submit_in_order(self.env, command, waiter, self.conditions.kept_op)?;
        client.begin_write(what.opens_room(), self.env.now.mono);
        Ok(())
    }

    /// A read for the user. Its floor applies only to it, so an unreachable one does not block later reads.
    fn read(&self, purpose: Purpose, question: Question<'a>, read: &Consistency) -> NewRead<'a> {
        let (own, shard) = (&self.connections[&self.to.connection].floors, self.upstream.id);
        let is_doubtful = self.env.routing.doubts(self.user.tenant, &read.floors);
        let floor = own.of(shard).max(if is_doubtful {
            0
        } else {
            read.floors.of(self.env.routing.floor_name(shard))
        });
        NewRead {
            linearizable: read.linearizable || is_doubtful || own.is_unknown(shard),
            fails_fast: read.fails_fast,
            ..NewRead::new(purpose, question, floor).by(self.user)
        }
    }

    /// A read after which the command continues with `step`.
    fn read_before(&self, step: Step, question: Question<'a>, read: &Consistency) -> NewRead<'a> {
        let (user, room, conditions) = (self.user.clone(), self.room.into(), self.conditions);
        let held = Some(Box::new(Held { user, room, conditions, step }));
        NewRead { held, ..self.read(Purpose::Command(self.to), question, read) }
    }

    /// Reads entries before a write. It is linearizable, because each HTTP command has its own connection, which does
    /// not know the client's floor.
    fn look_up(&mut self, step: Step, from: u64, limit: u32) -> Served {
        let query = Query::History { tenant: self.user.tenant, room: self.room, from, limit };
        // A room that withholds its text still takes writes. Only a report passes on the text that it has read.
        let is_for_write = !matches!(step, Step::Report { .. });
        let mut read = self.read_before(step, Question::Chat(query), &Consistency::default());
        if let Some(asker) = &mut read.asker {
            asker.wants_annotations = is_for_write;
        }
        self.ask(NewRead { linearizable: true, ..read })
    }

    fn ask(&mut self, read: NewRead<'_>) -> Served {
        let mut client = self.connections.get_mut(&self.to.connection).ok_or(ErrorCode::NotConnected)?;
        client.check_read(&self.env.config.limits)?;
        let (connection, awaits_room) = (Some(self.to.connection), client.is_opening_room());
        self.upstream.ask(self.env, NewRead { connection, awaits_room, ..read })?;
        client.begin_read();
        Ok(())
    }
}

/// The reply to a write that has succeeded. Few need the command's `action`, which must be decoded.
pub(crate) fn reply_to_write<'a>(
    method: Method,
    shard: ShardId,
    outcome: &'a Outcome,
    action: impl Fn() -> Option<Action<'a>>,
) -> Reply<'a> {
    let room = || action().map_or("", |action| action.subject().room);
    let (Outcome { epoch, seq, time, duplicate, .. }, at) = (*outcome, ShardOp(shard, outcome.op));
    match method {
        Method::RoomOpen => Reply::RoomHead(shard, outcome),
        Method::RoomCreate | Method::DirectOpen => Reply::Created { room: room(), epoch, head: seq, at },
        Method::RoomDelete => Reply::Deleted { room: room(), epoch, at, duplicate },
        Method::Read => {
            let action = action().expect("a marker has one command");
            let thread = if let Action::Person(_, PersonChange::ReadThread { thread, .. }) = action {
                thread
            } else {
                0
            };
            Reply::Marker { room: action.subject().room, thread, seq, unread: time, index: outcome.index, at }
        }
        Method::Import => global::imported(room(), outcome, at),
        Method::Confirm
        | Method::UserSet
        | Method::Block
        | Method::Unblock
        | Method::InboxSet
        | Method::UploadCancel
        | Method::DeviceSet
        | Method::DeviceRemove => Reply::People(PeopleReply::Applied { index: outcome.index }, at),
        Method::Revoke | Method::UserDelete => Reply::Revoked { before_ms: time / 1_000_000, at, duplicate },
        _ => Reply::Commit(shard, outcome),
    }
}
