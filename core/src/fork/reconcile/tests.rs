//! Plans for real state machines, and what is left once they are carried out.

mod blocks;
mod files;
mod members;

use super::*;
use crate::chat::Chat;
use crate::chat::direct_id;
use crate::chat::lost::{ChangeSink, LostLog, LostSink, Remedy};
use crate::chat::tests::LAYOUT;
use crate::chat::tests::disk::Disk;
use crate::directory::testing::{cluster, node};
use crate::directory::{Change as DirectoryChange, NodeId, Recovery, RegionChange};
use crate::machine::{At, Machine as _};
use crate::shard::limits::Limits;
use crate::shard::lineage::{ForkPlan, Survivor};
use crate::shard::map::SYSTEM;
use crate::wire::attachments::{AttachmentChange, Upload};
use crate::wire::chat::{Command, Erase, JSON, KIND_MESSAGE, Key, MessageEvent, Outcome, Publish};
use crate::wire::people::devices::{DeviceChange, DeviceUpdate};
use crate::wire::people::repair::{ROWS_MAX, UserRow, UserTable, admin_command, member_body};
use crate::wire::retention::Retain;
use crate::wire::rooms::{Change, KIND_MEMBER, MemberList, RoomKind, Settings, Subject, encode_erasure};
use crate::wire::splits::SplitStep;
use crate::wire::stores::AttachmentPage;

const TENANT: TenantId = TenantId(1);
const SECOND_SHARD: ShardId = ShardId(2);
const ZED: Subject<'static> = Subject { tenant: TENANT, room: "", user: "zed" };
const DELETE: PersonChange<'static> = PersonChange::Delete { erases: true, shards: 1, keep_s: 3_600 };
const PROFILE: PersonChange<'static> = PersonChange::Profile([Some("Zed"), None, None]);
const START_S: u64 = 1_800_000_000;

/// Ops are one second apart.
fn time_of(op: u64) -> u64 {
    (START_S + op) * 1_000_000_000
}

struct Shard {
    chat: Chat,
    disk: Disk,
    op: u64,
    /// The events of the last command.
    feed: Vec<u8>,
}

impl Shard {
    /// A shard on which zed is in the room `old`, and has a message, a block and a device.
    fn new(release: u32) -> Self {
        let mut shard =
            Self { chat: Chat::new(Limits::tiny(), &LAYOUT), disk: Disk::default(), op: 0, feed: Vec::new() };
        shard.chat.set_release(release);
        shard.be_active("old");
        shard
    }

    #[track_caller]
    fn execute(&mut self, command: &[u8]) -> Outcome {
        let outcome = self.try_execute(command);
        assert_eq!(outcome.error, None);
        outcome
    }

    fn try_execute(&mut self, command: &[u8]) -> Outcome {
        self.disk.flush(&mut self.chat, self.op + 1);
        self.op += 2;
        let at = At { op: self.op, index: 0, time: time_of(self.op) };
        self.chat.prefetch(at.time, &mut [command].into_iter(), &mut 0, &mut self.disk).unwrap();
        self.chat.set_time(at.time, None);

        let mut reply = Vec::new();
        self.feed.clear();
        self.chat.apply(at, 1, command, &mut reply, &mut self.feed);
        Outcome::decode(&mut Reader::new(&reply)).unwrap()
    }

    #[track_caller]
    fn act(&mut self, action: Action<'_>) {
        self.execute(&admin_command(action, None));
    }

