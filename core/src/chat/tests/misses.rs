//! Commands, tasks and queries that read rows which were not fetched.

use zerocopy::{FromBytes as _, FromZeros as _, IntoBytes as _};

use super::*;
use crate::chat::global::{self, ExportQuery};
use crate::chat::ids::RoomId;
use crate::chat::rows::Tag;
use crate::store::forest::Opening;
use crate::store::rows::{Bytes, Map, RowTable};
use crate::types::RELEASE;
use crate::wire::attachments::{AttachmentChange, AttachmentId, Garbage, REMOVE_OR_POSTPONE, Upload};
use crate::wire::chat::{ANSWER_HEAD, Erase, JSON};
use crate::wire::global::{GlobalChange, PeerPosition, Region, RegionChange};
use crate::wire::people::devices::{DeviceChange, DeviceUpdate};
use crate::wire::people::{Deletion, PersonChange};
use crate::wire::retention::Retain;
use crate::wire::rooms::{
    Change, Finding, Guard, KIND_EDIT, KIND_REACTION, KIND_ROOM, Marker, MemberList, Role, RoomKind,
    Settings, Subject, fingerprint,
};
use crate::wire::stores::RecordChange;

pub(super) const ANN: Subject<'static> = Subject { tenant: TENANT, room: "r", user: "ann" };
pub(super) const BOB: Subject<'static> = Subject { user: "bob", ..ANN };
/// The user whose commands have a server token.
pub(super) const ADMIN: Subject<'static> = Subject { user: "admin", ..ANN };
/// The room that is evicted while [`Harness::probe`] causes a miss, if the shard has it.
const IDLE: &str = "idle";
const BAN: Change<'static> = Change::Member { user: "bob", role: Some(Role::Banned), mute_s: None };

#[derive(Debug, PartialEq)]
struct Output {
    outcome: Outcome,
    feed: Vec<u8>,
}

#[derive(PartialEq)]
struct Snapshot {
    tables: Vec<u8>,
    indexes: String,
    rest: String,
}

/// What is derived from rows that can be evicted.
fn describe_indexes(chat: &Chat) -> String {
    let find =
        |id| chat.rooms.find(&chat.forest, chat.room_row(id).tenant, tables::room_name(&chat.forest, id));
    let rooms: Vec<_> = chat.rooms.iter().map(find).collect();
    let settings: Vec<_> = chat.settings.iter().collect();
    let quotas = chat.quotas.trimmed();
    let tags = chat.dedup.former_tags();
    format!("{rooms:?} {settings:?} {quotas:?} {tags:?} {:?} {}", chat.stored, chat.retention.rooms)
}

fn snapshot(chat: &Chat) -> Snapshot {
    Snapshot {
        tables: chat.forest.pages().bytes().to_vec(),
        indexes: describe_indexes(chat),
        rest: format!("{} {:?}", chat.forest.describe(), chat.occupancy()),
    }
}

pub(super) fn encode(action: Action<'_>, guard: Option<Guard<'_>>) -> Vec<u8> {
    let is_admin = action.subject().user == ADMIN.user || matches!(action, Action::Person(..));
    let command = RoomCommand { context: Context { is_admin, ..Context::default() }, action };
    let mut bytes = Vec::new();
    Guarded { terms: None, guard, command }.encode(&mut bytes).unwrap();
    bytes
}

/// A cache that has only the blocks which an earlier pass has asked for.
struct ColdCache<'a> {
    disk: &'a mut Disk,
    loaded: Vec<BlockRef>,
}

impl Blocks for ColdCache<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        if self.loaded.contains(reference) { self.disk.get(reference) } else { None }
    }
}

impl Harness {
    pub(super) fn of_release(release: u32) -> Self {
        let mut shard = Self::new(Limits { keys: 4, ..Limits::tiny() });
        shard.chat.set_release(release);
        shard
    }

    /// Moves all rows to disk, and begins the next op.
    pub(super) fn flush(&mut self) {
        self.op += 1;
        self.disk.flush(&mut self.chat, self.op);
        self.op += 1;
    }

