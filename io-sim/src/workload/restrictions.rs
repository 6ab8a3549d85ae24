//! A moderator whose restrictions a fork loses, and the users who write before and after it.
//!
//! Invariant: no resident enters the room, and each fork has new users, so nothing else changes their entries.

mod members;
mod offender;

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::fork::reconcile::Shards as _;
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::PersonChange;
use tigerchat_core::wire::chat::{AnswerHead, Command, Erase, JSON, KIND_MESSAGE, Key, Outcome, Publish};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::rooms::{
    Action, Asker, Change, Context, MemberItem, Role, RoomCommand, RoomQuery, Subject,
};

use self::members::{MemberChange, RestrictedMember, Standing};
use self::offender::RepeatOffender;
use super::lost_keys::KeyReplacement;
use super::residents::{self, BACKEND};
use crate::observe::observer::read_room;
use crate::observe::reconciliation::{NewerMessage, Reconciliation, Restriction, RestrictionKind};
use crate::observe::record::Record;
use crate::operator::console::Console;
use crate::world::random::{Ppm, Random};

pub(crate) const ROOM: &str = "moderated";
const MODERATOR: &str = "moderator";
const REVOKED_FOR_S: u32 = 3_600;
/// The time that the mirrors get to copy the first messages.
const COPIED_WITHIN: Duration = Duration::from_millis(300);
/// The time that the nodes which are cut off get for the restrictions.
const RESTRICTED_WITHIN: Duration = Duration::from_millis(1_500);
const READ_PAUSE: Duration = Duration::from_millis(200);
/// The chance that the lost restrictions supersede earlier ones of the same kind, which the new history has.
const SUPERSEDES: Ppm = 500_000;

struct Message {
    author: String,
    key: Key,
    outcome: Outcome,
}

/// A tenant's [`ROOM`].
#[derive(Clone, Copy)]
struct ModeratedRoom {
    tenant: TenantId,
}

fn commit(console: &mut Console<'_, '_>, shard: ShardId, action: Action<'_>) -> Option<Outcome> {
    let context = Context { is_admin: true, ..Context::default() };
    let mut command = Vec::<u8>::new();
    RoomCommand { context, action }.encode(&mut command).expect("a Vec is never full");
    console.commit(shard, &command)
}

fn new_key(console: &mut Console<'_, '_>) -> Key {
    Key::opaque(&console.random.u64().to_string())
}

impl ModeratedRoom {
    fn shard(self, console: &Console<'_, '_>) -> Option<ShardId> {
        console.world.cluster.seen.directory.shard_map().shard_of(self.tenant, ROOM)
    }

    /// `None` if the run has stopped.
    fn await_primary(self, console: &mut Console<'_, '_>) -> Option<()> {
        let timer = console.world.begin_step();
        while console.primary(self.shard(console)?).is_none() {
            console.world.prolong_step(&timer, READ_PAUSE, "a primary of the moderated room").then_some(())?;
        }
        Some(())
    }

    fn entry<'a>(self, console: &mut Console<'_, '_>, user: &'a str, body: &'a str) -> Publish<'a> {
        Publish {
            tenant: self.tenant,
            room: ROOM,
            user,
            key: new_key(console),
            kind: KIND_MESSAGE,
            parent: 0,
            expect_seq: None,
            salt: console.random.bytes(),
            content_type: JSON,
            body: body.as_bytes(),
        }
    }

