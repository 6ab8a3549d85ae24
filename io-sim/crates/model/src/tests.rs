//! The auditor on short histories, each with one right and one wrong answer.

mod operations;

use serde_json::{Value, json};

use crate::auditor::{Auditor, Seen};
use crate::call::{Answer, Call, Login, Token, When};
use crate::{Method, Setup, Table, Verdict};

const METHODS: [Method; 6] = [
    ("room_open", &["room"]),
    ("rooms", &["room"]),
    ("room_create", &["room", "members"]),
    ("publish", &["room", "body", "key", "idempotency_key"]),
    ("member_set", &["room", "user", "role"]),
    ("history", &["room", "consistency"]),
];
const USERS: [&str; 2] = ["ada", "bob"];

fn login(client: usize) -> Login {
    Login { token: Token { subject: USERS[client].into(), ..Token::default() }, acting: None }
}

fn answered(client: usize, method: &'static str, mut members: Value, outcome: Result<Value, &str>) -> Seen {
    members["room"] = members["room"].as_str().unwrap_or("team").into();
    let call = Call { client, login: login(client), method, members, ..Call::default() };
    let outcome = outcome.map_err(|name| json!({"name": name}));
    Seen::Answered(call, Answer { outcome, follows_unknown: false })
}

fn commit(op: u64, seq: u64) -> Value {
    json!({"op": op, "shard": 1, "index": 0, "seq": seq, "epoch": 1, "time": op, "duplicate": false})
}

fn ban(op: u64, seq: u64) -> Seen {
    answered(0, "member_set", json!({"user": "bob", "role": "banned"}), Ok(commit(op, seq)))
}

fn publish(outcome: Result<Value, &str>) -> Seen {
    answered(1, "publish", json!({"body": 1, "idempotency_key": "k"}), outcome)
}

/// Judges rounds that follow the creation of ada's private room with bob.
fn judge<const N: usize>(rounds: [Vec<Seen>; N]) -> Verdict {
    judge_with(false, rounds)
}

fn judge_with<const N: usize>(has_small_tables: bool, rounds: [Vec<Seen>; N]) -> Verdict {
    judge_in(Setup { has_small_tables, ..Setup::default() }, rounds)
}

fn judge_in<const N: usize>(setup: Setup, rounds: [Vec<Seen>; N]) -> Verdict {
    let created = json!({"room": "team", "epoch": 1, "head": 1, "op": 1, "shard": 1});
    let mut first: Vec<Seen> = (0..2).map(|client| Seen::Connected(client, login(client))).collect();
    first.push(answered(0, "room_create", json!({"members": ["bob"]}), Ok(created)));
    let (mut auditor, setup) = (Auditor::new(), Setup { methods: METHODS.into(), ..setup });
    let when = When { earliest: 0, latest: 100 };
    [first].into_iter().chain(rounds).try_for_each(|round| auditor.judge_round(&setup, &round, when))
}

#[track_caller]
fn assert_violates(verdict: Verdict, cause: &str) {
    let text = verdict.unwrap_err().to_string();
    assert!(text.contains(cause), "{text}");
}

#[test]
fn a_publish_that_races_a_ban_is_judged_by_the_order_of_ops() {
    assert_eq!(judge([vec![ban(3, 3), publish(Ok(commit(2, 2)))]]), Ok(()));
    assert_eq!(judge([vec![publish(Err("banned")), ban(2, 2)]]), Ok(()));
    assert_violates(judge([vec![publish(Ok(commit(3, 3))), ban(2, 2)]]), "expected banned");
}

#[test]
fn a_refusal_needs_a_cause_in_its_own_round() {
    assert_violates(judge([vec![publish(Err("banned"))], vec![ban(2, 2)]]), "expected success");
}

#[test]
fn a_repeated_key_must_get_its_first_result() {
    let mut repeated = commit(2, 2);
    repeated["duplicate"] = true.into();
    let first = || vec![publish(Ok(commit(2, 2)))];
    assert_eq!(judge([first(), vec![ban(3, 3)], vec![publish(Ok(repeated))]]), Ok(()));
    assert_violates(judge([first(), vec![publish(Ok(commit(3, 3)))]]), "`op` is 3, expected 2");
}

#[test]
fn a_write_without_an_answer_is_judged_where_it_was_executed() {
    let executed = |seen| {
        let Seen::Answered(call, answer) = seen else { unreachable!() };
        Seen::Executed(call, answer)
    };

    assert_eq!(judge([vec![publish(Err("banned")), executed(ban(2, 2))]]), Ok(()));
    assert_violates(judge([vec![ban(2, 2)], vec![executed(publish(Ok(commit(3, 3))))]]), "expected banned");
    assert_violates(
        judge([vec![executed(publish(Ok(commit(2, 2))))], vec![publish(Ok(commit(3, 3)))]]),
        "`op` is 3, expected 2",
    );
}

