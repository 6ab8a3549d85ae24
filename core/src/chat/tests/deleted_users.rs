//! What a tenant's other shards do for a user's deletion after a fork.

use zerocopy::IntoBytes as _;

use super::misses::{ANN, encode};
use super::*;
use crate::store::rows::Source;
use crate::types::RELEASE;
use crate::wire::chat::ANSWER_HEAD;
use crate::wire::people::repair::{Deleted, RemainsPage, Repair, RepairQuery, UserTable};
use crate::wire::people::{
    AccountItem, DeletionMode, PeopleQuery, PersonChange, Place, RoomEffects, Scope, Search, person_id,
};
use crate::wire::rooms::{Change, MemberList, Role, RoomKind, Settings, Subject};

const USER: Subject<'static> = Subject { room: "", ..ANN };
const VAULT: &str = "tigerchat.vault.000102030405060708090a0b0c0d0e0f";

fn deleted_at(time: u64) -> Deleted {
    Deleted::whole(person_id(TENANT, USER.user), time, DeletionMode::default())
}

/// Notes a deletion of this time, and returns the times of the notes that the shard then has.
fn note(shard: &mut Harness, time: u64) -> Vec<u64> {
    repair(shard, Repair::NoteDeletion(deleted_at(time)))
}

/// Returns the times of the deletions that the shard then has.
fn repair(shard: &mut Harness, repair: Repair<'_>) -> Vec<u64> {
    assert_eq!(shard.run_from_disk(&repair.command(USER)).error, None);

    let mut times = Vec::new();
    let source = &mut Source::new(&mut shard.disk);
    shard.chat.scan_users(source, TENANT, UserTable::Deletions, &[], &mut |row| {
        times.push(row.time);
        true
    });
    times
}

fn ask(shard: &mut Harness, query: PeopleQuery<'_>) -> Vec<u8> {
    let mut answer = Vec::new();
    people::answer(&shard.chat, query, &mut shard.disk, &mut answer).unwrap();
    answer
}

fn create_vault(shard: &mut Harness, settings: Settings<'_>) {
    let mut list = Vec::new();
    let members = MemberList::encode([], &mut list).unwrap();
    let create = Change::Create { kind: RoomKind::Private, settings, members };
    let command = shard.changing(Subject { room: VAULT, ..USER }, 0, create, None);
    assert_eq!(shard.run_from_disk(&command).error, None);
}

#[test]
fn only_a_later_deletion_replaces_a_note() {
    let shard = &mut Harness::of_release(RELEASE);
    assert_eq!([20, 10, 30].map(|time| note(shard, time)), [[20], [20], [30]]);
}

fn block_eve(shard: &mut Harness) {
    let block = PersonChange::Block { user: "eve", is_on: true, stamp: 25 };
    assert_eq!(shard.run_from_disk(&encode(Action::Person(USER, block), None)).error, None);
}

/// The first page that an edge reads for a deletion at the time `now`.
fn first_page(shard: &mut Harness, deletion: u64, now: u64) -> Vec<u8> {
    let query = PeopleQuery::Account {
        tenant: TENANT,
        user: USER.user,
        search: Search::Departure,
        from: Place::start_of(1),
        scope: Some(Scope { deletion: deletion.into(), now: now.into(), ..Scope::default() }),
    };
    ask(shard, query)
}

fn items_for(shard: &mut Harness, deletion: u64, now: u64) -> u32 {
    AnswerHead::decode(&mut Reader::new(&first_page(shard, deletion, now))).unwrap().count
}

#[test]
fn a_revived_deletion_finds_nothing_on_a_shard_that_it_has_passed() {
    let shard = &mut Harness::of_release(RELEASE);
    note(shard, 20);
    block_eve(shard);

    assert_eq!([10, 20, 30].map(|deletion| items_for(shard, deletion, 40)), [0, 0, 1]);
    assert_eq!(
        [10, 20].map(|deletion| items_for(shard, deletion, 15)),
        [1, 0],
        "the note is from the future"
    );
}

