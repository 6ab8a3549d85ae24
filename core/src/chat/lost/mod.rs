//! What a file from before a fork shows of the changes that its shard has lost. `fork::reconcile` decides what to do.
//!
//! Invariant: a finding describes the file's last state, so a change that was taken back before the loss is not found.

mod kinds;
mod released;
mod rooms;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use self::kinds::{Loss, Topic, loss_of};
pub use self::released::{LostSink, Remedy, RemedyKind};
use super::Chat;
use super::rows::global::ended_key;
use super::tables::{DeletionRow, RevocationRow, Row as _, deletions_complete_since};
use crate::machine::Unanswered;
use crate::order::Collect as _;
use crate::shard::lineage::ForkPoint;
use crate::shard::map::SYSTEM;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::{Command, Erase, Key, MessageEvent};
use crate::wire::codec::Reader;
use crate::wire::people::devices::DeviceChange;
use crate::wire::people::repair::{Repair, UserTable};
use crate::wire::people::{PersonChange, person_id};
use crate::wire::retention::Policy;
use crate::wire::rooms::{Action, Change, RoomCommand, Subject};

/// The end of the mute that stands for the restriction of a reader who has left. It is one second before that of a
/// permanent mute, because a new role lifts only the former.
pub(crate) const FORMER_READERS_END_S: u64 = u64::MAX / super::SECOND - 1;

/// Receives the results of a search.
pub trait ChangeSink {
    fn entry(&mut self, entry: &MessageEvent<'_>);
    fn change(&mut self, change: LostChange);
}

/// The kinds, in the order in which they are repeated: first what stops further loss, and last what forbids erasures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LostKind {
    /// The number has the rule for messages in its high half, and that for age in the low. The time is zero if no lost
    /// command is known to have set the rule.
    Retention,
    RetainBytes,
    RetainUntilRead,
    /// The number is the role's code.
    Role,
    Ban,
    /// The number is that of the room's remaining owners.
    Remove,
    /// The number is its end in Unix seconds. A reader who has left counts as muted without end.
    Mute,
    /// The id is the blocker's.
    Block,
    /// The file has all devices of the tenant, as of the time. Each follows as a [`Self::Device`]. The number is the
    /// time of the last op that counts as part of both histories.
    Devices,
    Device,
    /// No change: the time is that of a later op of the file, which may have added a device.
    DeviceWrite,
    /// The number is the entry's sequence.
    Erase,
    /// The number is the message's sequence. The user has the short names of the files that stay, with spaces between them.
    RemoveFiles,
    DeleteRoom,
    /// The number is the last sequence that was removed.
    Cut,
    /// The number is 1 if the user's entries are erased too.
    DeleteUser,
    Revoke,
    Immutable,
    /// The user is a description, and the number a count.
    Other,
    /// No change: the file is of release 3, so a profile without a time may have been set after the fork.
    UndatedProfiles,
}