    /// Another replica, which has restarted from the last checkpoint.
    pub(super) fn replica(&mut self) -> Self {
        let own = &self.chat.forest;
        let opening =
            Opening::with_packing(own.shape().clone(), own.newest().unwrap(), own.pages().packing());
        let forest = self.disk.load(opening);
        let mut chat = Chat::with_seed(self.chat.formatted, &LAYOUT, self.op);
        chat.restore(forest).unwrap();
        Self { chat, disk: self.disk.clone(), op: self.op, feed: Vec::new() }
    }

    fn evict_idle_room(&mut self) {
        let Some(id) = self.chat.rooms.find(&self.chat.forest, TENANT, IDLE) else { return };
        self.chat.forest.residency_mut().track_rooms(self.chat.rooms.len());
        tables::evict_room(&mut self.chat.forest, id, true);
        assert_eq!(tables::resident_name(&self.chat.forest, id), None);
    }

    fn load_rooms(&mut self) {
        let forest = &mut self.chat.forest;
        forest.residency_mut().begin_trial();
        for id in self.chat.rooms.ids() {
            tables::require_room(forest, id);
        }
        forest.residency_mut().end_trial();
        assert!(forest.load_absent_rows(&mut self.disk).is_ok());
    }

    /// Fetches with a cold cache, and returns the fetched rows.
    pub(super) fn fetch(&mut self, commands: &[u8]) -> Map {
        let time = self.at().time;
        let mut cache = ColdCache { disk: &mut self.disk, loaded: Vec::new() };
        let mut done = 0;
        while let Err(why) = self.chat.prefetch(time, &mut [commands].into_iter(), &mut done, &mut cache) {
            let Unanswered::Needs(reference) = why else { panic!("{why:?}") };
            cache.loaded.push(reference);
        }

        self.chat.set_time(time, None);
        self.chat.forest.rows.fetched.as_ref().map(RowTable::to_map).unwrap_or_default()
    }

    /// Returns the first command's outcome, and all events.
    fn apply(&mut self, commands: &[u8]) -> Output {
        assert!(self.chat.check(commands));
        let mut reply = Vec::new();
        let mut feed = Vec::new();
        self.chat.apply(self.at(), 1, commands, &mut reply, &mut feed);
        Output { outcome: Outcome::decode(&mut Reader::new(&reply)).unwrap(), feed }
    }

    /// Executes an entry that finds no row in the memtable.
    pub(super) fn run_from_disk(&mut self, commands: &[u8]) -> Outcome {
        self.flush();
        self.fetch(commands);
        self.chat.advance_tasks(&mut Vec::new());
        self.apply(commands).outcome
    }

    fn omit_all(&mut self, fetched: &Map, tag: Tag) {
        fetched.keys().filter(|key| key[0] == tag as u8).for_each(|key| self.chat.forest.rows.omit(key));
    }

    /// Executes a command that succeeds. Other replicas execute it too, each without one of the predicted rows or ranges.
    #[track_caller]
    pub(super) fn probe(&mut self, command: &[u8]) -> Outcome {
        self.flush();
        self.chat.prefetch(self.at().time, &mut [command].into_iter(), &mut 0, &mut self.disk).unwrap();
        self.chat.set_time(self.at().time, None);
        let fetched = self.chat.forest.rows.fetched.as_ref().map(RowTable::to_map).unwrap_or_default();
        let expected = self.apply(command);
        assert_eq!(expected.outcome.error, None);
        assert_eq!(self.chat.missed_rows(), 0);

        let mut needed: Vec<&Bytes> = Vec::new();
        for key in fetched.keys() {
            let mut other = self.replica();
            assert_eq!(other.fetch(command), fetched, "a restart or a cold cache changes what is fetched");
            other.chat.forest.rows.omit(key);
            let before = snapshot(&other.chat);

            other.evict_idle_room();
            let mut output = other.apply(command);
            other.load_rooms();
            if other.chat.missed_rows() > 0 {
                assert_eq!(output.outcome.error, Some(ErrorCode::Overloaded), "without {key:?}");
                assert_eq!(output.feed, [0_u8; 0], "without {key:?}");
                assert!(snapshot(&other.chat) == before, "the state has changed without {key:?}");
                needed.push(key);

                // The retry shows that the idempotency key is unused, and that the indexes are intact.
                other.fetch(command);
                output = other.apply(command);
            }
            assert_eq!(output, expected, "without {key:?}");
            assert!(other.chat.forest.pages().bytes() == self.chat.forest.pages().bytes(), "without {key:?}");
        }

        assert!(fetched.is_empty() || !needed.is_empty(), "the command reads none of its rows");
        expected.outcome
    }

