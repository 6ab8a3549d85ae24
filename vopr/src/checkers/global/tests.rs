//! Short histories, each with one violation and its nearest legal variant.

use io_sim::observe::global::{Audit, Entry, Fault, Id, kind};
use serde_json::json;

use super::*;

const ROOM: &str = "world";

struct History(Suite);

impl History {
    /// Every region has the room's creation and one message, with the ids 1 and 2.
    fn new() -> Self {
        let mut history = Self(Suite::default());
        for region in 0..REGIONS.len() {
            history.see(region, &GlobalEvent::Created { room: ROOM.into(), epoch: 1 }).unwrap();
            history.add(region, 1, kind::SETTINGS, r#"{"kind":"open","members":[]}"#).unwrap();
            history.add(region, 2, kind::MESSAGE, "0").unwrap();
            for peer in 0..REGIONS.len() {
                history.see(region, &GlobalEvent::Confirmed { room: ROOM.into(), peer, op: 2 }).unwrap();
            }
        }
        history
    }

    fn see(&mut self, region: usize, event: &GlobalEvent) -> Result<(), &'static str> {
        self.0.check(region, event).map_err(|it| it.checker)
    }

    /// An edit is one of the first message.
    fn add(&mut self, region: usize, id: u128, kind: u64, body: &str) -> Result<(), &'static str> {
        let mut entry = Entry::default();
        entry.seq = self.0.run.copy(region, ROOM).entries.len() as u64 + 1;
        (entry.id, entry.kind, entry.body) = (Id(id), kind, Some(body.into()));
        entry.parent = if kind == kind::EDIT { 2 } else { 0 };
        self.see(region, &GlobalEvent::Appended { room: ROOM.into(), entry })?;
        self.see(region, &GlobalEvent::Inspected { room: ROOM.into() })
    }

    fn trim(&mut self, region: usize, first: u64) -> Result<(), &'static str> {
        self.see(region, &GlobalEvent::Trimmed { room: ROOM.into(), first })
    }

    /// Ends with answers that ignore edits, after a change to those of the first region.
    fn end(&mut self, change: fn(&mut Audit)) -> Result<(), &'static str> {
        let event =
            |it: &Entry| json!({"origin": {"id": format!("{:?}", it.id)}, "body": copies::body_of(it)});
        let mut audits = vec![Audit::default(); REGIONS.len()];
        for (region, audit) in audits.iter_mut().enumerate() {
            let copy = self.0.run.copy(region, ROOM);
            (audit.region, audit.room, audit.merged) =
                (region, ROOM.into(), copy.merged().map(event).collect());
            audit.current = copy.merged().filter(|it| it.kind == kind::MESSAGE).map(event).collect();
            audit.info = json!({"peers": REGIONS.map(|it| json!({"region": it, "lag": 0, "lag_ms": 0}))});
        }
        change(&mut audits[0]);
        self.see(0, &GlobalEvent::End(audits))
    }
}

#[test]
fn a_repeated_or_changed_entry_is_found() {
    let mut history = History::new();
    assert_eq!(history.add(0, 2, kind::MESSAGE, "0"), Err("global-identity"));
    history.add(0, 3, kind::MESSAGE, "1").unwrap();
    assert_eq!(history.add(1, 3, kind::MESSAGE, "2"), Err("global-identity"));
}

#[test]
fn an_entry_before_its_cause_is_found_in_either_order() {
    let mut history = History::new();
    history.add(0, 5, kind::MESSAGE, "1").unwrap();
    assert_eq!(history.add(0, 4, kind::MESSAGE, "2"), Err("global-order"));
    history.add(0, 6, kind::MESSAGE, "2").unwrap();
    assert_eq!(history.add(1, 6, kind::MESSAGE, "2"), Err("global-order"));
}