impl LostKind {
    const NAMES: [(Self, &str); 20] = [
        (Self::Retention, "retention"),
        (Self::RetainBytes, "retain_bytes"),
        (Self::RetainUntilRead, "retain_until_read"),
        (Self::Role, "role"),
        (Self::Ban, "ban"),
        (Self::Remove, "remove"),
        (Self::Mute, "mute"),
        (Self::Block, "block"),
        (Self::Devices, "remove_device"),
        (Self::Device, "device"),
        (Self::DeviceWrite, "device_write"),
        (Self::Erase, "erase"),
        (Self::RemoveFiles, "remove_files"),
        (Self::DeleteRoom, "delete_room"),
        (Self::Cut, "cut"),
        (Self::DeleteUser, "delete_user"),
        (Self::Revoke, "revoke"),
        (Self::Immutable, "immutable"),
        (Self::Other, "other"),
        (Self::UndatedProfiles, "undated_profiles"),
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Whether it only informs the verdicts on other kinds, and gets no step of its own.
    pub(crate) fn is_context(self) -> bool {
        matches!(self, Self::Device | Self::DeviceWrite | Self::UndatedProfiles)
    }

    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|it| it.1 == name).map(|it| it.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostChange {
    pub kind: LostKind,
    pub tenant: TenantId,
    pub room: String,
    pub user: String,
    /// For a user's deletion, its id if that is after its `time`.
    pub epoch: u64,
    pub number: u64,
    /// Unix nanoseconds: of a change that concerns no room, or of an erased entry that may be from after the fork. For a global
    /// room's members and settings, the stamp of the last lost change.
    pub time: u64,
    /// With a room, the id of a lost entry that a peer may return under another epoch and sequence. It is zero for a global
    /// room whose entries went with its deletion. Without a room, the id of a user.
    pub id: Option<[u8; 16]>,
    /// The key of an erased entry that has expired from the file, if the log has it. The user is then its author.
    pub key: Option<Key>,
}

impl LostChange {
    pub(crate) fn of(kind: LostKind, Subject { tenant, room, user }: Subject<'_>) -> Self {
        Self {
            kind,
            tenant,
            room: room.into(),
            user: user.into(),
            epoch: 0,
            number: 0,
            time: 0,
            id: None,
            key: None,
        }
    }

    pub(crate) fn of_policy(tenant: TenantId, room: &str, policy: Policy) -> Self {
        let number = u64::from(policy.messages) << 32 | u64::from(policy.age_s);
        Self { number, ..Self::of(LostKind::Retention, Subject { tenant, room, user: "" }) }
    }

    /// Whether it reports that the file may not show all deletions of rooms.
    #[doc(hidden)]
    #[must_use]
    pub fn doubts_room_deletions(&self) -> bool {
        self.kind == LostKind::Other && self.user == UNLISTED_DELETIONS
    }

    pub(crate) fn policy(&self) -> Policy {
        Policy { messages: (self.number >> 32) as u32, age_s: self.number as u32 }
    }

    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject { tenant: self.tenant, room: &self.room, user: &self.user }
    }
}

const UNLISTED_DELETIONS: &str = "older ops, whose deletions of rooms may be missing from this plan";

/// What a file's log still has of the ops after a fork.
#[derive(Debug, Default)]
pub(crate) struct LostLog {
    /// The timestamp of the fork's op, if the log reaches back to it. Otherwise any kind of command may be lost.
    pub(crate) fork_time: Option<u64>,
    /// The ops after the fork that the log no longer has.
    pub(crate) unread: u64,
    /// The timestamp of the oldest op with commands.
    oldest_time: Option<u64>,
    /// The encoded commands that may have to be repeated.
    commands: Vec<u8>,
    topics: Vec<Topic>,
    /// The tenant and the op's timestamp of each command that may have added a device.
    device_writes: Vec<(TenantId, u64)>,
    reports: Vec<LostChange>,
}

impl LostLog {
    /// Takes the commands of one request, and the timestamp of its op.
    pub(crate) fn add(&mut self, commands: &[u8], timestamp: u64) {
        self.oldest_time = Some(self.oldest_time.unwrap_or(timestamp).min(timestamp));

        let mut reader = Reader::new(commands);
        while let Ok(command) = RoomCommand::decode(&mut reader) {
            let tenant = command.action.subject().tenant;
            if matches!(command.action, Action::Person(_, PersonChange::Device(_, DeviceChange::Set(_)))) {
                self.device_writes.push((tenant, timestamp));
            }

            match loss_of(&command.action) {
                // The cluster keeps its own rooms up to date.
                _ if tenant == SYSTEM && !command.action.subject().room.is_empty() => {}
                Loss::Repeat(topic) => {
                    self.topics.extend((!self.topics.contains(&topic)).then_some(topic));
                    if !matches!(command.action, Action::Global(..)) {
                        command.encode(&mut self.commands).expect("it was decoded");
                    }
                }
                Loss::Report(what) => self.count(tenant, what, 1),
                Loss::Nothing => {}
            }
        }
    }

    pub(crate) fn count(&mut self, tenant: TenantId, what: &str, number: u64) {
        match self.reports.iter_mut().find(|it| it.tenant == tenant && it.user == what) {
            Some(report) => report.number += number,
            None => {
                let subject = Subject { tenant, room: "", user: what };
                self.reports.push(LostChange { number, ..LostChange::of(LostKind::Other, subject) });
            }
        }
    }