    fn message<'a>(&self, room: &'a str) -> Publish<'a> {
        Publish {
            tenant: TENANT,
            room,
            user: ZED.user,
            key: Key::opaque(&format!("op {}", self.op)),
            kind: KIND_MESSAGE,
            parent: 0,
            expect_seq: None,
            salt: [1; 16],
            content_type: JSON,
            body: b"1",
        }
    }

    fn set_role(&mut self, room: &str, role: Role) {
        self.set_role_of(ZED.user, room, role);
    }

    fn set_role_of(&mut self, user: &str, room: &str, role: Role) {
        let body = member_body(user, "role", &format!(r#""{}""#, role.name()));
        let entry = Publish { user: "admin", kind: KIND_MEMBER, body: body.as_bytes(), ..self.message(room) };
        self.act(Action::Entry(entry, Change::Member { user, role: Some(role), mute_s: None }));
    }

    /// Zed joins and writes in a room of this name, blocks a user of this name, and adds a device.
    fn be_active(&mut self, name: &str) {
        self.act(Action::Plain(Command::RoomOpen { tenant: TENANT, room: name, user: "admin" }));
        self.set_role(name, Role::Member);
        self.act(Action::Plain(Command::Publish(self.message(name))));
        self.act(Action::Person(ZED, PersonChange::Block { user: name, is_on: true, stamp: 0 }));

        let update = DeviceUpdate { version: 1, ..DeviceUpdate::default() };
        self.act(Action::Person(ZED, PersonChange::Device([self.op as u8; 16], DeviceChange::Set(update))));
    }

    fn limit_messages(&mut self) {
        let rule = Retain { tenant: TENANT, room: "", user: "admin", messages: Some(1_000), age_s: None };
        let mut command = Vec::new();
        Command::Retain(rule).encode(&mut command).unwrap();
        self.execute(&command);
    }

    fn fork(&self) -> ForkPoint {
        ForkPoint::exact(self.op, time_of(self.op))
    }

    /// What it shows as a file whose log does not reach back to the fork.
    fn witness(&self, fork: ForkPoint) -> Witness {
        let mut witness = Witness { shard: FIRST_SHARD, fork, changes: Vec::new() };
        self.chat.search_lost(fork, &LostLog::default(), &mut self.disk.clone(), &mut witness).unwrap();
        witness
    }

    fn ask(&self, query: RepairQuery<'_>) -> Answer {
        let mut bytes: Vec<u8> = Vec::new();
        self.chat.query(&query.for_tenant(TENANT), &mut self.disk.clone(), &mut bytes).unwrap();
        Answer { head: AnswerHead::decode(&mut Reader::new(&bytes)).unwrap(), bytes }
    }

    fn rows(&self, table: UserTable) -> Vec<UserRow> {
        let answer = self.ask(RepairQuery::Rows { table, from: &[], limit: ROWS_MAX });
        UserRow::decode_all(answer.items()).unwrap()
    }

    fn role(&self, room: &str) -> Role {
        let answer = self.ask(RepairQuery::Standing { room, user: ZED.user });
        let standing: Standing = take(&mut answer.items()).unwrap();
        Role::from_code(standing.role).unwrap()
    }

    /// Whether each of a room's messages is erased.
    fn erased(&self, room: &str) -> Vec<bool> {
        let mut erased: Vec<bool> = Vec::new();
        let mut sink =
            |it: MessageEvent<'_>| erased.extend((it.kind == KIND_MESSAGE).then_some(it.erased.is_some()));
        self.chat.messages(TENANT, room, &mut self.disk.clone(), &mut sink).unwrap();
        erased
    }

    /// Plans for a cluster without a directory, and executes the orders. Returns the steps that were not in force.
    fn reconcile(&mut self, witness: &Witness) -> Vec<Step> {
        let steps = plan(&[&*self], &Directory::default(), core::slice::from_ref(witness));
        for step in &steps {
            let Verdict::Repeat { orders, .. } = &step.verdict else { continue };
            for order in orders {
                let Order::Command { command, .. } = order else { panic!("{order:?}") };
                let action = RoomCommand::decode(&mut Reader::new(command)).unwrap().action;
                let has_own_permit = matches!(action, Action::Plain(_) | Action::Revoke(..));
                assert!(has_own_permit || repeated_by(&action).is_some(), "a node would refuse {step:?}");
                self.execute(command);
            }
        }
        steps
    }
}

impl ChangeSink for Witness {
    fn entry(&mut self, _: &MessageEvent<'_>) {}

    fn change(&mut self, change: LostChange) {
        self.changes.push(change);
    }
}

/// The shards from number 1 on. Any other is down.
struct Running<'a> {
    shards: &'a [&'a Shard],
    randoms: u128,
}