#[test]
fn a_ban_counts_only_in_a_copy_that_has_it() {
    let mut history = History::new();
    history.add(0, 3, kind::MEMBER, r#"{"user":"bob","role":"banned"}"#).unwrap();
    let mut receive = |region, seq| {
        history.see(region, &GlobalEvent::Received { user: "bob", room: ROOM.into(), epoch: 1, seq })
    };
    assert_eq!([receive(0, 3), receive(1, 4), receive(0, 4)], [Ok(()), Ok(()), Err("global-access")]);
}

#[test]
fn the_end_of_a_ban_may_precede_its_entry_only_where_state_is_sent() {
    let found = Err("global-access");
    // The last source has not had the end of the ban.
    for (role, from, to, verdict) in
        [("none", 0, 2, Ok(())), ("banned", 0, 2, found), ("none", 0, 1, found), ("none", 1, 2, found)]
    {
        let mut history = History::new();
        let change = |role| json!({"user": "bob", "role": role}).to_string();
        (0..3).for_each(|region| history.add(region, 3, kind::MEMBER, &change("banned")).unwrap());
        history.add(0, 4, kind::MEMBER, &change(role)).unwrap();
        history.see(from, &GlobalEvent::StateSent { room: ROOM.into(), to }).unwrap();

        let received = GlobalEvent::Received { user: "bob", room: ROOM.into(), epoch: 1, seq: 4 };
        assert_eq!(history.see(2, &received), verdict, "{role}, from {from} to {to}");
    }
}

#[test]
fn each_side_of_a_fork_is_judged_by_its_own_entries() {
    let mut history = History::new();
    let entries = history.0.run.copy(0, ROOM).entries.clone();
    let appended = |seq: u64| GlobalEvent::Appended { room: ROOM.into(), entry: entries[&seq].clone() };
    let kept = vec![GlobalEvent::Created { room: ROOM.into(), epoch: 1 }, appended(1)];
    history.see(0, &GlobalEvent::Forked { room: ROOM.into(), kept }).unwrap();

    let repeated = GlobalEvent::Abandoned { room: ROOM.into(), history: 0, event: Box::new(appended(2)) };
    assert_eq!(history.see(0, &repeated), Err("global-identity"));
    assert_eq!(history.end(|_| ()), Err("global-durability"));

    history.see(0, &appended(2)).unwrap();
    assert_eq!(history.end(|_| ()), Ok(()));
}

#[test]
fn a_conflict_between_copies_of_one_room_is_found() {
    let conflict = GlobalEvent::Conflict { room: ROOM.into(), peer: 1 };
    assert_eq!(History::new().see(0, &conflict), Err("global-identity"));
}

#[test]
fn a_body_that_outlives_its_erasure_is_found() {
    assert_eq!(History::new().add(0, 3, kind::ERASURE, r#"{"erased":"2"}"#), Err("global-erasure"));
}

#[test]
fn a_restored_copy_may_be_read_only_once_it_has_the_erasures_of_its_peers() {
    let mut history = History::new();
    let mut entry = history.0.run.copy(0, ROOM).entries[&2].clone();
    entry.body = None;
    let erased = GlobalEvent::Rewritten { room: ROOM.into(), entry };
    let read = GlobalEvent::Received { user: "bob", room: ROOM.into(), epoch: 1, seq: 2 };

    history.see(0, &GlobalEvent::BackedUp).unwrap();
    history.see(1, &erased).unwrap();
    history.see(0, &GlobalEvent::Restored { backup: 0 }).unwrap();
    assert_eq!(history.see(0, &read), Err("global-withholding"));

    history.see(0, &erased).unwrap();
    assert_eq!(history.see(0, &read), Ok(()));
}

#[test]
fn retention_waits_for_all_but_a_dead_region() {
    let mut history = History::new();
    (0..2).for_each(|region| history.add(region, 3, kind::MESSAGE, "1").unwrap());
    assert_eq!(history.trim(0, 4), Err("global-retention"));
    history.see(2, &GlobalEvent::Fault(Fault::Death)).unwrap();
    assert_eq!(history.trim(0, 4), Ok(()));
}

#[test]
fn a_restore_may_lose_only_what_no_other_region_has() {
    for (holders, verdict) in [(1, Ok(())), (3, Err("global-durability"))] {
        let mut history = History::new();
        history.see(0, &GlobalEvent::BackedUp).unwrap();
        (0..holders).for_each(|region| history.add(region, 3, kind::MESSAGE, "1").unwrap());
        history.see(0, &GlobalEvent::Restored { backup: 0 }).unwrap();
        assert_eq!(history.end(|_| ()), verdict);
    }
}

#[test]
fn an_erasure_may_be_missing_only_if_its_expired_target_returns_without_text() {
    let found = Err("global-durability");
    for (expires, has_text, verdict) in [(true, false, Ok(())), (false, false, found), (true, true, found)] {
        let mut history = History::new();
        history.see(0, &GlobalEvent::BackedUp).unwrap();
        (0..3).for_each(|region| history.add(region, 3, kind::EDIT, "1").unwrap());
        let edit = history.0.run.copy(0, ROOM).entries[&3].clone();
        let mut erased = edit.clone();
        erased.body = None;
        let rewritten = GlobalEvent::Rewritten { room: ROOM.into(), entry: erased.clone() };
        for region in 0..3 {
            history.see(region, &rewritten).unwrap();
            history.add(region, 4, kind::ERASURE, r#"{"erased":"3"}"#).unwrap();
        }
        if expires {
            history.trim(1, 4).unwrap();
        }

        history.see(0, &GlobalEvent::Restored { backup: 0 }).unwrap();
        let entry = if has_text { edit } else { erased };
        history.see(0, &GlobalEvent::Appended { room: ROOM.into(), entry }).unwrap();
        if has_text {
            history.see(0, &rewritten).unwrap();
        }
        assert_eq!(history.end(|_| ()), verdict, "expires: {expires}, has text: {has_text}");
    }
}

#[test]
fn an_edit_that_all_regions_ignore_is_found() {
    let mut history = History::new();
    (0..3).for_each(|region| history.add(region, 3, kind::EDIT, "1").unwrap());
    assert_eq!(history.end(|_| ()), Err("global-convergence"));
}

#[test]
fn a_wrong_final_answer_is_found() {
    let mut history = History::new();
    assert_eq!(history.end(|it| it.info["title"] = "other".into()), Err("global-convergence"));
    assert_eq!(history.end(|it| it.info["peers"][1]["lag"] = 1.into()), Err("global-lag"));
    assert_eq!(history.end(|it| it.merged.reverse()), Err("global-order"));
}