#[test]
fn a_note_from_a_clock_that_was_ahead_hides_no_later_deletion() {
    let shard = &mut Harness::of_release(RELEASE);
    let later = shard.at().time + 10 * SECOND;
    let ahead = later + SECOND;
    note(shard, ahead);
    block_eve(shard);

    assert_eq!(items_for(shard, later, ahead + SECOND), 1);
    assert_eq!(note(shard, later), [later]);
}

#[test]
fn a_comparison_repeats_a_deletion_from_a_wrong_clock_only_up_to_its_note() {
    let shard = &mut Harness::of_release(RELEASE);
    let before = shard.at().time;
    let times = note(shard, before + 3_600 * SECOND);

    assert!(matches!(times[..], [time] if (before..=shard.at().time).contains(&time)), "{times:?}");
}

#[test]
fn a_repeat_from_a_wrong_clock_ends_when_it_is_first_stored() {
    let shard = &mut Harness::of_release(RELEASE);
    let before = shard.at().time;
    let deleted = deleted_at(before + 3_600 * SECOND);
    let first = repair(shard, Repair::DeleteUser { deleted, adds_erasure: false });
    assert!(matches!(first[..], [time] if (before..=shard.at().time).contains(&time)), "{first:?}");

    let extended = Deleted { time: (first[0] + SECOND).into(), ..deleted };
    assert_eq!(repair(shard, Repair::DeleteUser { deleted: extended, adds_erasure: true }), first);

    let next = deleted_at(first[0] + SECOND);
    assert_eq!(repair(shard, Repair::DeleteUser { deleted: next, adds_erasure: false }), [next.time.get()]);
}

fn search(shard: &mut Harness, deleted: Deleted) -> Vec<u8> {
    let query = RepairQuery::Remains { deleted: deleted.as_bytes(), place: &[], salt: [0; 16] }.to_bytes();
    ask(shard, PeopleQuery::Repair { tenant: TENANT, query: &query })
}

fn needs_note(shard: &mut Harness, deleted: Deleted) -> bool {
    AnswerHead::decode(&mut Reader::new(&search(shard, deleted))).unwrap().thread[0] == 1
}

/// The commands that remove what is left of a deleted user.
fn remains(shard: &mut Harness, deleted: Deleted) -> Vec<Vec<u8>> {
    let answer = search(shard, deleted);
    let mut items = Reader::new(&answer);
    AnswerHead::decode(&mut items).unwrap();
    RemainsPage::decode(items).unwrap().commands.into_iter().map(Vec::from).collect()
}

#[test]
fn a_repeat_spares_the_next_user_on_a_shard_that_has_its_note_from_a_wrong_clock() {
    let shard = &mut Harness::of_release(RELEASE);
    let id = shard.at().time + 3_600 * SECOND;
    note(shard, id);
    create_vault(shard, Settings::default());

    let later = deleted_at(shard.at().time + 600 * SECOND);
    assert_eq!(remains(shard, Deleted { id: id.into(), ..later }).len(), 0);
    assert_eq!(remains(shard, later).len(), 1, "another deletion reaches the vault");
}

#[test]
fn a_second_search_for_a_deletion_from_a_wrong_clock_spares_the_next_user() {
    let shard = &mut Harness::of_release(RELEASE);
    block_eve(shard);
    let ordinary = deleted_at(shard.at().time + SECOND);
    let ahead = deleted_at(shard.at().time + 3_600 * SECOND);
    assert_eq!([ordinary, ahead].map(|it| needs_note(shard, it)), [false, true]);

    let note = Repair::NoteDeletion(ahead).command(Subject { user: "", ..USER });
    assert_eq!(shard.run_from_disk(&note).error, None);
    assert_eq!(items_for(shard, ahead.id.get(), ahead.id.get()), 1, "a running deletion still has work here");
    create_vault(shard, Settings::default());

    assert!(!needs_note(shard, ahead));
    assert_eq!(remains(shard, ahead).len(), 0);
    assert_eq!(
        remains(shard, deleted_at(ahead.id.get() + SECOND)).len(),
        1,
        "a later deletion reaches the vault"
    );
    assert_eq!(self::note(shard, 20), [20], "only the deletion's own notes are listed");
}

