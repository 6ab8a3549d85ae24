//! Arbitrary commands against two machines, of which one keeps restarting from checkpoints.

use proptest::prelude::*;

use super::disk::Disk;
use super::*;
use crate::types::RELEASE;
use crate::wire::chat::{Erase, JSON, KIND_MESSAGE};
use crate::wire::page::{PageQuery, Span};
use crate::wire::retention::Retain;
use crate::wire::rooms::{
    Asker, Capacity, Change, Marker, MemberList, Quotas, Role, RoomKind, RoomQuery, STRICT_RELEASE, Settings,
    Subject,
};
use crate::wire::shares::Terms;

const ROOMS: [&str; 4] = ["a", "bb", "ccc", "@00000000000000000000000000000000"];
const USERS: [&str; 4] = ["ann", "bob", "cy", "dee"];
/// From release 3 on, these take the place of the last two.
const LONG_USERS: [&str; 2] = [
    "samlp|example-corporation-production|a.rather.long.address@example.com",
    "samlp|example-corporation-production|a.rather.long.address@example.org",
];

/// The choices of one step. Small numbers make commands meet in the same rooms and messages.
#[derive(Clone, Copy, Debug)]
struct Input {
    what: u8,
    tenant: TenantId,
    room: &'static str,
    user: &'static str,
    other: &'static str,
    number: u8,
    is_admin: bool,
}

impl Input {
    fn with_long_names(self) -> Self {
        let long = |name| USERS[2..].iter().position(|it| *it == name).map_or(name, |at| LONG_USERS[at]);
        Self { user: long(self.user), other: long(self.other), ..self }
    }
}

fn input() -> impl Strategy<Value = Input> {
    let pick = |names: &'static [&'static str]| prop::sample::select(names);
    let choices =
        (0..24_u8, prop::bool::weighted(0.1), pick(&ROOMS), pick(&USERS), pick(&USERS), any::<u8>());
    (choices, prop::bool::weighted(0.3)).prop_map(
        |((what, is_second, room, user, other, number), is_admin)| Input {
            what,
            tenant: TenantId(1 + u32::from(is_second)),
            room,
            user,
            other,
            number,
            is_admin,
        },
    )
}

fn encode(chat: &Chat, input: Input, op: u64) -> Vec<u8> {
    let Input { tenant, room, user, other, number, .. } = input;
    let (epoch, head) = chat.room(tenant, room).map_or((0, 0), |room| (room.epoch, room.head));
    let (subject, seq) = (Subject { tenant, room, user }, head.saturating_sub(u64::from(number % 4)).max(1));
    let key = if number % 8 == 0 { Key::opaque(other) } else { key(op.cast_signed() * 1_000, number) };
    let message = Publish { tenant, room, user, key, content_type: JSON, ..message(key, b"\"some text\"") };
    let entry = |change: Change<'static>, parent| {
        Action::Entry(Publish { kind: change.kind(), parent, ..message }, change)
    };
    let settings = Settings {
        title: (number & 1 != 0).then_some(other),
        slow_s: (number & 2 != 0).then_some(u32::from(number % 5)),
        retain_bytes: (number & 4 != 0).then_some(u64::from(number % 50)),
        retain_until_read: (number & 8 != 0).then_some(number > 128),
        is_immutable: number > 250,
        meta: None,
    };
    let mut list = Vec::new();
    let members = MemberList::encode([(other, Role::Member)], &mut list).unwrap();
    let kind = if is_room_name(room) { RoomKind::from_code(number % 2).unwrap() } else { RoomKind::Direct };
    let (create, role) = (Change::Create { kind, settings, members }, Role::from_code(number % 7).ok());
    let erase =
        Erase { tenant, room, user, key, epoch, seq, author: other, of: key, salt: [1; 16], now: false };
    let grown = chat.capacity().to_array().map(|size| size + u32::from(number % 3));
    let action = match input.what {
        0 => Action::Plain(Command::RoomOpen { tenant, room, user }),
        1 | 2 => Action::Entry(Publish { kind: create.kind(), ..message }, create),
        3 => entry(Change::Update(settings), 0),
        4..=6 => entry(Change::Member { user: other, role, mute_s: (number > 200).then_some(3) }, 0),
        7 | 8 => entry(Change::Edit { epoch, head }, seq),
        9 | 10 => entry(Change::React { epoch, head, emoji: &other[..1], is_on: number > 64 }, seq),
        11 => Action::Moderate(erase),
        12 => Action::Delete(subject, epoch),
        13 => Action::Read(subject, Marker { epoch, seq, ordinal: number.into(), own: 0 }),
        14 => Action::Revoke(Subject { room: "", ..subject }, number.into()),
        15 if number < 60 => Action::Grow(Capacity::from_array(grown)),
        15 => {
            Action::Plain(Command::Retain(Retain { tenant, room, user, messages: Some(5), age_s: Some(20) }))
        }
        16 => Action::Plain(Command::Enter { tenant, room, user }),
        17 | 18 => Action::Plain(Command::Publish(Publish { parent: seq, ..message })),
        _ => Action::Plain(Command::Publish(message)),
    };
    let quotas =
        if number % 3 == 0 { Quotas { tenant_percent: 80, user_percent: 50 } } else { Quotas::default() };
    let mut bytes = Vec::new();
    let terms = (number % 5 == 0).then_some(Terms { tenants: 2, tenant_percent: 1, user_percent: 1 });
    let command = RoomCommand { context: Context { is_admin: input.is_admin, quotas }, action };
    Guarded { terms, guard: None, command }.encode(&mut bytes).unwrap();
    bytes
}

