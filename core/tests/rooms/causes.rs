//! Refusals whose code has several causes name the one that applies.

use serde_json::json;

use super::{harness, team};
use crate::support::users::number;

#[test]
fn a_refusal_names_its_cause() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let epoch = number(
        &ada.ok(harness, "member_set", json!({"room": "team", "user": "bob", "role": "reader"}))["epoch"],
    );
    let direct = bob.ok(harness, "direct_open", json!({"users": ["ada"]}))["room"].clone();
    let cases = [
        ("publish", json!({"room": "team", "body": 1}), "the role `reader`"),
        ("member_set", json!({"room": "team", "user": "cy"}), "an owner, or a moderator"),
        ("member_set", json!({"room": direct, "user": "cy"}), "a direct room"),
        ("room_update", json!({"room": "team", "title": "x"}), "need an owner"),
        ("room_delete", json!({"room": "team"}), "only an owner"),
        ("publish", json!({"room": "team", "body": 1, "epoch": epoch + 1}), "another epoch"),
        ("room_info", json!({"room": "team", "epoch": epoch + 1}), "another epoch"),
        ("room_create", json!({"room": "new", "members": ["cy", "d e"]}), "`members[1]`: "),
        ("direct_open", json!({"users": [""]}), "`users[0]`: "),
    ];
    for (method, members, cause) in cases {
        let error = bob.call(harness, method, members).unwrap_err();
        assert!(error["message"].as_str().unwrap().contains(cause), "{method}: {error}");
    }
}
