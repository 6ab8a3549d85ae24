//! The work beside one replica that makes its shard follow the directory.
//!
//! Invariant: a steward keeps no state that matters. At each tick it compares its replica with the directory, and repeats
//! a command whose effect it does not see. Every such command is idempotent or conditional.
//!
//! On a primary it changes the membership, puts bucket ranges into the log, and appends to the directory's log. On any
//! replica it reports, and reads new entries of the directory's log.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::IntoBytes as _;

use super::health::{Fact, ReplicaView, Watch};
use super::moves::change_members;
use super::observed::{Condition, ReplicaReport};
use super::regions::MirrorReport;
use super::splits::{Duties, has_missed_split, missing_range};
use super::state::{Directory, ShardEntry, TenantEntry};
use crate::chat::Chat;
use crate::io::{Effects, Event};
use crate::machine::Machine as _;
use crate::shard::map::{DIRECTORY, DIRECTORY_ROOM, FIRST_SHARD, RANGES_ROOM, SYSTEM};
use crate::types::{Address, EdgeId, Instant, Now, ReplicaId, ShardId};
use crate::vsr::replica::{Replica, Status};
use crate::wire::chat::{
    AnswerHead, Command as ChatCommand, JSON, KIND_MESSAGE, Key, Publish, Query, RoomEvent,
};
use crate::wire::codec::Reader;
use crate::wire::entry::{RequestHeader, RequestKind};
use crate::wire::frame::{Command, Frame, FrameHeader};
use crate::wire::rooms::{
    Action, Asker, Change as RoomChange, Context, KIND_ROOM, MemberList, RoomCommand, RoomKind, Settings,
};

/// The interval of a steward with work, and of one without.
const BUSY: Duration = Duration::from_millis(20);
const IDLE: Duration = Duration::from_millis(100);
/// A steward whose commands have had no effect for this many ticks, as on a full shard, waits for [`STUCK`].
const ATTEMPTS: u32 = 25;
const STUCK: Duration = Duration::from_secs(1);
/// A peer counts toward the primary's quorum for this long after its last frame.
const REACHABLE_FOR: Duration = Duration::from_secs(1);
/// The time over which the load is averaged.
const LOAD_WINDOW: Duration = Duration::from_secs(10);
/// Bucket ranges in one request, and entries in one read.
const BATCH: usize = 8;
const AUTHOR: &str = "directory";

/// What an agent tells the loops that host its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// For every loop. Replicas have no steward before the first.
    Directory(Arc<Directory>),
    /// Starts a leader transfer, if the shard's replica here is still the primary of this view.
    Transfer { shard: ShardId, view: u64, to: ReplicaId },
    /// Makes `entry` this version of the directory, unless another entry has. The first shard stores version 1.
    Append { version: u64, entry: Vec<u8> },
}