impl Shards for Running<'_> {
    fn query(&mut self, shard: ShardId, query: &[u8]) -> Result<Vec<u8>, Unreadable> {
        let shard = self.shards.get(shard.0 as usize - 1).ok_or_else(|| Unreadable("it is down".into()))?;
        let mut answer: Vec<u8> = Vec::new();
        shard.chat.query(query, &mut shard.disk.clone(), &mut answer).unwrap();
        Ok(answer)
    }

    fn random(&mut self) -> [u8; 16] {
        self.randoms += 1;
        self.randoms.to_le_bytes()
    }
}

/// The steps that are not in force.
fn plan(shards: &[&Shard], directory: &Directory, witnesses: &[Witness]) -> Vec<Step> {
    // A later plan must not repeat the keys of an earlier one.
    let randoms = shards.first().map_or(0, |it| u128::from(it.op) << 32);
    let mut running = Running { shards, randoms };
    let mut steps = Planner::new(&mut running, directory, time_of(1_000)).plan(witnesses);
    steps.retain(|step| step.verdict != Verdict::InForce);
    steps
}

#[track_caller]
fn only_verdict(mut steps: Vec<Step>) -> Verdict {
    assert_eq!(steps.len(), 1, "{steps:?}");
    steps.remove(0).verdict
}

/// The witness of changes to a new shard of release 3.
fn lose(changes: impl FnOnce(&mut Shard)) -> Witness {
    let mut old = Shard::new(3);
    let fork = old.fork();
    changes(&mut old);
    old.witness(fork)
}

fn directory_with(shards: &[ShardId]) -> Directory {
    let (mut directory, _) = cluster(&["", "", ""], 2);
    directory.spreads = false;
    let tenant = DirectoryChange::AddTenant {
        id: TENANT,
        name: "acme".into(),
        shards: shards.into(),
        is_dedicated: false,
    };
    directory.apply(&tenant).unwrap();
    directory.apply(&DirectoryChange::TenantReady { id: TENANT }).unwrap();
    directory
}

/// Records a fork as a promotion makes it.
fn record_fork(directory: &mut Directory, shard: ShardId, op: u64, node: NodeId) {
    let survivor = Survivor { head: op, committed: op, ..Survivor::default() };
    let id = ClusterId(directory.version.into());
    let plan = ForkPlan::new((shard, id), &survivor, directory.shards[&shard].highest, 1, &[]).unwrap();
    let recovery = Recovery { plan, nodes: vec![node], generation: time_of(op) };
    directory.apply(&DirectoryChange::Recover { recovery }).unwrap();
}

/// A tenant of two shards, of which only the first is promoted.
fn partly_promoted() -> Directory {
    let mut directory = directory_with(&[FIRST_SHARD, SECOND_SHARD]);
    directory.apply(&DirectoryChange::Extend).unwrap();
    for change in [
        RegionChange::Add { active: "main".into(), name: "west".into(), nodes: vec![node(3, "")] },
        RegionChange::Promote { name: "west".into(), id: ClusterId(9) },
    ] {
        directory.apply(&DirectoryChange::Region { change }).unwrap();
    }
    record_fork(&mut directory, FIRST_SHARD, 5, NodeId(3));
    directory
}