#[test]
fn a_shortage_needs_a_full_table_that_the_write_uses() {
    let with_full = |table| {
        let mut setup = Setup { has_small_tables: true, ..Setup::default() };
        setup.tables.user_keys = Some(10);
        setup.tables.full_at.insert(table, 0);
        setup
    };
    let open = || vec![answered(0, "room_open", json!({"room": "new"}), Err("too_many_rooms"))];

    assert_eq!(judge_in(with_full(Table::Rooms), [open()]), Ok(()));
    assert_violates(judge_in(with_full(Table::Keys), [open()]), "expected success");
    assert_violates(
        judge_in(with_full(Table::Rooms), [vec![publish(Err("too_many_rooms"))]]),
        "expected success",
    );
}

#[test]
fn a_client_that_cannot_connect_fails_only_after_the_faults() {
    let minute = 60 * crate::state::SECOND;
    let mut workload = crate::Workload::new(Setup { calls: 1, ..Setup::default() }, 0, Value::to_string);
    assert_eq!(workload.tick(minute), Ok(()));
    assert_eq!(workload.tick(2 * minute), Ok(()));

    workload.calm_down();
    assert_violates(workload.tick(3 * minute), "still waits for its login");
}

#[test]
fn only_a_local_read_may_be_stale() {
    let read = |consistency| {
        let body = json!({"kind": "private", "members": {"ada": "owner", "bob": "member"}});
        let entry =
            json!({"seq": 1, "epoch": 1, "op": 1, "author": "ada", "kind": 6, "salt": "", "body": body});
        let page = json!({"op": 1, "shard": 1, "epoch": 1, "first": 1, "head": 1, "older": false, "newer": false, "messages": [entry]});
        judge([vec![ban(2, 2)], vec![answered(1, "history", json!({"consistency": consistency}), Ok(page))]])
    };
    assert_eq!(read("local"), Ok(()));
    assert_violates(read("linearizable"), "older than op 2");
}

#[test]
fn a_forgotten_key_is_answered_from_the_history() {
    let stored = || vec![answered(1, "publish", json!({"body": 1, "key": "k"}), Ok(commit(2, 2)))];
    let too_old = |committed: Option<bool>| {
        let Some(Seen::Answered(call, answer)) = stored().pop() else { unreachable!() };
        let outcome = Err(json!({"name": "key_too_old", "committed": committed}));
        vec![Seen::Answered(call, Answer { outcome, ..answer })]
    };
    assert_eq!(judge_with(true, [too_old(Some(false))]), Ok(()));
    assert_eq!(judge_with(true, [stored(), vec![ban(3, 3)], too_old(None)]), Ok(()));
    assert_violates(judge_with(true, [too_old(None)]), "the history has the answer");
    assert_violates(judge_with(true, [stored(), too_old(None)]), "expected success");
    assert_violates(judge_with(true, [stored(), too_old(Some(false))]), "it is stored");
    assert_violates(judge_with(true, [too_old(Some(false)), stored()]), "reported as not committed");
}

#[test]
fn each_shard_has_its_own_ops_and_a_list_without_one_is_partial() {
    let created = json!({"room": "other", "epoch": 1, "head": 1, "op": 1, "shard": 2});
    let create = || vec![answered(0, "room_create", json!({"room": "other"}), Ok(created.clone()))];
    let list = |partial: bool| {
        let page = json!({"rooms": [], "unread": 0, "partial": partial, "ops": [{"shard": 2, "op": 1}]});
        vec![answered(1, "rooms", json!({}), Ok(page))]
    };
    assert_eq!(judge([create(), list(true)]), Ok(()));
    assert_violates(judge([create(), list(false)]), "a shard is missing");
    let mut moved = commit(2, 2);
    moved["shard"] = 2.into();
    assert_violates(judge([create(), vec![publish(Ok(moved))]]), "team was on shard 1");
}

#[test]
fn a_connection_expires_only_with_its_token() {
    let closed = |expires| {
        let login = Login { token: Token { expires, ..Token::default() }, acting: None };
        judge([vec![Seen::Closed(1, login, Some("token_expired".into()))]])
    };
    assert_eq!(closed(0), Ok(()));
    assert_violates(closed(1), "has not expired");
}

#[test]
fn an_edge_may_open_a_room_twice_within_its_round() {
    let open = |epoch: u64| {
        let result = json!({"epoch": epoch, "head": 0, "op": 5, "shard": 1});
        judge([vec![answered(0, "room_open", json!({"room": "new"}), Ok(result))]])
    };
    assert_eq!(open(3), Ok(()));
    assert_violates(open(1), "`epoch` is 1");
}
