//! Setting and reading profiles.

use serde_json::json;
use tigerchat_core::types::TenantId;

use crate::rooms::{harness, restart_from_checkpoint};

#[test]
fn each_field_changes_alone_and_survives_a_restart() {
    let harness = &mut harness();
    let (long, meta) = ("u".repeat(255), json!("é".repeat(511)));
    let mut user = harness.user(0, &long);
    user.ok(harness, "user_set", json!({"name": "<b>\"", "avatar": "a".repeat(512), "meta": meta}));
    restart_from_checkpoint(harness);
    user.ok(harness, "user_set", json!({"avatar": "short"}));
    let profile = json!({"user": long, "name": "<b>\"", "avatar": "short", "meta": meta});
    let asked = json!({"users": ["bob", long]});
    assert_eq!(user.ok(harness, "users", asked.clone())["users"], json!([{"user": "bob"}, profile]));
    let page = user.ok(harness, "users", json!({"users": vec![&long; 12]}));
    assert_eq!(page["more"], page["users"].as_array().unwrap().len() < 12);
    user.ok(harness, "user_set", json!({"name": "", "meta": null}));
    assert_eq!(user.ok(harness, "users", asked)["users"][1], json!({"user": long, "avatar": "short"}));
}

#[test]
fn only_its_user_and_the_backend_change_a_profile() {
    let harness = &mut harness();
    let (mut ada, mut server) = (harness.user(0, "ada"), harness.user(0, "server"));
    assert_eq!(ada.error(harness, "user_set", json!({"user": "bob", "name": "x"})), "forbidden");
    for members in
        [json!({}), json!({"name": "\u{202e}a"}), json!({"name": "a\nb"}), json!({"name": "n".repeat(129)})]
    {
        assert_eq!(ada.error(harness, "user_set", members), "malformed");
    }
    harness.edge(0).reserve_profiles(&[TenantId(1)]);
    assert_eq!(ada.error(harness, "user_set", json!({"name": "x"})), "forbidden");
    server.ok(harness, "user_set", json!({"user": "ada", "name": "Ada"}));
}

#[test]
fn profiles_cannot_fill_the_file() {
    let harness = &mut harness();
    let mut server = harness.user(0, "server");
    let mut set = |harness: &mut _, user: u32, meta| {
        let refusal =
            server.call(harness, "user_set", json!({"user": format!("u{user}"), "meta": meta})).err();
        refusal.filter(|it| it["temporary"] == false).map(|it| it["name"].clone())
    };
    let refusal = (0..20_000).find_map(|user| set(harness, user, json!("m".repeat(1_000))));
    assert_eq!(refusal.unwrap(), "quota_exceeded");
    assert_eq!([set(harness, 0, json!(null)), set(harness, 0, json!(1))], [None, None]);
}

#[test]
fn null_keeps_an_avatar_and_an_empty_string_removes_it() {
    let harness = &mut harness();
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "user_set", json!({"avatar": "a.png"}));
    for (avatar, expected) in [(json!(null), json!("a.png")), (json!(""), json!(null))] {
        ada.ok(harness, "user_set", json!({"name": "Ada", "avatar": avatar}));
        assert_eq!(ada.ok(harness, "users", json!({"users": ["ada"]}))["users"][0]["avatar"], expected);
    }
}
