//! Any order and repetition of imports gives the same state, which is the one that the merged order implies.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{NAMES, Region, assert_converged, export, import, world};

const USERS: [&str; 3] = ["ada", "bob", "cy"];

/// A client's command. The choices are few, so that regions often change the same thing.
fn write(region: &mut Region, (what, choice): (u8, usize), text: &str) {
    let entries = region.read(json!({}));
    let messages: Vec<_> =
        entries.iter().filter(|it| it["kind"] == 1 && it["erased"] != true).take(2).collect();
    let (user, message) = (USERS[choice % 3], messages.get(choice / 3 % 2));
    let (user, method, members) = match (what, message) {
        (0, Some(it)) => (user, "publish", json!({"body": text, "parent": it["seq"]})),
        (1 | 2, Some(it)) => (
            it["author"].as_str().unwrap(),
            "edit",
            json!({"seq": it["seq"], "body": text, "mentions": [user]}),
        ),
        (3..=5, Some(it)) => {
            (USERS[choice % 2], "react", json!({"seq": it["seq"], "emoji": "+", "remove": what == 5}))
        }
        (6 | 7, _) => ("server", "erase", json!({"seq": entries[choice % entries.len()]["seq"]})),
        (8, _) => {
            ("ada", "member_set", json!({"user": "cy", "role": (["banned", "member", "reader"][choice % 3])}))
        }
        (9, _) => ("ada", "room_update", json!({"title": text, "meta": choice % 2})),
        _ => (user, "publish", json!({"body": text, "mentions": ["bob"]})),
    };
    if let Err(error) = region.call(user, method, members) {
        assert!(
            ["not_home", "banned", "forbidden", "not_erasable"].iter().any(|it| error["name"] == *it),
            "{error}"
        );
    }
}

/// Compares the current messages with the entries in the merged order.
fn assert_follows_entries(region: &mut Region) {
    let mut entries = region.read(json!({}));
    let ids: BTreeSet<_> = entries.iter().map(|it| it["origin"]["id"].to_string()).collect();
    assert_eq!(ids.len(), entries.len());
    entries.sort_by_key(|it| it["origin"]["id"].to_string());
    assert_eq!(region.read(json!({"order": "merged", "limit": 7})), entries);
    for message in region.messages() {
        let parts = |kind: u8| {
            entries
                .iter()
                .filter(|it| it["kind"] == kind && it["parent"] == message["seq"])
                .collect::<Vec<_>>()
        };
        if entries.iter().any(|it| it["body"]["erased"] == message["seq"]) {
            assert!(
                parts(3).into_iter().chain(parts(4)).chain([&message]).all(|it| it["erased"] == true),
                "{message}"
            );
        }
        let edit = parts(3).into_iter().rfind(|it| it["erased"] != true);
        assert_eq!(message["edited"].get("seq"), edit.map(|it| &it["seq"]));
        let last: BTreeMap<_, _> =
            parts(4).into_iter().map(|it| (it["author"].to_string(), &it["body"])).collect();
        let count = last.values().filter(|body| ***body == json!({"emoji": "+"})).count() as u64;
        assert_eq!(message["reactions"][0]["count"].as_u64().unwrap_or(0), count, "{message}");
    }
}

/// Steps are a region, a kind and a choice. Batches are kept, and imported late, repeatedly or never.
fn run(steps: &[(usize, u8, usize)]) {
    let (all, mut batches) = (&mut world::<3>(), Vec::<(usize, Value)>::new());
    let mut backups = BTreeMap::<usize, Vec<Vec<u8>>>::new();
    all[0].send("ada", "first");
    super::heal(all);
    for (nth, &(at, what, choice)) in steps.iter().enumerate() {
        let to = (at + 1 + choice % 2) % NAMES.len();
        match what {
            0..=11 => write(&mut all[at], (what, choice), &format!("{nth:0200}")),
            12..=15 => batches
                .extend(Some((to, export(all, at, to).unwrap())).filter(|it| it.1.get("batch").is_some())),
            16 | 17 => {}
            _ => match backups.remove(&at) {
                Some(backup) => all[at].restore(&backup),
                None => drop(backups.insert(at, all[at].backup())),
            },
        }
        if let (13..=17, Some((to, batch))) =
            (what, batches.iter().nth_back(if what > 15 { choice % 4 } else { 0 }))
        {
            let before = all[*to].info("server")["head"].take();
            if let Err(error) = import(&mut all[*to], batch) {
                assert!(error["name"] == "import_replayed" || error["name"] == "import_misplaced", "{error}");
                assert_eq!(all[*to].info("server")["head"], before);
            }
            assert_follows_entries(&mut all[*to]);
        }
    }
    assert_converged(all);
    all.iter_mut().for_each(assert_follows_entries);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 64, max_shrink_iters: 8, ..ProptestConfig::default() })]

    #[test]
    fn any_order_and_repetition_of_imports_gives_the_same_state(steps in prop::collection::vec((0..3_usize, 0..18_u8, 0..600_usize), 100)) {
        run(&steps);
    }

    #[test]
    fn regions_that_lose_entries_converge_too(steps in prop::collection::vec((0..3_usize, 0..19_u8, 0..600_usize), 100)) {
        run(&steps);
    }
}
