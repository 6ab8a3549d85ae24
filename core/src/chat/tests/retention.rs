//! Tests of retention: messages never expire early, are late by at most the stated bound, and never reappear.

use proptest::prelude::*;

use super::*;
use crate::wire::retention::{FOREVER, INHERITED, Policy, RETAINED, Retain, Retained};

const LIMITS: Limits = Limits {
    rooms: 3,
    keys: 64,
    key_horizon_ms: 1 << 40,
    present: 4,
    body_max: 300,
    room_messages: 0,
    threads: 3,
    room_age_s: 0,
    tenants: 2,
    marks: 6,
    fan_out: 2,
    erasures: 16,
    names: true,
};

const ROOMS: [&str; 3] = ["r", "s", "t"];

fn retain(room: &str, messages: Option<u32>, age_s: Option<u32>) -> Command<'_> {
    Command::Retain(Retain { tenant: TENANT, room, user: "operator", messages, age_s })
}

impl Harness {
    fn open_all(&mut self) {
        for room in ROOMS {
            self.open(room);
        }
    }

    /// Advances time.
    fn wait(&mut self, seconds: u64) {
        self.op += seconds;
    }

    fn send(&mut self, room: &str, number: u64) -> Outcome {
        let mut random = [0; 10];
        random[..8].copy_from_slice(&number.to_le_bytes());
        // Key timestamps ascend, so that eviction never removes a key that is still in use.
        let key = Key::new(NOW_MS + number, random);
        let outcome = self.one(publish(Publish { room, ..message(key, b"hi") }));
        assert_eq!(outcome.error, None);
        outcome
    }

    /// Advances the shard clock with commands in another room.
    fn tick(&mut self) {
        let (tenant, room, user) = (TENANT, ROOMS[2], "ann");
        self.open(room);
        self.one(Command::Leave { tenant, room, user });
    }

    fn first(&self, room: &str) -> u64 {
        self.chat.room(TENANT, room).unwrap().first
    }

    fn shown(&mut self, room: &str) -> (AnswerHead, Retained) {
        let mut query = vec![];
        Query::Retention { tenant: TENANT, room }.encode(&mut query).unwrap();
        let mut bytes = vec![];
        self.chat.query(&query, &mut NoBlocks, &mut bytes).unwrap();
        let mut reader = Reader::new(&bytes);
        let head = AnswerHead::decode(&mut reader).unwrap();
        let retained =
            if head.count == 1 { Retained::decode(&mut reader).unwrap() } else { Retained::default() };
        reader.finish().unwrap();
        (head, retained)
    }
}

#[test]
fn old_messages_expire_even_in_an_idle_room() {
    let mut shard = Harness::new(Limits { room_age_s: 40, ..LIMITS });
    shard.open_all();
    let chains: Vec<Digest> = (0..10)
        .map(|number| {
            shard.wait(9);
            shard.send("r", number).chain
        })
        .collect();
    // Messages are 10 s apart and marks are 10 s wide, so each message has its own mark.
    assert_eq!(shard.first("r"), 6, "from 50 s on");
    assert_eq!(shard.chat.anchor(TENANT, "r", &mut shard.disk), Ok(chains[4]));
    assert_eq!(shard.messages().len(), 5);
    let asked = |chat: &Chat, from| {
        let mut query = vec![];
        Query::History { tenant: TENANT, room: "r", from, limit: 9 }.encode(&mut query).unwrap();
        let mut bytes = vec![];
        chat.query(&query, &mut NoBlocks, &mut bytes).unwrap();
        AnswerHead::decode(&mut Reader::new(&bytes)).unwrap()
    };
    let gone = asked(&shard.chat, 5);
    assert_eq!((gone.error, gone.first, gone.head), (Some(ErrorCode::PositionGone), 6, 10));
    assert_eq!(asked(&shard.chat, 6).count, 5);
    shard.wait(100);
    shard.tick();
    assert_eq!((shard.first("r"), shard.messages().len()), (11, 0), "the room was idle");
    let empty = asked(&shard.chat, 0);
    assert_eq!((empty.error, empty.first, empty.head, empty.count), (None, 11, 10, 0));
    shard.restart();
    assert_eq!((shard.first("r"), shard.chat.anchor(TENANT, "r", &mut shard.disk)), (11, Ok(chains[9])));
    let next = shard.send("r", 99);
    assert_eq!((next.seq, shard.first("r")), (11, 11));
    assert_eq!(shard.messages().len(), 1);
    let parent = shard.one(publish(Publish { parent: 10, ..message(key(500, 77), b"hi") }));
    assert_eq!(error(parent), ErrorCode::ParentUnknown);
}

