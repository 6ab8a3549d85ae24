//! Vaults: the rooms in which a user's devices keep encrypted history.

use serde_json::json;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::Command;
use tigerchat_core::wire::retention::Retain;

use super::{delete_ada, first_row};
use crate::rooms::harness;
use crate::support::gateway::Harness;
use crate::support::users::User;

const VAULT: &str = "tigerchat.vault.000102030405060708090a0b0c0d0e0f";

fn owner_of_vault(harness: &mut Harness) -> User {
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_create", json!({"room": VAULT}));
    ada.send(harness, VAULT, "piece");
    ada
}

#[test]
fn a_vault_is_neither_listed_nor_pushed() {
    let harness = &mut harness();
    let mut ada = owner_of_vault(harness);
    harness.pass(500);

    assert!(ada.pushes(harness, "room_changed").is_empty());
    assert!(first_row(harness, &mut ada).is_null());
}

#[test]
fn a_vault_cannot_be_shared_or_made_immutable() {
    let harness = &mut harness();
    let mut ada = owner_of_vault(harness);

    for (method, params) in [
        ("room_open", json!({"room": VAULT})),
        ("room_create", json!({"room": VAULT, "kind": "open"})),
        ("room_create", json!({"room": VAULT, "members": ["bob"]})),
        ("room_update", json!({"room": VAULT, "immutable": true})),
        ("member_set", json!({"room": VAULT, "user": "bob"})),
    ] {
        assert_eq!(ada.error(harness, method, params), "forbidden", "{method}");
    }
}

#[test]
fn a_vault_is_deleted_with_its_user() {
    for erase in [false, true] {
        let harness = &mut harness();
        owner_of_vault(harness);
        let result = delete_ada(harness, json!({"erase": erase}));

        let read = json!({"room": VAULT, "consistency": "linearizable"});
        assert_eq!(harness.user(0, "server").error(harness, "history", read), "room_unknown");
        assert!(result["rooms"].is_null(), "{result}");
    }
}

#[test]
fn a_limit_on_the_messages_of_each_room_spares_a_vault() {
    let harness = &mut harness();
    let mut ada = owner_of_vault(harness);
    let retain = Retain { tenant: TenantId(1), room: "", user: "operator", messages: Some(1), age_s: None };
    harness.cluster.register();
    assert_eq!(harness.cluster.request(&[Command::Retain(retain)]).unwrap()[0].error, None);

    let page = ada.ok(harness, "history", json!({"room": VAULT, "consistency": "linearizable"}));
    assert_eq!(page["first"], "1");
}