/// The outcome and the events of one op.
fn apply(chat: &mut Chat, op: u64, command: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let (at, mut output) =
        (At { op, index: 0, time: NOW_MS * 1_000_000 + op * SECOND }, (Vec::new(), Vec::new()));
    assert!(chat.check(command));
    assert_eq!(chat.apply(at, 1, command, &mut output.0, &mut output.1), 1);
    output
}

fn answers(chat: &Chat, disk: &mut Disk, Input { tenant, room, user, number, .. }: Input) -> Vec<u8> {
    let mut queries: Vec<Vec<u8>> = vec![Vec::new(); 6];
    queries
        .iter_mut()
        .for_each(|query| Asker { user, is_admin: false, wants_annotations: true }.encode(query).unwrap());
    let page = PageQuery { tenant, room, thread: 0, span: Span::Newest, limit: 9 };
    Query::Page(page).encode(&mut queries[0]).unwrap();
    let others = [
        RoomQuery::Inbox { tenant, before: u64::MAX, limit: 9 },
        RoomQuery::Members { tenant, room, after: "", limit: 2 },
        RoomQuery::Marker { tenant, room, seq: u64::from(number % 8) },
        RoomQuery::FindKey { tenant, room, key: key(0, number), since: 0, until: u64::MAX },
        RoomQuery::Info { tenant, room },
    ];
    others.iter().zip(&mut queries[1..]).for_each(|(query, out)| query.encode(out).unwrap());
    let mut all = Vec::new();
    queries.iter().for_each(|query| chat.query(query, disk, &mut all).unwrap());
    all
}

/// Every room's chain verifies from its anchor, so positions never leak into sequences.
fn assert_chains(chat: &Chat, disk: &mut Disk) {
    for room in chat.rooms() {
        let (mut chain, mut next) = (chat.anchor(room.tenant, room.name, disk).unwrap(), room.first);
        let mut follow = |entry: MessageEvent<'_>, erased: Option<Digest>| {
            chain =
                chain::link(chain, &entry, &erased.unwrap_or_else(|| chain::salted(&entry.salt, entry.body)));
            assert_eq!((entry.seq, entry.chain), (next, chain));
            assert!(entry.thread.seq == 0 || entry.kind == KIND_MESSAGE);
            next += 1;
        };
        chat.linked_messages(room.tenant, room.name, disk, &mut follow).unwrap();
        assert_eq!((next, chain), (room.head + 1, room.chain));
    }
}