    fn concerns(&self, topic: Topic) -> bool {
        // A deletion also revokes.
        self.fork_time.is_none()
            || self.topics.contains(&topic)
            || (topic == Topic::Revocations && self.topics.contains(&Topic::DeletedUsers))
    }

    fn decoded(&self) -> impl Iterator<Item = RoomCommand<'_>> {
        let mut reader = Reader::new(&self.commands);
        core::iter::from_fn(move || RoomCommand::decode(&mut reader).ok())
    }

    fn actions(&self) -> impl Iterator<Item = Action<'_>> {
        self.decoded().map(|command| command.action)
    }
}

/// An erasure that the log has.
struct LoggedErasure<'a> {
    erase: Erase<'a>,
    /// The shard has refused it unless its user was a moderator.
    needs_moderator: bool,
}

impl<'a> LoggedErasure<'a> {
    fn of(command: &RoomCommand<'a>) -> Option<Self> {
        match command.action {
            Action::Plain(Command::Erase(erase)) => Some(Self { erase, needs_moderator: false }),
            Action::Moderate(erase) => Some(Self { erase, needs_moderator: !command.context.is_admin }),
            _ => None,
        }
    }
}

/// One search of a file.
struct Search<'a> {
    chat: &'a Chat,
    fork: ForkPoint,
    log: &'a LostLog,
    /// No change up to this time is lost.
    since: u64,
    /// The users whom the log's commands change, as retention may have removed the entries that name them.
    members: Vec<Subject<'a>>,
    /// The log's erasures, for the same reason.
    erasures: Vec<LoggedErasure<'a>>,
    blocks: &'a mut dyn Blocks,
    sink: &'a mut dyn ChangeSink,
}

impl Chat {
    /// Reports the entries after a fork, and the other changes.
    #[cold]
    pub(crate) fn search_lost(
        &self,
        fork: ForkPoint,
        log: &LostLog,
        blocks: &mut dyn Blocks,
        sink: &mut dyn ChangeSink,
    ) -> Result<(), Unanswered> {
        let member = |action| match action {
            Action::Entry(_, Change::Member { user, .. }) => Some(Subject { user, ..action.subject() }),
            _ => None,
        };
        let members = log.actions().filter_map(member).collect();
        let erasures = log.decoded().filter_map(|command| LoggedErasure::of(&command)).collect();
        let since = log.fork_time.or(fork.exact_time()).unwrap_or(0);
        let mut search = Search { chat: self, fork, log, since, members, erasures, blocks, sink };

        let rooms = search.entries()?;
        for topic in Topic::ALL.into_iter().filter(|topic| log.concerns(*topic)) {
            match topic {
                Topic::Retention => search.retention(),
                Topic::Rooms => rooms.iter().try_for_each(|room| search.room(room))?,
                Topic::DeletedRooms => search.deleted_rooms()?,
                Topic::Blocks => search.users(UserTable::Blocks, LostKind::Block)?,
                Topic::Devices => search.users(UserTable::Devices, LostKind::Device)?,
                Topic::DeletedUsers => search.users(UserTable::Deletions, LostKind::DeleteUser)?,
                Topic::Revocations => search.revocations(),
            }
        }

        log.reports.iter().for_each(|report| search.sink.change(report.clone()));
        Ok(())
    }
}