/// What those loops tell the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    Report(ReplicaReport),
    /// What the verdict needs of the same replica.
    Health(ReplicaView, Vec<Fact>),
    /// The bytes that a copy of a replica's data file would take.
    Size(ShardId, ReplicaId, u64),
    /// The committed change that makes this version of the directory.
    Entry {
        version: u64,
        entry: Vec<u8>,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Steward {
    due: Instant,
    /// The counter of its last frame.
    counter: u64,
    attempts: u32,
    /// Since when the primary has lacked a live member's acknowledgement.
    unacknowledged: Option<Instant>,
    append: Option<(u64, Vec<u8>)>,
    ranges_through: u64,
    /// The generation of the directory that `ranges_through` counts in, and its base version.
    generation: u64,
    base: u64,
    /// The view that the replica leads, and since when.
    leads: Option<(u64, Instant)>,
    /// The number of commands at the last tick, its time, and the commands per 1,000 s.
    commands: u64,
    counted: Instant,
    load: u64,
    watch: Watch,
    splits: Duties,
    /// The size that it has last reported for the data file.
    bytes: u64,
}

impl Steward {
    /// The client as which it talks to its replica. The ids of edges are odd.
    pub(crate) fn address(replica: &Replica<Chat>) -> Address {
        Address::Edge(client(replica))
    }

    pub(crate) fn execute_order(
        &mut self,
        order: &Order,
        now: Now,
        replica: &mut Replica<Chat>,
        effects: &mut Effects,
    ) {
        let (own, state) = (replica.config().shard, replica.observe());
        match order {
            // A refusal shows in the next report.
            Order::Transfer { shard, view, to } if (*shard, *view) == (own, state.view) => {
                let _ = replica.hand_over(now, Some(*to), effects);
            }
            Order::Append { version, entry } if own == log_shard_of(*version) => {
                self.append = Some((*version, entry.clone()));
            }
            Order::Directory(_) => {}
            _ => return,
        }
        (self.due, self.attempts) = (now.mono, 0);
    }

    /// Does what is due. It has no deadline of its own, because a replica's heartbeats and pings cause enough turns.
    pub(crate) fn tick(
        &mut self,
        now: Now,
        directory: &Directory,
        replica: &mut Replica<Chat>,
        effects: &mut Effects,
        notices: &mut Vec<Notice>,
    ) {
        if now.mono < self.due {
            return;
        }
        let (shard, is_primary) = (replica.config().shard, replica.observe().is_primary);
        replica.aligns_ticks = directory.exists();
        replica.sole_client = awaits_ranges(directory, shard, replica.machine()).then(|| client(replica));
        self.base = directory.base_version();
        if core::mem::replace(&mut self.generation, directory.position().0) != self.generation {
            (self.ranges_through, self.append) = (0, None);
        }
        let (wanted, stored) = (directory.hosted_shard(shard), self.stored(replica));
        // A new group for the directory first passes its upgrades, which a member on a lost node would block.
        let upgrades = shard == DIRECTORY && self.base > 1 && !replica.machine().rules().history_ids;
        let upgrades = upgrades || upgrades_after_empty_restart(directory, replica);
        if let Some(wanted) = wanted {
            describe_copies(directory, wanted, replica);
        }
        match wanted.filter(|_| is_primary && !upgrades) {
            Some(wanted) if directory.is_handing_over(shard) => {
                replica.decide_handover(directory.is_displaced(wanted));
            }
            Some(wanted) => change_members(now, directory, wanted, replica, effects),
            None => {}
        }
        self.renew_acknowledgements(now.mono, replica);
        self.append.take_if(|(version, _)| !is_primary || stored >= *version);
        let commands = self.commands(directory, replica);
        let writes = is_primary && !commands.is_empty();
        if writes {
            self.submit(now, &commands, replica, effects);
        }
        let reads = shard == log_shard_of(directory.version + 1) && stored > directory.version;
        if reads {
            self.read(now, directory.version + 1, replica, effects);
        }
        self.attempts = if writes || reads { self.attempts.saturating_add(1) } else { 0 };
        let progress = self.splits.attend(now.mono, directory, replica);
        let pause = match self.attempts {
            0 if !self.splits.are_urgent() => IDLE,
            0..=ATTEMPTS => BUSY,
            _ => STUCK,
        };
        self.due = now.mono.after(pause);
        let (view, facts) = self.watch.look(now.mono, replica);
        notices.push(Notice::Health(view, facts));
        let mut report = self.report(now.mono, directory, replica);
        report.strays.extend_from_slice(&progress);
        let (layout, blocks) = (replica.config().layout, replica.machine().forest().free_set().used());
        let bytes = layout.hot_size() + blocks * layout.grid().block_bytes() as u64;
        if core::mem::replace(&mut self.bytes, bytes) != bytes {
            notices.push(Notice::Size(shard, report.id, bytes));
        }
        notices.push(Notice::Report(report));
    }

    /// The commands whose effects the shard lacks.
    fn commands(&mut self, directory: &Directory, replica: &Replica<Chat>) -> Vec<u8> {
        let mut commands = Vec::new();
        let shard = replica.config().shard;
        let chat = replica.machine();
        if let Some(room) = missing_range(directory, shard, chat).filter(|_| chat.rules().rooms) {
            create(&room.name, room.title.as_deref(), &mut commands);
            return commands;
        }

        Duties::command(directory, replica, &mut |action| encode(action, &mut commands));
        if commands.is_empty() && chat.rules().rooms && !has_missed_split(directory, shard, chat) {
            self.ranges(directory, replica, &mut commands);
            self.entry(replica, &mut commands);
        }
        // Only the change stream's tables say which rooms a lost region has deleted.
        if commands.is_empty()
            && !directory.mirrors_of(replica.config().shard).is_empty()
            && replica.machine().can_begin_tracking()
        {
            encode(Action::TrackChanges, &mut commands);
        }
        commands
    }

    /// Takes a frame that the replica has sent to [`Self::address`].
    pub(crate) fn on_frame(frame: &Frame, notices: &mut Vec<Notice>) {
        let mut reader = Reader::new(frame.body());
        if frame.header.command() != Command::Answer || AnswerHead::decode(&mut reader).is_err() {
            return;
        }
        while let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) {
            let base = message.room.split('.').nth(2).and_then(|base| base.parse().ok()).unwrap_or(1);
            let version = message.seq - 1 + if frame.header.shard.get() == FIRST_SHARD.0 { 0 } else { base };
            notices.push(Notice::Entry { version, entry: message.body.into() });
        }
    }

    /// A member counts as caught up only by its acknowledgement, which it does not repeat for a committed entry. If that
    /// was lost, or the log is empty, an idle shard could never move a leader or a replica. So it gets a no-op.
    fn renew_acknowledgements(&mut self, now: Instant, replica: &mut Replica<Chat>) {
        self.unacknowledged = replica.lacks_acknowledgement().then(|| self.unacknowledged.unwrap_or(now));
        if self.unacknowledged.take_if(|since| now.since(*since) >= STUCK).is_some() {
            replica.enqueue_noop();
        }
    }

    /// Encodes the commands for the ranges that the shard lacks, and notes up to which version it has all.
    fn ranges(&mut self, directory: &Directory, replica: &Replica<Chat>, commands: &mut Vec<u8>) {
        let (shard, chat) = (replica.config().shard, replica.machine());
        if self.ranges_through >= directory.version || !directory.shards.contains_key(&shard) {
            return;
        }
        if !chat.has_ranges() {
            return create(RANGES_ROOM, None, commands);
        }
        let new = directory.tenants.iter().filter(|tenant| tenant.since > self.ranges_through);
        let missing =
            new.filter(|tenant| tenant.shards.contains(&shard) && chat.holding(tenant.id).is_none());
        let mut through = directory.version;
        for tenant in missing.take(BATCH) {
            create(
                &format!("{RANGES_ROOM}.{}", tenant.id.0),
                Some(&format!("{}", directory.buckets_on(tenant.id, shard))),
                commands,
            );
            through = through.min(tenant.since - 1);
        }
        self.ranges_through = through;
    }

    /// Encodes the command for the pending entry, unless there are others: together they might not fit in a request.
    fn entry(&self, replica: &Replica<Chat>, commands: &mut Vec<u8>) {
        let Some((version, body)) = self.append.as_ref().filter(|_| commands.is_empty()) else { return };
        let room = &self.log_room(replica);
        if replica.machine().room(SYSTEM, room).is_none() {
            return create(room, None, commands);
        }
        let key = Key::opaque(&format!("{room} {version} {}", crate::wire::entry::Digest::of(body)));
        let (expect_seq, content_type) = (Some(self.sequence_of(*version) - 1), "application/octet-stream");
        let publish =
            Publish { key, kind: KIND_MESSAGE, expect_seq, content_type, body, ..system_entry(room) };
        encode(Action::Plain(ChatCommand::Publish(publish)), commands);
    }

    /// The sequence of a version in its room, whose first entry is its creation.
    fn sequence_of(&self, version: u64) -> u64 {
        version.saturating_sub(self.base).max(1) + 1
    }

    /// The name has the cluster's id, so that a restored cluster does not find the directory of the old one. After a
    /// recovery it also has the version that the room continues from.
    fn log_room(&self, replica: &Replica<Chat>) -> String {
        let name = format!("{DIRECTORY_ROOM}.{}", replica.config().cluster);
        if self.base > 1 { format!("{name}.{}", self.base) } else { name }
    }

    /// The last version of the directory that a replica of its keeper has executed.
    fn stored(&self, replica: &Replica<Chat>) -> u64 {
        let base = match replica.config().shard {
            DIRECTORY => self.base,
            FIRST_SHARD => 0,
            _ => return 0,
        };
        replica
            .machine()
            .room(SYSTEM, &self.log_room(replica))
            .map_or(0, |room| room.head.saturating_sub(1) + base)
    }

    /// Sends a request as the next of its session, or registers one.
    fn submit(&mut self, now: Now, commands: &[u8], replica: &mut Replica<Chat>, effects: &mut Effects) {
        let session = replica
            .sessions()
            .of_client(client(replica).0)
            .map(|session| (session.session, session.number + 1));
        let (kind, commands) = if session.is_some() {
            (RequestKind::Commands, commands)
        } else {
            (RequestKind::Register, &[][..])
        };
        let (session, number) = session.unwrap_or_default();
        let header = RequestHeader {
            client: client(replica).0.into(),
            session: session.into(),
            number: number.into(),
            size: (commands.len() as u32).into(),
            kind: (kind as u32).into(),
            digest: RequestHeader::digest_of(commands).into(),
        };
        self.send(now, Command::Request, &[header.as_bytes(), commands].concat(), replica, effects);
    }

    fn read(&mut self, now: Now, version: u64, replica: &mut Replica<Chat>, effects: &mut Effects) {
        let (room, mut query) = (&self.log_room(replica), Vec::new());
        let page =
            Query::History { tenant: SYSTEM, room, from: self.sequence_of(version), limit: BATCH as u32 };
        Asker::TRUSTED
            .encode(&mut query)
            .and_then(|()| page.encode(&mut query))
            .expect("a Vec is never full");
        self.send(now, Command::Query, &query, replica, effects);
    }

    fn send(
        &mut self,
        now: Now,
        command: Command,
        payload: &[u8],
        replica: &mut Replica<Chat>,
        effects: &mut Effects,
    ) {
        let Some(mut draft) = replica.pool().draft(payload.len()) else { return };
        draft.extend(payload).expect("measured");
        let (config, from) = (replica.config(), Self::address(replica));
        let mut frame = Frame {
            header: FrameHeader::new(command, config.cluster, config.shard),
            payload: Some(draft.seal()),
        };
        self.counter += 1;
        frame.header.set_question_id(self.counter.into());
        frame.seal(from, replica.address(), replica.incarnation(), self.counter);
        replica.on_event(now, Event::Received { from, frame }, effects);
    }

    fn report(&mut self, now: Instant, directory: &Directory, replica: &Replica<Chat>) -> ReplicaReport {
        let (state, members, config) = (replica.observe(), replica.members(), replica.config());
        let (shard, id) = (config.shard, config.replica);
        if let Some(progress) = replica.mirror_progress().filter(|_| state.status != Status::Recovering) {
            return ReplicaReport { shard, id, ..MirrorReport::encode(progress, directory.version) };
        }
        if replica.is_sealed() {
            // Its group cannot commit again, so it must not keep the shard from being recovered.
            return ReplicaReport { shard, id, commit: state.commit, ..ReplicaReport::default() };
        }
        let (reachable, needed) = replica.quorum_heard(REACHABLE_FOR);
        let since = self.leads.filter(|(view, _)| *view == state.view).map_or(now, |(_, since)| since);
        self.leads = (state.is_primary && reachable >= needed).then_some((state.view, since));
        let (window, commands) = (LOAD_WINDOW.as_millis() as u64, replica.machine().commands());
        let elapsed = (now.since(core::mem::replace(&mut self.counted, now)).as_millis() as u64).min(window);
        let new = commands.saturating_sub(core::mem::replace(&mut self.commands, commands));
        self.load = self.load - self.load * elapsed / window + new * 1_000_000 / window;
        let serves = state.status == Status::Normal && !state.state_lost && !state.transferring;
        let is_migrating = config.shard == FIRST_SHARD && self.ranges_through > 0 && !directory.is_complete;
        ReplicaReport {
            shard,
            id,
            condition: if serves { Condition::Serving } else { Condition::Starting },
            failed_for: Duration::ZERO,
            view: state.view,
            commit: state.commit,
            leads_for: self.leads.map(|(_, since)| now.since(since)),
            config: members.number,
            highest: members.highest,
            voters: members.voters().collect(),
            standbys: members.ids().filter(|id| !members.is_voter(*id)).collect(),
            quorum: members.quorums().replication.max(members.quorums().view_change),
            caught_up: members.ids().filter(|id| state.is_primary && replica.is_caught_up(*id)).collect(),
            load: u32::try_from(self.load / 1_000).unwrap_or(u32::MAX),
            ranges_through: self.ranges_through,
            strays: if is_migrating {
                replica.machine().tenants_without_range().take(BATCH).collect()
            } else {
                Vec::new()
            },
        }
    }
}