    fn publish(self, console: &mut Console<'_, '_>, author: &str) -> Option<Message> {
        let shard = self.shard(console)?;
        let entry = self.entry(console, author, r#""hello""#);
        let outcome = commit(console, shard, Action::Plain(Command::Publish(entry)))?;
        Some(Message { author: author.into(), key: entry.key, outcome })
    }

    /// `None` if the message cannot be found.
    fn is_erased(self, console: &Console<'_, '_>, message: &Message) -> Option<bool> {
        let shard = self.shard(console)?;
        let chat = console.world.replica(console.primary(shard)?)?.machine();

        let mut is_erased = None;
        read_room(chat, (self.tenant, ROOM), &mut console.world.blocks_of(shard), |entry| {
            if entry.chain == message.outcome.chain {
                is_erased = Some(entry.erased.is_some());
            }
        });
        is_erased
    }

    /// `None` if the tenant's first shard cannot be read.
    fn is_being_erased(self, console: &Console<'_, '_>, user: &str) -> Option<bool> {
        let world = &*console.world;
        let home = *world.cluster.seen.directory.tenant(self.tenant)?.shards.first()?;
        let replicas = world.current_replicas(home).filter_map(|place| world.replica(place));
        let furthest = replicas.max_by_key(|it| it.observe().commit)?;
        furthest.machine().is_erasing_user(self.tenant, user, &mut world.blocks_of(home))
    }

    /// Whether a message's author counts as deleted with erasure. The message alone does not show that: the lost nodes have
    /// usually erased it, and the operator repeats that erasure as a step of its own.
    fn is_author_erased(self, console: &Console<'_, '_>, message: &Message) -> Option<bool> {
        let world = &*console.world;
        let home = *world.cluster.seen.directory.tenant(self.tenant)?.shards.first()?;
        let primary = console.primary(home).and_then(|place| world.replica(place));
        let keeps_entries = primary.and_then(|it| {
            it.machine().deletion_keeps_entries(self.tenant, &message.author, &mut world.blocks_of(home))
        });
        Some(self.is_erased(console, message)? && keeps_entries != Some(true))
    }

    fn change_member(
        self,
        console: &mut Console<'_, '_>,
        author: &str,
        user: &str,
        change: MemberChange,
    ) -> Option<Outcome> {
        let field = match change {
            MemberChange::Role(role) => format!(r#""role":"{}""#, role.name()),
            MemberChange::Mute { seconds: u32::MAX } => r#""muted":true"#.into(),
            MemberChange::Mute { seconds } => format!(r#""muted":{seconds}"#),
        };
        let change = match change {
            MemberChange::Role(role) => Change::Member { user, role: Some(role), mute_s: None },
            MemberChange::Mute { seconds } => Change::Member { user, role: None, mute_s: Some(seconds) },
        };

        let body = format!(r#"{{"user":"{user}",{field}}}"#);
        let entry = Publish { kind: change.kind(), ..self.entry(console, author, &body) };
        let shard = self.shard(console)?;
        commit(console, shard, Action::Entry(entry, change))
    }

    fn delete_user(self, console: &mut Console<'_, '_>, user: &str, erases: bool) -> Option<Acknowledged> {
        let map = console.world.cluster.seen.directory.shard_map();
        let shards = map.shards_of(self.tenant);
        let subject = Subject { tenant: self.tenant, room: "", user };
        let change = PersonChange::Delete { erases, shards: shards.len() as u16, keep_s: REVOKED_FOR_S };

        let shard = *shards.first()?;
        let outcome = commit(console, shard, Action::Person(subject, change))?;
        Some(Acknowledged { kind: RestrictionKind::UserDeletion, shard, op: outcome.op })
    }

    /// `None` if the members cannot be read.
    fn standing(self, console: &mut Console<'_, '_>, user: &str) -> Option<Standing> {
        let members = RoomQuery::Members { tenant: self.tenant, room: ROOM, after: "", limit: 100 };
        let mut query = Vec::<u8>::new();
        Asker::TRUSTED.encode(&mut query).and(members.encode(&mut query)).expect("a Vec is never full");

        let shard = self.shard(console)?;
        let answer = console.query(shard, &query).ok()?;
        let mut items = Reader::new(&answer);
        let head = AnswerHead::decode(&mut items).expect("an answer has a head");

        let mut listed = (0..head.count).map(|_| MemberItem::decode(&mut items).expect("it is counted"));
        let member = listed.find(|it| it.user == user);
        let standing =
            member.map(|it| Standing { role: it.role, has_endless_mute: it.muted_until == u64::MAX });
        head.error.is_none().then(|| standing.unwrap_or_default())
    }
}

#[derive(Clone, Copy)]
struct Acknowledged {
    kind: RestrictionKind,
    shard: ShardId,
    op: u64,
}

impl Acknowledged {
    fn describe(self, holds: Option<bool>, old_heads: &BTreeMap<ShardId, u64>) -> Restriction {
        let Self { kind, shard, op } = self;
        Restriction { kind, shard, op, old_head: old_heads.get(&shard).copied(), later: None, holds }
    }
}

/// The messages and restrictions around one fork.
pub(crate) struct Moderation {
    room: ModeratedRoom,
    /// This message is erased, and its author is banned.
    spam: Message,
    /// The author of this message is deleted, with their entries.
    farewell: Message,
    members: Vec<RestrictedMember>,
    offender: Option<RepeatOffender>,
    key: KeyReplacement,
    acknowledged: Vec<Acknowledged>,
    newer: Vec<Message>,
}

impl Moderation {
    /// Writes the messages from before the fork. `None` if the shard does not take them.
    pub(crate) fn begin(console: &mut Console<'_, '_>) -> Option<Self> {
        // The backend's checker expects only the residents' entries in its change stream.
        let tenants = console.world.cluster.seen.directory.tenants.iter().map(|it| it.id);
        let tenants = Vec::from_iter(tenants.filter(|it| residents::owns(*it) && *it != BACKEND.tenant));
        let tenant = *tenants.get(console.random.index(tenants.len().max(1)))?;

        let room = ModeratedRoom { tenant };
        let shard = room.shard(console)?;
        commit(console, shard, Action::Plain(Command::RoomOpen { tenant, room: ROOM, user: MODERATOR }))?;

        let now_ms = console.world.now.0 / 1_000_000;
        let deleted_user = format!("zed{now_ms}");
        let mut members = RestrictedMember::add_all(console, room, now_ms);
        let mut offender = None;
        let mut random = Random::new(console.world.cluster.setup.seed, "earlier restrictions", now_ms);
        if random.chance(SUPERSEDES) && console.world.cluster.seen.directory.is_upgraded() {
            room.delete_user(console, &deleted_user, false);
            offender = RepeatOffender::begin(console, tenant, format!("rex{now_ms}"));
            members.retain(|member| member.restrict_earlier(console).is_some());
        }

        let spam = room.publish(console, &format!("eve{now_ms}"))?;
        let farewell = room.publish(console, &deleted_user)?;
        let key = KeyReplacement::begin(console)?;
        console.world.run_for(COPIED_WITHIN);
        Some(Self {
            room,
            spam,
            farewell,
            members,
            offender,
            key,
            acknowledged: Vec::new(),
            newer: Vec::new(),
        })
    }

    /// Commits the restrictions on nodes that are cut off, up to the first that fails.
    pub(crate) fn restrict(&mut self, console: &mut Console<'_, '_>) {
        console.deadline = Some(console.world.now.after(RESTRICTED_WITHIN));
        self.key.replace(console);
        for restrict in [Self::ban, Self::erase, Self::delete_user] {
            let Some(acknowledged) = restrict(self, console) else { return };
            self.acknowledged.push(acknowledged);
        }

        if self.offender.as_mut().is_some_and(|it| it.restrict(console).is_none()) {
            return;
        }
        for member in &mut self.members {
            if member.restrict(console).is_none() {
                return;
            }
        }
    }

    fn ban(&self, console: &mut Console<'_, '_>) -> Option<Acknowledged> {
        let shard = self.room.shard(console)?;
        let outcome = self.room.change_member(
            console,
            MODERATOR,
            &self.spam.author,
            MemberChange::Role(Role::Banned),
        )?;
        Some(Acknowledged { kind: RestrictionKind::Ban, shard, op: outcome.op })
    }

    fn erase(&self, console: &mut Console<'_, '_>) -> Option<Acknowledged> {
        let erase = Erase {
            tenant: self.room.tenant,
            room: ROOM,
            user: MODERATOR,
            key: new_key(console),
            epoch: self.spam.outcome.epoch,
            seq: self.spam.outcome.seq,
            author: &self.spam.author,
            of: self.spam.key,
            salt: console.random.bytes(),
            now: false,
        };

        let shard = self.room.shard(console)?;
        let outcome = commit(console, shard, Action::Moderate(erase))?;
        Some(Acknowledged { kind: RestrictionKind::Erasure, shard, op: outcome.op })
    }

    fn delete_user(&self, console: &mut Console<'_, '_>) -> Option<Acknowledged> {
        // Only shard release 4 can repeat a deletion up to the fork.
        if !console.world.cluster.seen.directory.is_upgraded() {
            return None;
        }

        self.room.delete_user(console, &self.farewell.author, true)
    }

    /// Lets the users act in the new history. `None` if the fork has lost their first messages too, so that
    /// nothing is left to restrict.
    pub(crate) fn resume(mut self, console: &mut Console<'_, '_>) -> Option<Self> {
        self.room.await_primary(console)?;
        self.room.is_erased(console, &self.farewell)?;
        for author in [&self.farewell.author, &self.spam.author] {
            // The fork may have kept the deletion. A backend must not act as its user until it is done.
            if self.room.is_being_erased(console, author) == Some(true) {
                continue;
            }

            let Some(message) = self.room.publish(console, author) else { break };
            self.newer.push(message);
        }

        self.members.iter_mut().for_each(|member| member.resume(console));
        Some(self)
    }

    /// Records what holds after the operator's procedure, which could read the old files up to `old_heads`.
    pub(crate) fn record(&self, console: &mut Console<'_, '_>, old_heads: &BTreeMap<ShardId, u64>) {
        // A deletion that the fork has kept goes on by itself, and the procedure does not wait for it.
        let timer = console.world.begin_step();
        while self.room.is_being_erased(console, &self.farewell.author) == Some(true) {
            if !console.world.prolong_step(&timer, READ_PAUSE, "the deletion of the moderated user") {
                return;
            }
        }

        let of_offender = self.offender.as_ref().and_then(|it| it.inspect(console, old_heads));
        if self.room.await_primary(console).is_some() {
            let mut found = self.inspect(console, old_heads);
            found.restrictions.extend(of_offender.unwrap_or_default());
            console.world.record(Record::Reconciled(Box::new(found)));
        }
    }

    fn inspect(&self, console: &mut Console<'_, '_>, old_heads: &BTreeMap<ShardId, u64>) -> Reconciliation {
        let mut restrictions = Vec::new();
        for acknowledged in &self.acknowledged {
            let holds = match acknowledged.kind {
                RestrictionKind::Ban => {
                    self.room.standing(console, &self.spam.author).map(|it| it.role == Role::Banned)
                }
                RestrictionKind::Erasure => self.room.is_erased(console, &self.spam),
                RestrictionKind::UserDeletion => self.room.is_author_erased(console, &self.farewell),
                kind => unreachable!("only other users get {kind:?}"),
            };
            restrictions.push(acknowledged.describe(holds, old_heads));
        }

        for member in &self.members {
            let Some(acknowledged) = member.acknowledged else { continue };
            let restriction = acknowledged.describe(member.is_restricted(console), old_heads);
            restrictions.push(Restriction { later: member.later, ..restriction });
        }

        let describe = |message: &Message| NewerMessage {
            author: message.author.clone(),
            seq: message.outcome.seq,
            time: message.outcome.time,
            is_erased: self.room.is_erased(console, message),
        };
        let newer = self.newer.iter().map(describe).collect();
        let key = self.key.inspect(console.world);
        Reconciliation { tenant: self.room.tenant, restrictions, newer, key, notes: console.notes.clone() }
    }
}