    /// An entry with a new key. Keys without a time go to disk when the small table evicts them.
    pub(super) fn entry(
        &self,
        Subject { room, user, .. }: Subject<'static>,
        parent: u64,
    ) -> Publish<'static> {
        let key = Key::opaque(&format!("{}", self.op));
        Publish { room, user, parent, content_type: JSON, ..message(key, br#"{"emoji":"x"}"#) }
    }

    pub(super) fn sending(&self, by: Subject<'static>, parent: u64, guard: Option<Guard<'_>>) -> Vec<u8> {
        encode(Action::Plain(Command::Publish(self.entry(by, parent))), guard)
    }

    pub(super) fn changing(
        &self,
        by: Subject<'static>,
        parent: u64,
        change: Change<'_>,
        guard: Option<Guard<'_>>,
    ) -> Vec<u8> {
        encode(Action::Entry(Publish { kind: change.kind(), ..self.entry(by, parent) }, change), guard)
    }

    /// Creates ann's room with bob as a member, and returns its epoch.
    pub(super) fn create_team(&mut self, kind: RoomKind, guard: Option<Guard<'_>>) -> u64 {
        let mut list = Vec::new();
        let members = MemberList::encode([("bob", Role::Member)], &mut list).unwrap();
        self.probe(&self.changing(
            ANN,
            0,
            Change::Create { kind, settings: Settings::default(), members },
            guard,
        ))
        .epoch
    }

    /// Ann's erasure of an entry of bob.
    pub(super) fn erasing(&self, epoch: u64, seq: u64, finding: Finding) -> Vec<u8> {
        let Publish { tenant, room, user, key, salt, .. } = self.entry(ANN, 0);
        let erase = Erase { tenant, room, user, key, epoch, seq, author: "bob", of: key, salt, now: true };
        encode(Action::Moderate(erase), Some(Guard { finding, ..Guard::default() }))
    }

    /// Probes a message, a reply, an edit, a reaction, and their erasures. `after` follows each command.
    fn probe_messages(&mut self, epoch: u64, after: &mut dyn FnMut(&mut Self)) {
        let mentions = |list| Some(Guard { mentions: Some(list), ..Guard::default() });
        let mut probe = |command: &dyn Fn(&Self) -> Vec<u8>| {
            let seq = self.probe(&command(self)).seq;
            after(self);
            seq
        };

        let parent = probe(&|it| it.sending(BOB, 0, mentions(&b"\x03ann"[..])));
        let head = probe(&|it| it.sending(ANN, parent, None));
        let edit =
            probe(&|it| it.changing(BOB, parent, Change::Edit { epoch, head }, mentions(&b"\x02cy"[..])));
        let reaction = probe(&|it| {
            it.changing(BOB, parent, Change::React { epoch, head, emoji: "x", is_on: true }, None)
        });

        let texts = [fingerprint("x"), 0];
        probe(&|it| it.erasing(epoch, edit, Finding::Entry { kind: KIND_EDIT, parent, texts }));
        probe(&|it| it.erasing(epoch, reaction, Finding::Entry { kind: KIND_REACTION, parent, texts }));
        probe(&|it| it.erasing(epoch, parent, Finding::Nothing));
        probe(&|it| it.sending(BOB, 0, None));
    }
}

/// The outcome of a banned user's message whose ban was not fetched.
fn publish_past_a_ban(release: u32) -> Outcome {
    let mut shard = Harness::of_release(release);
    shard.create_team(RoomKind::Open, None);
    shard.run_from_disk(&shard.changing(ANN, 0, BAN, None));
    let command = shard.sending(BOB, 0, None);
    assert_eq!(shard.run_from_disk(&command).error, Some(ErrorCode::Banned));

    let fetched = shard.fetch(&command);
    shard.omit_all(&fetched, Tag::Membership);
    let outcome = shard.apply(&command).outcome;
    assert!(shard.chat.missed_rows() > 0);
    outcome
}

#[test]
fn a_missed_ban_gives_a_temporary_error() {
    assert!(error(publish_past_a_ban(RELEASE)).entry().temporary);
}

#[test]
fn release_3_counts_a_miss_and_replays_as_before() {
    assert_eq!(publish_past_a_ban(STRICT_RELEASE).error, None);
}

#[test]
fn an_erasure_in_the_entry_with_the_upgrade_misses_no_row() {
    let mut shard = Harness::of_release(STRICT_RELEASE);
    let epoch = shard.create_team(RoomKind::Open, None);
    shard.flush();
    let command = shard.erasing(epoch, 1, Finding::Entry { kind: KIND_ROOM, parent: 0, texts: [0; 2] });

    shard.fetch(&command);
    shard.chat.set_release(RELEASE);

    assert_eq!(shard.apply(&command).outcome.error, None);
    assert_eq!(shard.chat.missed_rows(), 0);
}

#[test]
fn a_member_of_a_direct_room_that_release_2_has_emptied_is_added_without_a_miss() {
    let admin = Subject { room: "@00000000000000000000000000000000", ..ADMIN };
    let mut list = Vec::new();
    let members = MemberList::encode([("bob", Role::Member)], &mut list).unwrap();
    let create = Change::Create { kind: RoomKind::Direct, settings: Settings::default(), members };
    let giving = |role| Change::Member { user: "bob", role: Some(role), mute_s: None };

    let mut shard = Harness::of_release(ROOMS_RELEASE);
    for change in [create, giving(Role::None)] {
        shard.flush();
        let command = shard.changing(admin, 0, change, None);
        shard.fetch(&command);
        assert_eq!(shard.apply(&command).outcome.error, None);
    }

    // A shard without any rows would skip the fetch.
    shard.chat.set_release(RELEASE);
    shard.create_team(RoomKind::Open, None);

    shard.probe(&shard.changing(admin, 0, giving(Role::Member), None));
}

#[test]
fn a_miss_undoes_a_command_about_messages() {
    let mut shard = Harness::of_release(RELEASE);
    let epoch = shard.create_team(RoomKind::Open, None);
    let first = shard.sending(ANN, 0, None);
    shard.probe(&first);

    shard.probe_messages(epoch, &mut |_| {});
    shard.probe(&encode(Action::Read(ANN, Marker { epoch, seq: 3, ordinal: 2, own: 1 }), None));
    assert!(shard.probe(&first).duplicate);
}

#[test]
fn a_miss_undoes_a_command_about_rooms_and_members() {
    let mut shard = Harness::of_release(RELEASE);
    let epoch = shard.create_team(RoomKind::Open, None);
    let settings =
        Settings { title: Some("title"), slow_s: Some(1), retain_bytes: Some(20), ..Settings::default() };
    let add = Change::Member { user: "cy", role: None, mute_s: None };

    shard.probe(&encode(Action::Plain(Command::RoomOpen { tenant: TENANT, room: "r", user: "bob" }), None));
    shard.probe(&encode(Action::Plain(Command::Enter { tenant: TENANT, room: "r", user: "bob" }), None));
    for change in [Change::Update(settings), add, BAN] {
        shard.probe(&shard.changing(ANN, 0, change, None));
    }
    shard.probe(&shard.sending(Subject { user: "guest", ..ANN }, 0, None));
    shard.probe(&shard.changing(Subject { user: "cy", ..ANN }, 0, Change::Depart, None));
    shard.probe(&encode(Action::Person(ANN, PersonChange::ClearTexts), None));
    shard.probe(&encode(Action::Delete(ANN, epoch), None));

    let basis = Some(Guard { basis: Some(1), ..Guard::default() });
    shard.create_team(RoomKind::Private, basis);
    shard.probe(&shard.changing(BOB, 0, Change::Handshake { is_fence: true }, basis));
    shard.probe(&shard.changing(ANN, 0, add, None));
}

#[test]
fn a_miss_undoes_a_command_about_a_user() {
    let mut shard = Harness::of_release(RELEASE);
    shard.create_team(RoomKind::Open, None);
    let device = DeviceChange::Set(DeviceUpdate { version: 1, ..DeviceUpdate::default() });
    let mut probe = |change| shard.probe(&encode(Action::Person(BOB, change), None));

    probe(PersonChange::Profile([Some("Bob"), None, None]));
    probe(PersonChange::Block { user: "ann", is_on: true, stamp: 0 });
    probe(PersonChange::Inbox { hiding: None, is_silenced: Some(true) });
    probe(PersonChange::Device([1; 16], device));
    probe(PersonChange::Device([1; 16], DeviceChange::Claim(7)));
    let id = probe(PersonChange::Delete { erases: true, shards: 1, keep_s: 60 }).time.into();
    probe(PersonChange::Progress(Deletion { id, ..Deletion::default() }));
}

#[test]
fn a_miss_undoes_a_command_about_attachments() {
    let mut shard = Harness::of_release(RELEASE);
    shard.create_team(RoomKind::Open, None);
    let upload = Upload {
        size: 1.into(),
        tenant_most: 9.into(),
        user_most: 9.into(),
        keep_s: 60.into(),
        ..Upload::new_zeroed()
    };

    let limited = AttachmentChange::LimitedUpload { upload: &upload, unused_most: 9 };
    let outcome = shard.probe(&encode(Action::Attachment(ANN, limited), None));
    let (unused, _) = AttachmentId::read_from_prefix(&outcome.chain.0).unwrap();
    shard.probe(&encode(Action::Attachment(ANN, AttachmentChange::Cancel(&unused)), None));
    shard.probe(&encode(Action::Person(Subject { room: "", ..ANN }, PersonChange::EndUploads), None));

    let outcome = shard.probe(&encode(Action::Attachment(ANN, AttachmentChange::Upload(&upload)), None));
    let (id, _) = AttachmentId::read_from_prefix(&outcome.chain.0).unwrap();
    shard.probe(&shard.sending(ANN, 0, Some(Guard { attachments: Some(id.as_bytes()), ..Guard::default() })));
    let garbage = Garbage { tenant: TENANT.0.into(), id, forgets: 1, ..Garbage::default() };
    let postponed = Garbage { removes: REMOVE_OR_POSTPONE, ..garbage };
    let change = AttachmentChange::Postpone { garbage: postponed.as_bytes(), delay_s: 60 };
    shard.probe(&encode(Action::Attachment(ADMIN, change), None));
    shard.probe(&encode(Action::Person(Subject { room: "", ..ANN }, PersonChange::ClearTexts), None));
    shard.probe(&encode(RecordChange::new_zeroed().command().action, None));
    shard.probe(&encode(Action::Attachment(ADMIN, AttachmentChange::Forget(garbage.as_bytes())), None));
}

/// The second copy of a global room.
pub(super) struct Peer {
    pub(super) shard: Harness,
    after: PeerPosition,
}

pub(super) fn regions() -> [Region; 2] {
    ["eu", "us"].map(|name| Region::new(name).unwrap())
}

impl Peer {
    /// Creates the room at `home`, and its copy.
    pub(super) fn of(home: &mut Harness) -> Self {
        let mut change = RegionChange { home: regions()[0], ..RegionChange::default() };
        change.regions[..2].copy_from_slice(&regions());
        home.create_team(RoomKind::Open, Some(Guard { regions: Some(&change), ..Guard::default() }));

        let mut peer = Self { shard: Harness::of_release(RELEASE), after: PeerPosition::default() };
        peer.catch_up(home);
        peer
    }