#[test]
fn a_noted_search_covers_a_repeat_whose_time_a_further_fork_has_changed() {
    let shard = &mut Harness::of_release(RELEASE);
    let id = shard.at().time + 3_600 * SECOND;
    let repeat = |lead: u64| Deleted { id: id.into(), ..deleted_at(id - lead * SECOND) };
    let note = Repair::NoteDeletion(repeat(1_800)).command(Subject { user: "", ..USER });
    assert_eq!(shard.run_from_disk(&note).error, None);
    create_vault(shard, Settings::default());

    assert_eq!(remains(shard, repeat(900)).len(), 0);
}

#[test]
fn a_deletion_leaves_no_room_until_the_users_blocks_have_ended() {
    let shard = &mut Harness::of_release(RELEASE);
    create_vault(shard, Settings::default());
    block_eve(shard);

    let page = first_page(shard, 30, 30);
    let items = &mut Reader::new(&page[ANSWER_HEAD..]);
    assert_eq!(Place::decode(items).unwrap(), Place::start_of(1));
    assert!(matches!(AccountItem::decode(items), Ok(AccountItem::Block { user: "eve", .. })));
    assert!(AccountItem::decode(items).is_err());

    let end = PersonChange::Block { user: "eve", is_on: false, stamp: 31 };
    assert_eq!(shard.run_from_disk(&encode(Action::Person(USER, end), None)).error, None);
    let page = first_page(shard, 30, 30);
    let items = &mut Reader::new(&page[ANSWER_HEAD + size_of::<Place>()..]);
    assert!(matches!(AccountItem::decode(items), Ok(AccountItem::Room { room: VAULT, .. })));
}

#[test]
fn the_owner_leaves_an_immutable_room_that_has_the_name_of_a_vault() {
    let shard = &mut Harness::of_release(RELEASE);
    create_vault(shard, Settings { is_immutable: true, ..Settings::default() });

    let page = first_page(shard, 10, 10);
    let items = &mut Reader::new(&page[ANSWER_HEAD + size_of::<Place>()..]);
    assert!(matches!(AccountItem::decode(items), Ok(AccountItem::Affected(VAULT, RoomEffects::OWNERLESS))));
    assert!(matches!(AccountItem::decode(items), Ok(AccountItem::Room { role: Role::Member, .. })));
}

#[test]
fn a_kept_room_is_not_on_the_page_that_a_note_follows() {
    let shard = &mut Harness::of_release(RELEASE);
    let settings = Settings { is_immutable: true, ..Settings::default() };
    let create = Change::Create { kind: RoomKind::Open, settings, members: MemberList::default() };
    assert_eq!(shard.run_from_disk(&shard.changing(ANN, 0, create, None)).error, None);
    assert_eq!(shard.run_from_disk(&shard.sending(ANN, 0, None)).error, None);

    let mut end_of_page = |from| {
        let scope = Some(Scope { mode: DeletionMode::erasing(true), ..Scope::default() });
        let query =
            PeopleQuery::Account { tenant: TENANT, user: USER.user, search: Search::Erasure, from, scope };
        Place::decode(&mut Reader::new(&ask(shard, query)[ANSWER_HEAD..])).unwrap()
    };
    let after_room = end_of_page(Place::start_of(1));
    assert_eq!(after_room.shard.get(), 1);
    assert_eq!(end_of_page(after_room), Place::start_of(2));
}

#[test]
fn a_vault_that_a_fork_has_brought_back_is_deleted() {
    let shard = &mut Harness::of_release(RELEASE);
    create_vault(shard, Settings::default());

    let deleted = deleted_at(shard.at().time + SECOND);
    for command in remains(shard, deleted) {
        assert_eq!(shard.run_from_disk(&command).error, None);
    }

    assert!(shard.chat.rooms.find(&shard.chat.forest, TENANT, VAULT).is_none());
}