#[test]
fn a_deleted_user_ends_the_block_in_a_direct_room_before_leaving_it() {
    // The id is that of a successor.
    let room = direct_id(&[" 1", "old", ZED.user].into(), false);
    let with_direct_room = || {
        let mut shard = Shard::new(4);
        shard.act(Action::Person(ZED, PersonChange::Block { user: "other", is_on: true, stamp: 0 }));

        let mut list = Vec::new();
        let members =
            MemberList::encode([("old", Role::Member), (ZED.user, Role::Member)], &mut list).unwrap();
        let create = Change::Create { kind: RoomKind::Direct, settings: Settings::default(), members };
        shard.act(Action::Entry(Publish { kind: create.kind(), ..shard.message(&room) }, create));
        shard
    };

    let mut old = with_direct_room();
    let fork = old.fork();
    let body = member_body(ZED.user, "role", r#""none""#);
    let entry = Publish { kind: KIND_MEMBER, body: body.as_bytes(), ..old.message(&room) };
    old.act(Action::Entry(entry, Change::Depart));

    let mut shard = with_direct_room();
    shard.reconcile(&old.witness(fork));
    assert_eq!(shard.role(&room), Role::None);
    assert!(
        shard.rows(UserTable::Blocks).iter().filter(|it| it.flag).map(|it| it.name.as_str()).eq(["other"])
    );
}

#[test]
fn release_3_repeats_a_deletion_only_for_what_existed_at_the_fork() {
    let witness = lose(|old| old.act(Action::Person(ZED, DELETE)));
    let mut shard = Shard::new(3);
    shard.be_active("new");
    shard.act(Action::Plain(Command::Publish(shard.message("old"))));
    shard.reconcile(&witness);

    assert_eq!(shard.erased("old"), [true, false]);
    assert_eq!(shard.erased("new"), [false]);
    assert_eq!([shard.role("old"), shard.role("new")], [Role::None, Role::Member]);
    assert!(shard.rows(UserTable::Blocks).iter().filter(|it| it.flag).map(|it| it.name.as_str()).eq(["new"]));
    assert!(shard.rows(UserTable::Devices).iter().map(|it| it.time > witness.fork.time).eq([true]));
    assert!(shard.ask(RepairQuery::Revocation { user: ZED.user }).head.thread[0] > 0);

    let left = shard.reconcile(&witness);
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn a_deletion_leaves_out_what_another_step_removes() {
    let mut witness = lose(|old| old.act(Action::Person(ZED, DELETE)));
    let in_room = |kind| LostChange { epoch: 2, ..LostChange::of(kind, Subject { room: "old", ..ZED }) };
    witness.changes.extend([in_room(LostKind::Remove), LostChange { number: 2, ..in_room(LostKind::Erase) }]);

    let mut shard = Shard::new(3);
    let steps = shard.reconcile(&witness);
    let deletion = steps.iter().find(|it| it.what.starts_with("delete_user")).unwrap();
    let Verdict::Repeat { orders, .. } = &deletion.verdict else { panic!("{deletion:?}") };
    assert!(orders.iter().all(|order| order.room().is_none()));
    assert_eq!(shard.erased("old"), [true]);
}

#[test]
fn a_removal_that_two_files_show_is_repeated_once() {
    let shard = Shard::new(4);
    for kind in [LostKind::Erase, LostKind::DeleteRoom] {
        let change = LostChange::of(kind, Subject { room: "old", ..ZED });
        let changes = vec![LostChange { epoch: 2, number: 2, ..change }];
        let witness = Witness { shard: FIRST_SHARD, fork: shard.fork(), changes };

        let steps = plan(&[&shard], &Directory::default(), &[witness.clone(), witness]);
        assert!(matches!(only_verdict(steps), Verdict::Repeat { .. }));
    }
}

#[test]
fn a_room_that_is_gone_ends_only_a_step_that_is_about_that_room() {
    let shard = Shard::new(4);
    let orders = ["one", "two"].map(|room| {
        let body = member_body(ZED.user, "role", r#""none""#);
        let entry = Publish { kind: KIND_MEMBER, body: body.as_bytes(), ..shard.message(room) };
        Order::Command {
            shard: FIRST_SHARD,
            command: admin_command(Action::Entry(entry, Change::Depart), None),
        }
    });
    assert_eq!(Verdict::after_refusal(ErrorCode::RoomDeleted, &orders[..1]), Some(rooms::GONE));
    assert_eq!(Verdict::after_refusal(ErrorCode::RoomDeleted, &orders), None);
    assert!(matches!(Verdict::after_refusal(ErrorCode::Forbidden, &orders), Some(Verdict::Waits(_))));
}

#[test]
fn a_deletion_that_finds_its_room_gone_is_done() {
    let command = admin_command(Action::Delete(Subject { room: "old", ..ZED }, 1), None);
    let orders = [Order::Command { shard: FIRST_SHARD, command }];
    assert_eq!(Verdict::after_refusal(ErrorCode::RoomUnknown, &orders), None);
    assert_eq!(Verdict::after_refusal(ErrorCode::RoomImmutable, &orders), Some(rooms::IMMUTABLE));
}

#[test]
fn a_profile_that_may_be_newer_than_the_fork_stays_due_also_after_the_upgrade() {
    let witness = lose(|old| old.act(Action::Person(ZED, DELETE)));
    for release in [3, 4] {
        let mut shard = Shard::new(3);
        shard.act(Action::Person(ZED, PROFILE));
        shard.chat.set_release(release);
        shard.reconcile(&witness);

        assert_eq!(shard.erased("old"), [true]);
        assert_eq!(only_verdict(shard.reconcile(&witness)), Verdict::Waits(UNDATED_PROFILE.into()));
    }
}

#[test]
fn a_lost_ban_is_repeated_although_its_entry_was_erased() {
    let witness = lose(|old| {
        old.set_role("old", Role::Banned);

        let epoch = old.chat.room(TENANT, "old").unwrap().epoch;
        let mut erasure_of_last = Vec::new();
        let mut sink = |entry: MessageEvent<'_>| {
            let MessageEvent { tenant, room, seq, author, key: of, .. } = entry;
            let key = Key::opaque("erasure");
            let erase = Erase {
                tenant,
                room,
                user: "operator",
                key,
                epoch,
                seq,
                author,
                of,
                salt: [1; 16],
                now: false,
            };
            erasure_of_last.clear();
            encode_erasure(erase, &entry, &mut erasure_of_last).unwrap();
        };
        old.chat.messages(TENANT, "old", &mut old.disk.clone(), &mut sink).unwrap();
        old.execute(&erasure_of_last);
    });

    let mut shard = Shard::new(3);
    shard.reconcile(&witness);
    assert_eq!(shard.role("old"), Role::Banned);
}

#[test]
fn release_3_repeats_a_ban_and_leaves_a_block_to_the_upgrade() {
    let witness = lose(|old| {
        old.set_role("old", Role::Banned);
        old.act(Action::Person(ZED, PersonChange::Block { user: "eve", is_on: true, stamp: 0 }));
    });
    let mut shard = Shard::new(3);
    shard.reconcile(&witness);
    assert_eq!(shard.role("old"), Role::Banned);
    assert!(only_verdict(shard.reconcile(&witness)).may_follow_rejoin());

    shard.chat.set_release(4);
    shard.reconcile(&witness);
    assert!(shard.rows(UserTable::Blocks).iter().any(|it| it.name == "eve" && it.flag));
}

#[test]
fn a_step_for_a_shard_that_is_down_is_neither_skipped_as_waiting_nor_postponed() {
    let mut witness = lose(|old| old.set_role("old", Role::Banned));
    witness.changes.retain(|it| it.kind == LostKind::Ban);

    let verdict = only_verdict(plan(&[], &Directory::default(), &[witness]));
    assert!(matches!(verdict, Verdict::Waits(_)));
    assert!(!verdict.awaits_peer() && !verdict.may_follow_rejoin());
}

#[test]
fn a_rule_of_retention_that_no_lost_command_names_does_not_undo_a_newer_one() {
    let witness = lose(|old| old.act(Action::Person(ZED, PROFILE)));
    let mut shard = Shard::new(4);
    shard.limit_messages();
    assert!(matches!(only_verdict(shard.reconcile(&witness)), Verdict::Waits(_)));
}

#[test]
fn a_missing_rule_of_retention_is_copied_only_from_a_shard_that_has_not_forked() {
    let without_rule = Shard::new(4);
    let mut with_rule = Shard::new(4);
    with_rule.limit_messages();
    let verdict_after = |forked: &[ShardId]| {
        let mut directory = directory_with(&[FIRST_SHARD, SECOND_SHARD]);
        for &shard in forked {
            record_fork(&mut directory, shard, 5, NodeId(0));
        }
        only_verdict(plan(&[&without_rule, &with_rule], &directory, &[]))
    };

    assert!(matches!(verdict_after(&[SECOND_SHARD]), Verdict::Repeat { .. }));
    assert!(matches!(verdict_after(&[FIRST_SHARD, SECOND_SHARD]), Verdict::Waits(_)));
}

#[test]
fn a_device_from_a_history_that_the_old_file_never_had_stays() {
    let mut main = Shard::new(4);
    let promoted_at = main.op;
    main.be_active("new");

    let mut west = Shard::new(4);
    west.op += 50;
    west.act(Action::Person(ZED, PROFILE));
    let witnesses = [west.witness(ForkPoint::exact(promoted_at, time_of(100)))];

    let mut directory = directory_with(&[FIRST_SHARD]);
    assert!(matches!(only_verdict(plan(&[&main], &directory, &witnesses)), Verdict::Repeat { .. }));

    record_fork(&mut directory, FIRST_SHARD, promoted_at, NodeId(0));
    assert!(matches!(only_verdict(plan(&[&main], &directory, &witnesses)), Verdict::LeftOut(_)));
}

#[test]
fn a_device_that_was_in_flight_at_a_recovery_is_removed_only_if_the_old_file_has_its_op() {
    let device = |change| Action::Person(ZED, PersonChange::Device([0xff; 16], change));
    let add = || device(DeviceChange::Set(DeviceUpdate { version: 1, ..DeviceUpdate::default() }));
    let mut recovered = Shard::new(4);
    let fork = ForkPoint::recovered(recovered.op, START_S + 100);
    recovered.act(add());

    let verdict_after = |actions: Vec<Action<'_>>| {
        let mut old = Shard::new(4);
        let mut log = LostLog::default();
        for action in actions {
            let command = admin_command(action, None);
            old.execute(&command);
            log.add(&command, time_of(old.op));
        }

        let mut witness = Witness { shard: FIRST_SHARD, fork, changes: Vec::new() };
        old.chat.search_lost(fork, &log, &mut old.disk, &mut witness).unwrap();
        let mut steps = plan(&[&recovered], &Directory::default(), &[witness]);
        steps.retain(|step| step.what.starts_with("remove_device"));
        only_verdict(steps)
    };

    assert!(matches!(verdict_after(vec![add(), device(DeviceChange::Remove)]), Verdict::Repeat { .. }));

    // Another op has replaced it, and then the client may have retried.
    assert!(matches!(verdict_after(vec![Action::Person(ZED, PROFILE)]), Verdict::LeftOut(_)));
    assert!(matches!(verdict_after(vec![Action::Person(ZED, PROFILE), add()]), Verdict::LeftOut(_)));
}

#[test]
fn a_row_that_a_split_left_behind_does_not_hide_a_lost_upload() {
    let count_listed = |shard: &Shard| {
        let mut bytes: Vec<u8> = Vec::new();
        shard.chat.query(&AttachmentPage::query(&[]), &mut shard.disk.clone(), &mut bytes).unwrap();
        AttachmentPage::decode(&bytes[ANSWER_HEAD..]).unwrap().attachments.len()
    };

    let mut shard = Shard::new(4);
    let settings = Settings { title: Some("0-4095"), is_immutable: true, ..Settings::default() };
    let create = Change::Create { kind: RoomKind::Open, settings, members: MemberList::default() };
    let entry = Publish { tenant: SYSTEM, kind: create.kind(), ..shard.message("buckets.1") };
    shard.act(Action::Entry(entry, create));

    let upload =
        Upload { size: 1_u64.into(), keep_s: 60_u32.into(), tenant_most: 1_u64.into(), ..Upload::default() };
    shard.act(Action::Attachment(Subject { room: "old", ..ZED }, AttachmentChange::Upload(&upload)));
    assert_eq!(count_listed(&shard), 1);

    // All buckets go to shard 2.
    shard.act(Action::Split(TENANT, SplitStep::Settle { holding: " 2 0", is_new: false }));
    assert_eq!(count_listed(&shard), 0);
}

#[test]
fn no_step_waits_for_the_shard_that_a_partial_promotion_left_behind() {
    let block = PersonChange::Block { user: "eve", is_on: true, stamp: 0 };
    let mut witness = lose(|old| old.act(Action::Person(ZED, block)));
    witness.changes.retain(|it| it.kind == LostKind::Block);

    let verdict = only_verdict(plan(&[&Shard::new(4)], &partly_promoted(), &[witness]));
    assert!(matches!(verdict, Verdict::Repeat { .. }));
}

#[test]
fn a_promotion_still_guards_old_files_from_deletion_after_the_rejoin() {
    let mut directory = partly_promoted();
    directory.apply(&DirectoryChange::Region { change: RegionChange::Rejoin }).unwrap();
    assert_eq!(directory.forks_guarding_files(FIRST_SHARD).len(), 1);
}

#[test]
fn a_file_must_be_read_if_it_alone_has_lost_ops() {
    let file = |view, head| Survivor { view, head, ..Survivor::default() };
    assert!(is_covered(&file(2, 10), 10, &[]));
    assert!(is_covered(&Survivor { committed: 12, ..file(2, 12) }, 10, &[file(2, 11), file(2, 12)]));
    assert!(!is_covered(&file(2, 12), 10, &[file(2, 11), file(1, 13)]));
}

#[test]
fn release_3_erases_a_user_after_the_steps_of_all_files() {
    let deletion = lose(|old| old.act(Action::Person(ZED, DELETE)));
    let immutable = LostChange::of(LostKind::Immutable, Subject { room: "old", user: "", ..ZED });
    let protection =
        Witness { changes: vec![LostChange { epoch: 2, number: 1, ..immutable }], ..deletion.clone() };

    let mut shard = Shard::new(3);
    shard.act(Action::Person(ZED, PROFILE));
    let steps = plan(&[&shard], &Directory::default(), &[deletion, protection]);

    assert!(steps.iter().any(|it| it.what.starts_with("immutable")), "{steps:?}");
    assert!(steps.last().unwrap().erases_a_user(), "{steps:?}");
    assert!(steps.iter().all(|it| !it.verdict.delays_erasures()), "{steps:?}");
}

#[test]
fn a_repeated_demotion_does_not_overrule_the_ban_in_a_later_file() {
    let mut shard = Shard::new(3);
    for role in [Role::Reader, Role::Banned] {
        shard.reconcile(&lose(|old| old.set_role("old", role)));
        assert_eq!(shard.role("old"), role);
    }
}

#[test]
fn a_demotion_does_not_lift_a_ban_of_the_same_plan() {
    let witnesses = [Role::Banned, Role::Reader].map(|role| lose(|old| old.set_role("old", role)));
    let mut steps = plan(&[&Shard::new(3)], &Directory::default(), &witnesses);
    steps.retain(|it| matches!(it.verdict, Verdict::Repeat { .. }));
    assert!(steps.iter().map(|it| it.what.as_str()).eq(["ban zed in room old of tenant 1"]), "{steps:?}");
}

#[derive(Default)]
struct Remedies {
    entries: usize,
    found: Vec<String>,
}

impl LostSink for Remedies {
    fn entry(&mut self, _: &MessageEvent<'_>) {
        self.entries += 1;
    }

    fn remedy(&mut self, remedy: Remedy<'_>) {
        self.found.push(format!("{} {}", remedy.kind.name(), remedy.subject.user));
    }
}

#[test]
fn the_released_search_still_gives_lost_entries_and_their_remedies() {
    let mut shard = Shard::new(3);
    let fork = shard.op;
    shard.set_role("old", Role::Banned);

    for time in [None, Some(time_of(fork))] {
        let mut remedies = Remedies::default();
        shard.chat.lost_since((fork, time), &mut shard.disk.clone(), &mut remedies).unwrap();
        assert_eq!(remedies.entries, 1);
        assert_eq!(remedies.found, ["ban zed"]);
    }
}

#[test]
fn the_removal_of_a_device_that_is_older_than_the_log_of_the_old_file_is_repeated() {
    let device = |change| Action::Person(ZED, PersonChange::Device([0xff; 16], change));
    let add = || device(DeviceChange::Set(DeviceUpdate { version: 1, ..DeviceUpdate::default() }));
    let mut recovered = Shard::new(4);
    recovered.act(add());
    let fork = ForkPoint::recovered(recovered.op, START_S + 100);

    let mut old = Shard::new(4);
    old.act(add());
    let removal = admin_command(device(DeviceChange::Remove), None);
    old.execute(&removal);
    let mut short_log = LostLog::default();
    short_log.add(&removal, time_of(old.op));

    for log in [short_log, LostLog::default()] {
        let mut witness = Witness { shard: FIRST_SHARD, fork, changes: Vec::new() };
        old.chat.search_lost(fork, &log, &mut old.disk, &mut witness).unwrap();
        let mut steps = plan(&[&recovered], &Directory::default(), &[witness]);
        steps.retain(|step| step.what.starts_with("remove_device"));
        assert!(matches!(only_verdict(steps), Verdict::Repeat { .. }));
    }
}

#[test]
fn a_device_that_the_old_file_never_had_stays_although_the_log_has_wrapped() {
    let add = DeviceChange::Set(DeviceUpdate { version: 1, ..DeviceUpdate::default() });
    let mut recovered = Shard::new(4);
    let fork = ForkPoint::recovered(recovered.op, START_S + 100);
    recovered.act(Action::Person(ZED, PersonChange::Device([0xff; 16], add)));

    let mut old = Shard::new(4);
    old.act(Action::Person(ZED, PROFILE));
    let mut witness = Witness { shard: FIRST_SHARD, fork, changes: Vec::new() };
    old.chat.search_lost(fork, &LostLog::default(), &mut old.disk, &mut witness).unwrap();

    let mut steps = plan(&[&recovered], &Directory::default(), &[witness]);
    steps.retain(|step| step.what.starts_with("remove_device"));
    assert!(matches!(only_verdict(steps), Verdict::LeftOut(_)));
}

#[test]
fn a_file_that_lists_no_deletions_reports_that_once_its_log_has_wrapped() {
    let mut old = Shard::new(4);
    let fork = old.fork();

    let mut is_doubted = |unread| {
        let mut log = LostLog::default();
        log.unread = unread;
        let mut witness = Witness { shard: FIRST_SHARD, fork, changes: Vec::new() };
        old.chat.search_lost(fork, &log, &mut old.disk, &mut witness).unwrap();
        witness.changes.iter().any(LostChange::doubts_room_deletions)
    };
    assert_eq!([0, 1].map(&mut is_doubted), [false, true]);
}