    fn next_import(&self, home: &mut Harness) -> Vec<u8> {
        let query = ExportQuery { tenant: TENANT, name: "r", ends: regions(), after: self.after, clock: 0 };
        let mut answer = Vec::new();
        global::export(&home.chat, query, &mut home.disk, &mut answer).unwrap();

        let batch = &answer[ANSWER_HEAD + size_of::<PeerPosition>()..];
        encode(Action::Global(ADMIN, GlobalChange::Import(batch)), None)
    }

    pub(super) fn catch_up(&mut self, home: &mut Harness) {
        let head = |shard: &Harness| shard.chat.room(TENANT, "r").map(|room| room.head);
        for _ in 0..5 {
            let import = self.next_import(home);
            let outcome = self.shard.probe(&import);
            self.after = PeerPosition::read_from_prefix(&outcome.chain.0).unwrap().0;
            if head(&self.shard) == head(home) {
                return;
            }
        }
        panic!("the peer does not catch up");
    }
}

#[test]
fn a_miss_undoes_a_whole_import() {
    let mut home = Harness::of_release(RELEASE);
    let mut peer = Peer::of(&mut home);
    let epoch = home.chat.room(TENANT, "r").unwrap().epoch;

    // First each item names entries on disk, and then entries of its own batch.
    home.probe_messages(epoch, &mut |home| peer.catch_up(home));
    home.probe_messages(epoch, &mut |_| {});
    home.probe(&home.changing(ANN, 0, BAN, None));
    peer.catch_up(&mut home);
}

#[test]
fn clearing_a_users_titles_keeps_their_message_in_the_index() {
    let mut shard = Harness::of_release(RELEASE);
    shard.create_team(RoomKind::Open, None);
    let guest = Subject { user: "guest", ..ANN };
    let clear = encode(Action::Person(guest, PersonChange::ClearTexts), None);

    for commands in [[shard.sending(guest, 0, None), clear.clone()].concat(), clear] {
        assert_eq!(shard.run_from_disk(&commands).error, None);
        assert_eq!(shard.chat.searched_rooms(TENANT, "guest", &mut shard.disk).unwrap(), ["r"]);
    }
    assert_eq!(shard.chat.missed_rows(), 0);
}

#[test]
fn an_import_misses_no_edit_after_its_entry_has_erased_many() {
    let mut home = Harness::of_release(RELEASE);
    let mut shard = Harness::new(Limits { erasures: 256, ..Limits::tiny() });
    shard.chat.set_release(RELEASE);
    Peer::of(&mut home);
    let mut peer = Peer { shard, after: PeerPosition::default() };
    let parent = home.run_from_disk(&home.sending(BOB, 0, None)).seq;
    peer.catch_up(&mut home);

    let edit = |shard: &mut Harness| {
        let room = shard.chat.room(TENANT, "r").unwrap();
        let change = Change::Edit { epoch: room.epoch, head: room.head };
        shard.run_from_disk(&shard.changing(BOB, parent, change, None))
    };
    let mut commands = Vec::new();
    for _ in 0..20 {
        let Outcome { epoch, seq, .. } = edit(&mut peer.shard);
        let Publish { tenant, room, user, key: of, salt, .. } = peer.shard.entry(BOB, 0);
        let key = Key::opaque(&format!("erasure of {seq}"));
        let erase = Erase { tenant, room, user, key, epoch, seq, author: user, of, salt, now: true };

        let finding = Finding::Entry { kind: KIND_EDIT, parent, texts: [0; 2] };
        let guard = Guard { finding, ..Guard::default() };
        commands.extend(encode(Action::Plain(Command::Erase(erase)), Some(guard)));
    }
    edit(&mut home);
    commands.extend(peer.next_import(&mut home));

    assert_eq!(peer.shard.run_from_disk(&commands).error, None);
    assert_eq!(peer.shard.chat.missed_rows(), 0);
    assert_eq!(peer.shard.chat.room(TENANT, "r").unwrap().head, parent + 2 * 20 + 1);
}

#[test]
fn a_miss_leaves_the_other_commands_of_its_entry() {
    let mut shard = Harness::of_release(RELEASE);
    shard.create_team(RoomKind::Open, None);
    let ban = shard.changing(ANN, 0, BAN, None);
    shard.flush();
    let commands = [shard.sending(ANN, 0, None), ban, shard.sending(BOB, 0, None)].concat();

    // The ban reads the census only after it has appended its entry.
    let fetched = shard.fetch(&commands);
    shard.omit_all(&fetched, Tag::Census);
    shard.apply(&commands);
    shard.flush();

    let mut entries = Vec::new();
    let mut sink = |it: MessageEvent<'_>| entries.push(format!("{} {}", it.seq, it.author));
    shard.replica().chat.messages(TENANT, "r", &mut shard.disk, &mut sink).unwrap();
    assert_eq!(entries, ["1 ann", "2 ann", "3 bob"]);
}

#[test]
fn a_task_with_a_miss_stays_due() {
    let mut shard = Harness::of_release(ROOMS_RELEASE);
    shard.create_team(RoomKind::Open, None);
    shard.chat.set_release(RELEASE);
    shard.run_from_disk(&shard.sending(ADMIN, 0, None));
    assert_eq!(shard.chat.legacy.members.len(), 1, "each op moves one member to disk");

    shard.flush();
    let fetched = shard.fetch(&[]);
    shard.omit_all(&fetched, Tag::Census);
    let before = snapshot(&shard.chat);
    shard.chat.advance_tasks(&mut Vec::new());
    assert!(snapshot(&shard.chat) == before && shard.chat.has_tasks());

    shard.run_from_disk(&shard.sending(ADMIN, 0, None));
    assert_eq!(shard.chat.legacy.members.len(), 0);
    assert_eq!(shard.chat.occupancy().members, 2);
}

#[test]
fn a_read_of_fetched_rows_outside_an_entry_is_a_miss() {
    let mut shard = Harness::of_release(RELEASE);
    shard.create_team(RoomKind::Open, None);

    shard.chat.reader(RoomId(0), "bob", false).unwrap();

    assert_eq!(shard.chat.missed_rows(), 1);
}

#[test]
fn a_retracted_answer_has_only_the_error() {
    let mut answer = vec![7; 3 + ANSWER_HEAD + 5];

    Harness::of_release(RELEASE).chat.retract_answer(&mut answer, 3);

    let mut reader = Reader::new(&answer[3..]);
    assert_eq!(AnswerHead::decode(&mut reader).unwrap().error, Some(ErrorCode::Overloaded));
    assert_eq!(reader.rest(), [0; 5]);
}

/// A shard whose room [`IDLE`] has an evictable name, rules, settings and bytes, and two keys of ann without a tag.
fn shard_with_an_idle_room() -> Harness {
    let mut shard = Harness::of_release(ROOMS_RELEASE);
    shard.chat = Chat::packed(shard.chat.formatted, &LAYOUT);
    shard.chat.set_release(ROOMS_RELEASE);
    let admin = Subject { room: IDLE, ..ADMIN };

    // The second room of a slot has its name in its origin.
    let epoch = shard.open(IDLE).epoch;
    assert_eq!(shard.run_from_disk(&encode(Action::Delete(admin, epoch), None)).error, None);
    assert_eq!(shard.open(IDLE).error, None);
    for _ in 0..2 {
        assert_eq!(shard.run_from_disk(&shard.sending(Subject { room: IDLE, ..ANN }, 0, None)).error, None);
    }

    shard.chat.set_release(RELEASE);
    shard.flush();
    shard.chat.start_counting();
    let retain = Retain { tenant: TENANT, room: IDLE, user: ADMIN.user, messages: Some(100), age_s: None };
    let update = Change::Update(Settings { retain_bytes: Some(1_000_000), ..Settings::default() });
    for command in
        [encode(Action::Plain(Command::Retain(retain)), None), shard.changing(admin, 0, update, None)]
    {
        assert_eq!(shard.run_from_disk(&command).error, None);
    }
    shard
}

#[test]
fn a_miss_undoes_a_command_while_a_room_is_evicted() {
    let mut shard = shard_with_an_idle_room();
    let epoch = shard.create_team(RoomKind::Open, None);

    // This replaces ann's second key of the idle room before it reads the census.
    let add = Change::Member { user: "cy", role: None, mute_s: None };
    shard.probe(&shard.changing(ANN, 0, add, None));

    shard.probe(&encode(Action::Plain(Command::Enter { tenant: TENANT, room: "r", user: "bob" }), None));
    shard.probe_messages(epoch, &mut |_| {});
    shard.probe(&shard.changing(ANN, 0, BAN, None));
    shard.probe(&encode(Action::Delete(ANN, epoch), None));
    shard.create_team(RoomKind::Open, None);
}

#[test]
fn a_removed_room_returns_to_the_indexes_while_another_is_evicted() {
    let mut shard = shard_with_an_idle_room();
    let epoch = shard.create_team(RoomKind::Open, None);
    shard.flush();
    let mut shard = shard.replica();
    shard.fetch(&encode(Action::Delete(ANN, epoch), None));
    let before = snapshot(&shard.chat);

    shard.evict_idle_room();
    shard.chat.begin_execution();
    shard.chat.begin_attempt(&[]);
    shard.chat.remove_room(RoomId(1), "r", &mut Vec::new());
    shard.chat.undo_attempt(&mut Vec::new());
    shard.chat.end_execution();
    assert!(shard.chat.evicted_rows() > 0);

    shard.load_rooms();
    assert!(snapshot(&shard.chat) == before);
}