#[test]
fn room_rules_override_tenant_rules_which_override_shard_rules() {
    let mut shard = Harness::new(Limits { room_messages: 8, ..LIMITS });
    shard.open("r");
    shard.open("s");
    for number in 0..20 {
        shard.send("r", 2 * number);
        shard.send("s", 2 * number + 1);
    }
    assert_eq!((shard.first("r"), shard.first("s")), (13, 13));
    shard.one(retain("", Some(5), None));
    assert_eq!((shard.first("r"), shard.first("s")), (16, 16), "from that op on");
    shard.one(retain("r", Some(3), None));
    assert_eq!((shard.first("r"), shard.first("s")), (18, 16));
    shard.one(retain("r", Some(FOREVER), None));
    for number in 20..40 {
        shard.send("r", 2 * number);
        shard.send("s", 2 * number + 1);
    }
    assert_eq!((shard.first("r"), shard.first("s")), (18, 36), "what is gone stays gone");
    shard.restart();
    assert_eq!((shard.first("r"), shard.first("s")), (18, 36));
    let (head, shown) = shard.shown("r");
    assert_eq!((head.first, head.head), (18, 40));
    let of = |messages| Policy { messages, age_s: 0 };
    assert_eq!((shown.room, shown.tenant, shown.shard), (of(FOREVER), of(5), of(8)));
    shard.one(retain("r", Some(INHERITED), None));
    assert_eq!(shard.first("r"), 36);
    shard.one(retain("", Some(INHERITED), None));
    assert_eq!(shard.shown("").1.tenant, Policy::default());
    shard.send("r", 100);
    assert_eq!(shard.first("r"), 36, "up to eight again");
}

#[test]
fn ages_is_true_only_if_a_room_has_an_age_rule() {
    let mut shard = Harness::new(Limits { room_messages: 8, ..LIMITS });
    assert!(!shard.chat.ages(), "there is no room");
    shard.open("r");
    shard.one(retain("", Some(5), None));
    shard.one(retain("r", Some(3), None));
    assert!(!shard.chat.ages(), "rules by number alone");
    shard.one(retain("", None, Some(60)));
    assert!(shard.chat.ages());
    shard.one(retain("r", None, Some(FOREVER)));
    assert!(!shard.chat.ages(), "the only room has another rule");
}

#[test]
fn a_longer_rule_does_not_restore_expired_messages() {
    let mut shard = Harness::new(LIMITS);
    shard.open("r");
    for number in 0..6 {
        shard.send("r", number);
    }
    shard.one(retain("r", None, Some(20)));
    shard.wait(100);
    shard.tick();
    assert_eq!(shard.first("r"), 7);
    for rule in
        [retain("r", None, Some(FOREVER)), retain("", None, Some(1_000_000)), retain("r", None, Some(0))]
    {
        shard.one(rule);
        assert_eq!(shard.first("r"), 7);
    }
}

#[test]
fn an_invalid_rule_is_refused_and_changes_nothing() {
    let mut shard = Harness::new(LIMITS);
    shard.open("r");
    shard.send("r", 1);
    let before = shard.encoded();
    for (room, expected) in [("nowhere", ErrorCode::RoomUnknown), ("no name", ErrorCode::RoomNameInvalid)] {
        assert_eq!(error(shard.one(retain(room, Some(1), None))), expected);
    }
    let of = |tenant, messages| {
        let (room, user) = ("", "operator");
        Command::Retain(Retain {
            tenant: TenantId(tenant),
            room,
            user,
            messages: Some(messages),
            age_s: None,
        })
    };
    let invalid = Retain { tenant: TENANT, room: "r", user: "no name", messages: None, age_s: None };
    assert_eq!(error(shard.one(Command::Retain(invalid))), ErrorCode::UserNameInvalid);
    assert_eq!(shard.encoded(), before);
    for tenant in [9, 2] {
        assert_eq!(shard.one(of(tenant, 5)).error, None);
    }
    let before = shard.encoded();
    assert_eq!(error(shard.one(of(3, 5))), ErrorCode::TooManyPolicies);
    assert_eq!(shard.encoded(), before);
    assert_eq!(shard.one(of(9, 6)).error, None, "it has a place");
    assert_eq!(shard.one(of(9, INHERITED)).error, None);
    assert_eq!(shard.one(of(3, 5)).error, None, "there is room again");
    shard.restart();
    assert_eq!(error(shard.one(of(9, 5))), ErrorCode::TooManyPolicies);
}

#[test]
fn a_shard_without_marks_keeps_its_formatted_rule() {
    let mut shard = Harness::new(Limits { room_messages: 3, tenants: 0, marks: 0, ..LIMITS });
    shard.open("r");
    for number in 0..9 {
        shard.send("r", number);
    }
    assert_eq!(shard.first("r"), 7);
    for room in ["r", ""] {
        assert_eq!(error(shard.one(retain(room, Some(1), None))), ErrorCode::RetentionFixed);
    }
    assert_eq!(shard.shown("r").1.effective(), Policy { messages: 3, age_s: 0 });
    shard.restart();
    assert_eq!(shard.first("r"), 7);
    assert_eq!(RETAINED, 32);
}

/// What happens in a room.
#[derive(Clone, Copy, Debug)]
enum Step {
    Send { room: usize },
    Retain { room: Option<usize>, messages: Option<u32>, age_s: Option<u32> },
    Nothing,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let messages =
        prop_oneof![3 => Just(None), 1 => prop_oneof![Just(0), Just(FOREVER), 1u32..9].prop_map(Some)];
    let age_s =
        prop_oneof![1 => Just(None), 4 => prop_oneof![Just(0), Just(FOREVER), 1u32..200].prop_map(Some)];
    prop_oneof![
        20 => (0usize..2).prop_map(|room| Step::Send { room }),
        2 => (prop::option::of(0usize..2), messages, age_s)
            .prop_map(|(room, messages, age_s)| Step::Retain { room, messages, age_s }),
        2 => Just(Step::Nothing),
        1 => Just(Step::Restart),
    ]
}