/// Whether a shard that was restarted empty is still below the cluster's release. Its first replica passes those upgrades
/// alone, because a member or mirror on a lost node would block them.
fn upgrades_after_empty_restart(directory: &Directory, replica: &Replica<Chat>) -> bool {
    replica.release() < directory.lowest_release()
        && replica.members().list().len() == 1
        && directory.last_fork(replica.config().shard).is_some_and(|plan| plan.restarts_empty())
}

/// Whether a recovered shard must take no writes from edges yet. If it was restarted empty, or its copy is older than its
/// ranges, it would accept the rooms of other shards.
fn awaits_ranges(directory: &Directory, shard: ShardId, chat: &Chat) -> bool {
    let Some(fork) = directory.last_fork(shard) else { return false };

    // A shard that cannot store its ranges would wait forever, and could not be given space.
    let has_rules = chat.rules().rooms || fork.restarts_empty();
    if !has_rules || !chat.has_space_for_range() {
        return false;
    }

    let is_served = |tenant: &TenantEntry| tenant.is_ready && tenant.shards.contains(&shard);
    if !chat.has_ranges() {
        return directory.tenants.iter().any(is_served);
    }
    chat.tenants_without_range().filter_map(|id| directory.tenant(id)).any(is_served)
        || (chat.rules().splits && has_missed_split(directory, shard, chat))
}