impl Search<'_> {
    fn tenants(&self) -> BTreeSet<TenantId> {
        let chat = self.chat;
        let mut tenants = chat.rooms.iter().map(|id| chat.room_row(id).tenant).collect_set();
        tenants.extend(chat.tenants_with_range());
        tenants.extend(chat.revocations.index.keys().map(|(tenant, _)| *tenant));
        tenants.extend(self.log.actions().map(|action| action.subject().tenant));
        tenants.remove(&SYSTEM);
        tenants
    }

    /// The time after which a row or a revocation may be lost. The repair of an earlier fork keeps its original time.
    fn earliest(&self) -> u64 {
        let time = |action| match action {
            Action::Person(_, PersonChange::Repair(Repair::Block { stamp, is_on: true, .. })) => Some(stamp),
            Action::Person(_, PersonChange::Repair(Repair::DeleteUser { deleted, .. })) => {
                Some(deleted.time.get())
            }
            Action::Person(_, PersonChange::Repair(Repair::Revoke { before_ms })) => {
                Some(before_ms.saturating_mul(1_000_000))
            }
            _ => None,
        };
        self.log.actions().filter_map(time).map(|time| time.saturating_sub(1)).fold(self.since, u64::min)
    }

    /// A rule has no time, so without a complete log every rule is reported.
    fn retention(&mut self) {
        let chat = self.chat;
        let is_rule = |action: &Action<'_>| loss_of(action) == Loss::Repeat(Topic::Retention);
        let named = Vec::from_iter(self.log.actions().filter(is_rule).map(|it| it.subject()));
        let is_named = |tenant, room: &str| named.iter().any(|it| it.tenant == tenant && it.room == room);
        let time = |tenant, room: &str| if is_named(tenant, room) { chat.timestamp } else { 0 };
        let is_partial = self.log.fork_time.is_none();

        for tenant in self.tenants().into_iter().filter(|it| is_partial || is_named(*it, "")) {
            let change = LostChange::of_policy(tenant, "", chat.retention.of_tenant(tenant));
            self.sink.change(LostChange { time: time(tenant, ""), ..change });
        }
        for id in chat.rooms.iter() {
            let room = self.in_room(id, LostKind::Retention, "");
            let policy = chat.retained(room.tenant, Some(id)).room;
            let may_be_lost = (is_partial && !policy.is_empty()) || is_named(room.tenant, &room.room);
            if may_be_lost && room.tenant != SYSTEM && room.epoch <= self.fork.last_kept {
                self.sink.change(LostChange {
                    epoch: room.epoch,
                    time: time(room.tenant, &room.room),
                    ..LostChange::of_policy(room.tenant, &room.room, policy)
                });
            }
        }
    }

    fn deleted_rooms(&mut self) -> Result<(), Unanswered> {
        let chat = self.chat;
        let mut deleted = Vec::new();
        for &(_, slot) in chat.changes.deletions.iter().filter(|(time, _)| *time > self.since) {
            let row = DeletionRow::at(&chat.forest, slot);
            deleted.push((
                Subject { tenant: TenantId(row.tenant.get()), room: row.name.get(), user: "" },
                row.epoch.get(),
            ));
        }

        // The list of deletions may have begun after the fork, or have dropped some. Only the log then has those.
        let is_listed = chat.changes.are_tracked() && deletions_complete_since(&chat.forest) <= self.since;
        if self.log.unread > 0 && !is_listed {
            let subject = Subject { tenant: SYSTEM, room: "", user: UNLISTED_DELETIONS };
            self.sink
                .change(LostChange { number: self.log.unread, ..LostChange::of(LostKind::Other, subject) });
        }

        for action in self.log.actions() {
            let subject = Subject { user: "", ..action.subject() };
            let id = chat.rooms.find(&chat.forest, subject.tenant, subject.room);
            let with_epoch = |epoch| id.filter(|id| chat.room_row(*id).epoch == epoch);
            match action {
                _ if chat.check_owned(subject.tenant, subject.room).is_err() => {}
                Action::Delete(_, epoch)
                    if with_epoch(epoch).is_none() && !deleted.contains(&(subject, epoch)) =>
                {
                    deleted.push((subject, epoch));
                }
                Action::Person(_, PersonChange::Repair(Repair::Cut { epoch, through }))
                    if with_epoch(epoch).is_some_and(|id| chat.first(id) - chat.base(id) > through) =>
                {
                    self.sink.change(LostChange {
                        epoch,
                        number: through,
                        ..LostChange::of(LostKind::Cut, subject)
                    });
                }
                _ => {}
            }
        }

        let mut source = Source::new(self.blocks);
        for (subject, epoch) in deleted.into_iter().filter(|(it, _)| it.tenant != SYSTEM) {
            let is_shared = epoch <= self.fork.last_kept;
            let mut id = None;
            source.scan(&chat.forest, &ended_key(subject.tenant, subject.room, &[]), &[], &mut |_, _| {
                id = (!is_shared).then_some([0; 16]);
                false
            });
            if is_shared || id.is_some() {
                self.sink.change(LostChange { epoch, id, ..LostChange::of(LostKind::DeleteRoom, subject) });
            }
        }
        Ok(source.check()?)
    }

    /// Before release 4, only the log can show that the file never had a device, so an older device counts as shared.
    fn devices_shared_until(&self) -> u64 {
        if self.log.fork_time.is_some() || self.chat.rules().device_records {
            return self.since;
        }

        let before_log = self.log.oldest_time.map(|time| time.saturating_sub(ForkPoint::INDEX_MAX));
        self.since.max(before_log.unwrap_or(self.chat.timestamp))
    }

    /// A device's removal may leave no row, so all devices that are left are reported.
    fn users(&mut self, table: UserTable, kind: LostKind) -> Result<(), Unanswered> {
        let chat = self.chat;
        let since = self.earliest();
        let shared_until = self.devices_shared_until();
        let tenants = self.tenants();
        let revoked = RevocationRow::all(&chat.forest).filter(|(_, row)| row.before >= since / 1_000_000);
        let mut names = Vec::from_iter(
            revoked.map(|(_, it)| (person_id(TenantId(it.tenant.get()), it.user.get()), it.user.get())),
        );
        // A revocation has only the alias of a long name.
        let log = self.log;
        for action in log.actions() {
            if let Action::Person(Subject { tenant, user, .. }, PersonChange::Delete { .. }) = action {
                names.push((person_id(tenant, user), user));
            }
        }

        let mut source = Source::new(self.blocks);
        for tenant in tenants.into_iter().filter(|it| chat.holding(*it).is_none_or(|it| it.is_home)) {
            let subject = Subject { tenant, room: "", user: "" };
            if table == UserTable::Deletions && !chat.rules().repairs {
                self.sink.change(LostChange::of(LostKind::UndatedProfiles, subject));
            }
            if table == UserTable::Devices {
                self.sink.change(LostChange {
                    time: chat.timestamp,
                    number: shared_until,
                    ..LostChange::of(LostKind::Devices, subject)
                });
                let mut writes = chat.additions_of_removed_devices(&mut source, tenant);
                writes.retain(|time| *time > shared_until);
                writes
                    .extend(log.device_writes.iter().filter(|(it, _)| *it == tenant).map(|(_, time)| *time));
                for time in writes {
                    self.sink.change(LostChange { time, ..LostChange::of(LostKind::DeviceWrite, subject) });
                }
            }

            chat.scan_users(&mut source, tenant, table, &[], &mut |row| {
                let user = match table {
                    UserTable::Blocks if row.flag && row.time > since => row.name.as_str(),
                    UserTable::Deletions if row.name.is_empty() && row.time > since => {
                        names.iter().find(|(id, _)| *id == row.person).map_or("", |(_, name)| name)
                    }
                    UserTable::Devices => "",
                    UserTable::Blocks | UserTable::Deletions => return true,
                };
                let change = LostChange::of(kind, Subject { user, ..subject });
                self.sink.change(LostChange {
                    id: Some(row.person),
                    time: row.time,
                    epoch: if row.deletion_id > row.time { row.deletion_id } else { 0 },
                    number: if table == UserTable::Deletions {
                        row.as_deleted().mode.0.into()
                    } else {
                        row.flag.into()
                    },
                    ..change
                });
                true
            });
        }
        Ok(source.check()?)
    }

    fn revocations(&mut self) {
        let since_ms = self.earliest() / 1_000_000;
        for (_, row) in RevocationRow::all(&self.chat.forest).filter(|(_, row)| row.before >= since_ms) {
            let subject = Subject { tenant: TenantId(row.tenant.get()), room: "", user: row.user.get() };
            let time = row.before.get().saturating_mul(1_000_000);
            self.sink.change(LostChange { time, ..LostChange::of(LostKind::Revoke, subject) });
        }
    }
}