/// The model of a room: each message's time, and the room's rules.
#[derive(Default)]
struct ModelRoom {
    times: Vec<u64>,
    rules: Policy,
    first: u64,
    /// Upper bound on its marks' width: derived from every age rule so far, or from its lifetime while it had
    /// none.
    widest: u64,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// The shard clock is the time of the last command that had an effect, so ages are measured at that
    /// command.
    #[test]
    fn h48_messages_expire_neither_early_nor_too_late(
        steps in prop::collection::vec((0u64..30, step()), 1..200),
        room_age_s in prop_oneof![Just(0u32), 1u32..100],
    ) {
        let limits = Limits { room_age_s, ..LIMITS };
        let mut shard = Harness::new(limits);
        let mut rooms = [ModelRoom::default(), ModelRoom::default()];
        let mut tenant = Policy::default();
        shard.open_all();
        let born = shard.at().time / SECOND;
        let (mut number, mut clock) = (0, born);
        for (pause, step) in steps {
            shard.wait(pause);
            match step {
                Step::Send { room } => {
                    number += 1;
                    shard.send(ROOMS[room], number);
                    rooms[room].times.push(shard.at().time / SECOND);
                }
                Step::Retain { room: Some(room), messages, age_s } => {
                    shard.one(retain(ROOMS[room], messages, age_s));
                    let rule = Retain { tenant: TENANT, room: "", user: "", messages, age_s };
                    rooms[room].rules = rule.change(rooms[room].rules);
                }
                Step::Retain { room: None, messages, age_s } => {
                    shard.one(retain("", messages, age_s));
                    let rule = Retain { tenant: TENANT, room: "", user: "", messages, age_s };
                    tenant = rule.change(tenant);
                }
                Step::Nothing => shard.tick(),
                Step::Restart => {
                    shard.restart();
                    // The command had no effect, so the clock did not advance.
                    prop_assert!(rooms.iter().zip(ROOMS).all(|(room, name)| shard.first(name) == room.first.max(1)));
                    continue;
                }
            }
            let shard_any = limits.retention().is_limited() || !tenant.is_empty();
            let any = shard_any || rooms.iter().any(|room| !room.rules.is_empty());
            if any {
                clock = shard.at().time / SECOND;
            }
            for (room, name) in rooms.iter_mut().zip(ROOMS) {
                let policy = room.rules.or(tenant).or(limits.retention());
                let (first, head) = (shard.first(name), room.times.len() as u64);
                prop_assert!((room.first..=head + 1).contains(&first), "it never moves back");
                let by_count = policy.most().map_or(1, |most| (head + 1).saturating_sub(most.into()).max(1));
                prop_assert!(first >= by_count);
                let width = policy.oldest_s().map_or(clock - born, u64::from).div_ceil(u64::from(LIMITS.marks - 2));
                room.widest = room.widest.max(width).max(1);
                let gone = &room.times[room.first.max(1) as usize - 1..first as usize - 1];
                for time in &gone[by_count.max(room.first.max(1)).min(first) as usize - room.first.max(1) as usize..] {
                    let age = policy.oldest_s();
                    prop_assert!(age.is_some_and(|age| time + u64::from(age) < clock + 1), "too early");
                }
                if let (Some(age), Some(time)) = (policy.oldest_s(), room.times.get(first as usize - 1)) {
                    // A merged mark is as wide as both of its parts, but never wider than the room's lifetime.
                    let late = room.widest.max((clock - born).div_ceil(2)) + 1;
                    prop_assert!(clock - time <= u64::from(age) + late, "too late");
                }
                room.first = first;
            }
            assert_written(&shard.chat);
        }
    }

    /// Under a constant rule, the bound is the one reported to operators.
    #[test]
    fn expiry_is_late_by_at_most_a_fraction_of_the_maximum_age(
        pauses in prop::collection::vec(prop_oneof![4 => 0u64..5, 1 => 0u64..60], 1..300),
        room_age_s in 1u32..120,
    ) {
        let mut shard = Harness::new(Limits { room_age_s, ..LIMITS });
        shard.open_all();
        let mut times = vec![];
        let late = u64::from(shard.shown("r").1.late_s);
        prop_assert_eq!(late, u64::from(room_age_s.div_ceil(4)) + 1);
        for (number, pause) in pauses.into_iter().enumerate() {
            shard.wait(pause);
            shard.send("r", number as u64);
            let now = shard.at().time / SECOND;
            times.push(now);
            let first = shard.first("r") as usize;
            prop_assert!(times[..first - 1].iter().all(|time| now - time >= room_age_s.into()), "too early");
            prop_assert!(now - times[first - 1] <= u64::from(room_age_s) + late, "too late");
        }
    }
}