/// Gives a replica what the directory knows of its shard's other copies.
fn describe_copies(directory: &Directory, wanted: &ShardEntry, replica: &mut Replica<Chat>) {
    if upgrades_after_empty_restart(directory, replica) {
        return replica.set_awaits_replicas(!directory.is_upgraded());
    }

    let mut copies = directory.copies(wanted, replica.config().replica);
    copies.has_missed_split = has_missed_split(directory, wanted.id, replica.machine());

    let is_splitting = !copies.relatives.is_empty();
    let lacks_members = wanted.staying().any(|placed| replica.members().get(placed.id).is_none());
    replica.set_awaits_replicas(is_splitting || lacks_members);
    replica.set_copies(copies);
}

fn client(replica: &Replica<Chat>) -> EdgeId {
    EdgeId(2 * (u64::from(replica.config().replica.0) + 1))
}

/// The shard whose log holds this version. The first shard decides between two attempts to found a directory.
fn log_shard_of(version: u64) -> ShardId {
    if version == 1 { FIRST_SHARD } else { DIRECTORY }
}

fn system_entry(room: &str) -> Publish<'_> {
    let (tenant, user, key) = (SYSTEM, AUTHOR, Key::opaque(room));
    Publish {
        tenant,
        room,
        user,
        key,
        kind: KIND_ROOM,
        parent: 0,
        expect_seq: None,
        salt: [0; 16],
        content_type: JSON,
        body: b"{}",
    }
}

/// Encodes the creation of a system room that neither retention nor a command can remove.
pub(super) fn create(room: &str, title: Option<&str>, commands: &mut Vec<u8>) {
    let settings = Settings { title, is_immutable: true, ..Settings::default() };
    let change = RoomChange::Create { kind: RoomKind::Open, settings, members: MemberList::default() };
    encode(Action::Entry(system_entry(room), change), commands);
}

fn encode(action: Action<'_>, commands: &mut Vec<u8>) {
    let context = Context { is_admin: true, ..Context::default() };
    RoomCommand { context, action }.encode(commands).expect("a Vec is never full");
}
