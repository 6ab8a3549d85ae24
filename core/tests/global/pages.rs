//! History in the merged order.

use serde_json::{Value, json};

use super::{EU, US, heal, regions, world};
use crate::support::users::{column, column_of, number};

#[test]
fn every_kind_of_position_pages_a_room_and_a_thread() {
    let all = &mut world::<2>();
    let parent = all[EU].send("ada", "topic");
    heal(all);
    for nth in 0..200 {
        all[nth % 2].ok(
            "ada",
            "publish",
            json!({"body": nth, "parent": if nth % 3 == 0 { 0 } else { parent }}),
        );
    }
    heal(all);
    for (thread, position) in [(json!({}), "seq"), (json!({"thread": parent}), "thread_seq")] {
        let mut sorted = all[US].read(thread.clone());
        assert!(!sorted.is_sorted_by_key(|it| it["origin"]["id"].to_string()));
        sorted.sort_by_key(|it| it["origin"]["id"].to_string());
        let (at, end) = (|nth: usize| sorted[nth][position].clone(), sorted.len());
        let stamp = &sorted[60]["origin"]["stamp"];
        let timed = sorted.iter().position(|it| it["origin"]["stamp"] == *stamp).unwrap();
        let cases: [(&str, Value, _); 9] = [
            ("from", json!(0), end - 6..end),
            ("from", at(60), 60..66),
            ("after", at(60), 61..67),
            ("after", json!(0), 0..6),
            ("after", at(end - 1), end..end),
            ("before", at(4), 0..4),
            ("around", at(60), 57..63),
            ("since_time", stamp.clone(), timed..timed + 6),
            ("until_time", stamp.clone(), timed - 6..timed),
        ];
        for (member, value, range) in cases {
            let page = all[US].ok(
                "bob",
                "history",
                json!({"order": "merged", "limit": 6, "thread": thread["thread"], member: value}),
            );
            assert_eq!([&page["older"], &page["newer"]], [range.start > 0, range.end < end], "{member}");
            assert_eq!(column_of(&page["messages"], "seq"), column(&sorted[range], "seq"), "{member}");
        }
    }
    assert_eq!(all[US].error("bob", "history", json!({"order": "merged", "after": 999})), "position_ahead");
    assert_eq!(all[US].error("bob", "history", json!({"after": 1})), "malformed");
}

#[test]
fn an_ordinary_room_has_only_one_order() {
    let [region] = &mut regions();
    region.ok("ada", "room_open", json!({}));
    assert_eq!(["a", "b"].map(|text| region.send("ada", text)), [1, 2]);
    let page = region.ok("ada", "history", json!({"order": "merged", "after": 1}));
    assert_eq!(["body", "origin"].map(|it| column_of(&page["messages"], it)), [json!(["b"]), json!([null])]);
}

#[test]
fn a_merged_page_finds_the_message_before_a_wave_of_reactions() {
    let all = &mut world::<2>();
    let seq = all[EU].send("ada", "topic");
    for nth in 0..4_100 {
        all[EU].ok("ada", "react", json!({"seq": seq, "emoji": "x", "remove": nth % 2 == 1}));
    }

    let page = all[EU].ok("ada", "history", json!({"order": "merged", "current": true}));
    assert_eq!(column_of(&page["messages"], "body"), json!(["topic"]));
}

#[test]
fn the_edge_resolves_a_marker_in_a_merged_page() {
    let all = &mut world::<2>();
    for nth in 0..6 {
        all[nth % 2].send("ada", "text");
    }
    heal(all);

    let region = &mut all[US];
    let page = region.ok("bob", "history", json!({"order": "merged", "current": true}));
    let mut seqs: Vec<u64> =
        page["messages"].as_array().unwrap().iter().map(|it| number(&it["seq"])).collect();
    seqs.sort_unstable();
    for (seq, unread) in seqs.into_iter().zip((0..6).rev()) {
        assert_eq!(region.ok("bob", "read", json!({"seq": seq}))["unread"], unread);
    }
    assert_eq!((0..2).map(|edge| region.harness.edge(edge).marker_cache_hits()).sum::<u64>(), 6);
}
