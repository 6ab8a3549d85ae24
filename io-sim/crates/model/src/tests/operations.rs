//! The same across a split or a fork.

use serde_json::{Value, json};

use super::{METHODS, answered, assert_violates, ban, commit, login, publish};
use crate::auditor::{Auditor, Seen};
use crate::call::{Answer, When};
use crate::shards::Shards;
use crate::state::State;
use crate::{Fork, Repeat, Setup, Split, Verdict};

struct Scene {
    auditor: Auditor,
    setup: Setup,
}

impl Scene {
    /// Ada's private room with bob, and one further write at op 2.
    fn with(write: Seen) -> Self {
        let mut setup = Setup { methods: METHODS.into(), ..Setup::default() };
        setup.methods.push(("subscribe", &["room", "since"]));
        let mut scene = Self { auditor: Auditor::new(), setup };

        let created = json!({"room": "team", "epoch": 1, "head": 1, "op": 1, "shard": 1});
        scene.judge(answered(0, "room_create", json!({"members": ["bob"]}), Ok(created))).unwrap();
        scene.judge(write).unwrap();
        scene
    }

    fn judge(&mut self, seen: Seen) -> Verdict {
        let round = [Seen::Connected(0, login(0)), seen];
        self.auditor.judge_round(&self.setup, &round, When { earliest: 0, latest: 100 })
    }

    fn split(mut self) -> Self {
        self.setup.splits.push(Split {
            from: 1,
            to: 2,
            fence: 5,
            buckets: (0, 9),
            bucket_of: |_| 7,
            moves_all: false,
        });
        self
    }

    fn fork(mut self, op: u64) -> Self {
        let fork = Fork {
            is_restore: false,
            shard: 1,
            op,
            certain_op: op,
            cluster: "new".into(),
            is_own: true,
            keeps_strays: false,
        };
        self.auditor.fork(&fork, "old".into(), Vec::new());
        self
    }
}

fn published() -> Scene {
    Scene::with(publish(Ok(commit(2, 2))))
}

fn duplicate_on(shard: u64) -> Value {
    let mut result = commit(2, 2);
    result["shard"] = shard.into();
    result["duplicate"] = true.into();
    result
}

fn repeated_ban(user: &str) -> Seen {
    let members = json!({"room": "team", "user": user, "role": "banned"});
    let call = Repeat { author: "operator".into(), method: "member_set", members }.into_call(&[]);
    Seen::Answered(call, Answer { outcome: Ok(commit(4, 2)), follows_unknown: true })
}

#[test]
fn a_key_moves_with_its_room() {
    assert_eq!(published().split().judge(publish(Ok(duplicate_on(2)))), Ok(()));
    assert_violates(published().split().judge(publish(Err("room_deleted"))), "expected success");
}

#[test]
fn the_source_writes_a_moved_room_only_up_to_the_fence() {
    assert_eq!(published().split().judge(ban(5, 3)), Ok(()));
    assert_violates(published().split().judge(ban(6, 3)), "after the fence");
}

#[test]
fn a_split_from_before_the_scene_keeps_the_writes_of_its_new_shard() {
    let Scene { setup, .. } = published().split();
    let mut shards = Shards::new();
    shards.extend(1, vec![State { op: 6, ..State::default() }]);
    shards.extend(2, vec![State { op: 7, ..State::default() }]);

    shards.follow(&setup.splits).unwrap();
    assert_eq!(shards.get(2).latest().op, 7);
}

#[test]
fn only_a_lost_key_is_executed_again() {
    assert_eq!(published().fork(1).judge(publish(Ok(commit(3, 2)))), Ok(()));
    assert_eq!(published().fork(2).judge(publish(Ok(duplicate_on(1)))), Ok(()));
    assert_violates(published().fork(2).judge(publish(Ok(commit(3, 2)))), "`op` is 3, expected 2");
}

#[test]
fn a_position_past_the_fork_is_retracted() {
    let subscribe = |outcome| {
        let members = json!({"since": {"epoch": 1, "seq": 2, "cluster": "old"}});
        let Seen::Answered(call, answer) = answered(0, "subscribe", members, Err("")) else { unreachable!() };
        Seen::Answered(call, Answer { outcome, ..answer })
    };
    let retracted = |seq: u64| subscribe(Err(json!({"name": "position_retracted", "seq": seq})));

    assert_eq!(published().fork(1).judge(retracted(2)), Ok(()));
    assert_violates(published().fork(1).judge(retracted(1)), "`seq` is 1, expected 2");
    assert_violates(published().fork(2).judge(retracted(2)), "expected success");
}

#[test]
fn a_lost_ban_is_owed_once_the_operator_has_read_it() {
    let check = |scene: &Scene| scene.auditor.losses[0].check_repeated(scene.auditor.shards.latest());
    let mut scene = Scene::with(ban(2, 2)).fork(1);
    assert_eq!(check(&scene), Ok(()));

    scene.auditor.note_witness(1, 1, 2);
    assert_violates(check(&scene), "bob has not become Banned again");

    scene.judge(repeated_ban("bob")).unwrap();
    assert_eq!(check(&scene), Ok(()));
}

#[test]
fn the_operator_repeats_only_what_was_lost() {
    assert_violates(Scene::with(ban(2, 2)).fork(1).judge(repeated_ban("cy")), "was not lost");
}