proptest! {
    #[test]
    fn commands_that_share_an_entry_miss_no_row(
        entries in prop::collection::vec(prop::collection::vec(input(), 1..12), 1..30),
    ) {
        let mut shard = Harness::new(Limits { keys: 8, ..Limits::tiny() });
        for (number, inputs) in entries.into_iter().enumerate() {
            shard.chat.set_release(if number < 6 { ROOMS_RELEASE } else { RELEASE });
            let commands: Vec<u8> = inputs.iter().flat_map(|it| encode(&shard.chat, *it, shard.op)).collect();

            shard.run_from_disk(&commands);

            prop_assert_eq!(shard.chat.missed_rows(), 0);
        }
    }

    #[test]
    fn h39_h49_restarts_and_refusals_have_no_effect(
        inputs in prop::collection::vec(input(), 1..250),
        names: bool,
        upgrade in 0..150_u64,
    ) {
        let limits = Limits { rooms: 2, threads: 2, keys: 32, present: 3, names, ..Limits::tiny() };
        let (mut chat, mut disk) = (Chat::new(limits, &LAYOUT), Disk::default());
        let (mut twin, mut twin_disk) = (Chat::with_seed(limits, &LAYOUT, 1), Disk::default());
        for (op, input) in (1..).zip(inputs) {
            if op % 16 == 0 {
                disk.complete(chat.forest_mut());
                // The checkpoint is written while the next ops execute, and may grow the tables.
                chat.forest_mut().freeze(op, &[]);
                chat.forest_mut().begin();
                let forest = twin_disk.pass_through(&mut twin, op);
                twin = Chat::with_seed(limits, &LAYOUT, op);
                twin.restore(forest).expect("its own checkpoint");
            }
            let (release, input) =
                if op < upgrade { (ROOMS_RELEASE, input) } else { (if op < upgrade + 40 { STRICT_RELEASE } else { RELEASE }, input.with_long_names()) };
            let (command, time) = (encode(&chat, input, op), NOW_MS * 1_000_000 + op * SECOND);
            for (chat, disk) in [(&mut chat, &mut disk), (&mut twin, &mut twin_disk)] {
                chat.prefetch(time, &mut [&command[..]].into_iter(), &mut 0, disk).unwrap();
                chat.set_release(release);
                chat.set_time(time, None);
                let moves = chat.has_rows() && chat.legacy.members.len() + chat.legacy.annotations.len() > 0;
                let before = moves.then(|| answers(chat, disk, input));
                chat.advance_tasks(&mut Vec::new());
                prop_assert!(before.is_none_or(|before| before == answers(chat, disk, input)), "a move shows");
            }
            let (before, rows) = (chat.forest.pages().bytes().to_vec(), chat.forest.rows.bytes_left());
            let output = apply(&mut chat, op, &command);
            prop_assert_eq!(&output, &apply(&mut twin, op, &command));
            disk.work(chat.forest_mut(), 1);
            let error = Outcome::decode(&mut Reader::new(&output.0)).unwrap().error;
            // A full table is swept of expired rows before it refuses.
            let may_sweep = [ErrorCode::QuotaExceeded, ErrorCode::TooManyMembers, ErrorCode::TooManyRevocations];
            if error.is_some_and(|error| !may_sweep.contains(&error)) {
                prop_assert!(chat.forest.pages().bytes() == before && output.1.is_empty(), "{error:?}");
                prop_assert_eq!(chat.forest.rows.bytes_left(), rows);
            }
            prop_assert!(chat.forest.pages().bytes() == twin.forest.pages().bytes());
            prop_assert_eq!(chat.missed_rows() + twin.missed_rows(), 0);
            prop_assert!(chat.stored == twin.stored);
            prop_assert_eq!(chat.quotas.trimmed(), twin.quotas.trimmed());
            if op % 16 == 15 {
                disk.complete(chat.forest_mut());
                prop_assert_eq!(chat.forest.newest(), twin.forest.newest());
                prop_assert_eq!(answers(&chat, &mut disk, input), answers(&twin, &mut twin_disk, input));
                assert_chains(&twin, &mut twin_disk);
            }
        }
    }
}

#[test]
fn a_checkpoint_that_indexes_authors_without_rows_is_refused() {
    for has_rows in [false, true] {
        let mut chat = Chat::new(Limits::tiny(), &LAYOUT);
        if has_rows {
            chat.set_release(RELEASE);
        }

        let mut forest = Disk::default().pass_through(&mut chat, 1);
        Counters::at_mut(&mut forest, 0).set_release(RELEASE);

        assert_eq!(Chat::new(Limits::tiny(), &LAYOUT).restore(forest).is_ok(), has_rows);
    }
}
