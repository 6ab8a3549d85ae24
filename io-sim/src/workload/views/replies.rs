//! What follows from the replies to a [reader](super::readers): its next command, and its result.
//!
//! Invariant: only the replies of one reader are compared, so no rule depends on what a fork has kept.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::turn::{items, number, text};

/// An application leaves an export or the change stream after this many pages.
pub(super) const PAGES_MAX: usize = 6;

/// Base64 that names the device's user.
pub(super) fn certificate_of(user: &str) -> String {
    format!("{user:A<12}")
}

/// The parameters that must follow `params`, if the last of these replies is not the end.
pub(super) fn continuation(method: &str, params: &Value, replies: &[Value]) -> Option<Value> {
    let page = replies.last().filter(|page| page["more"] == true && replies.len() < PAGES_MAX)?;
    let mut next = params.clone();
    match method {
        "users" => next["users"] = json!(items(&params["users"]).get(items(&page["users"]).len()..)?),
        "user_export" => next["after"] = page["cursor"].clone(),
        "changes" => {
            next["after"] = page["cursor"].clone();
            next["wait_ms"] = json!(0);
        }
        _ => return None,
    }
    Some(next)
}

/// What the application must have read. It is empty for a method whose result it ignores.
pub(super) fn summary(method: &str, replies: &[Value]) -> Value {
    let mut rows = Vec::new();
    for page in replies {
        match method {
            "users" => rows.extend(items(&page["users"]).iter().map(|it| json!([it["user"], it["name"]]))),
            "devices" => {
                rows.extend(items(&page["users"]).iter().flat_map(|it| items(&it["devices"])).map(device));
            }
            "upload" | "download" => {
                let expires_at = number(&page["expires_at"]);
                rows.push(json!([
                    page["url"],
                    expires_at,
                    text(&page["attachment"]),
                    items(&page["headers"])
                ]));
            }
            "user_deletion" => rows.push(json!(page["state"] == "none")),
            "user_export" => {
                let room = |it: &Value| json!([it["room"], it["role"], number(&it["read"])]);
                rows.push(json!([page["profile"]["user"], items(&page["blocks"])]));
                rows.extend(items(&page["rooms"]).iter().map(room));
                rows.extend(items(&page["entries"]).iter().map(item));
            }
            "changes" => rows.extend(items(&page["items"]).iter().map(item)),
            _ => {}
        }
    }
    rows.into()
}

fn device(device: &Value) -> Value {
    json!([device["certificate"], device["version"], device["key_packages"], device["last_resort"]])
}

fn item(item: &Value) -> Value {
    let Some(event) = item.get("event") else {
        let removal = item.get("gap").unwrap_or(&item["trimmed"]);
        return json!([item["room"], item["deleted"] == true, number(&removal["first"])]);
    };
    json!([item["room"], number(&event["epoch"]), number(&event["seq"]), event["author"]])
}

/// How the last of these replies, which answers `params`, contradicts the manual.
pub(super) fn fault_of(method: &str, params: &Value, replies: &[Value]) -> Option<&'static str> {
    let page = replies.last()?;
    let has = |list: &str, is_wrong: &dyn Fn(&Value) -> bool| items(&page[list]).iter().any(is_wrong);
    let names = Vec::from_iter(items(&page["users"]).iter().map(|it| it["user"].clone()));

    Some(match method {
        "users" | "devices" if !items(&params["users"]).starts_with(&names) => "other users",
        "devices" if has("users", &has_false_device) => "a device that no update explains",
        "user_deletion" if page["state"] != "none" => "a deletion that nobody has started",
        "user_export" if has("entries", &|it| it["event"]["author"] != params["user"]) => "another's entry",
        "changes" if has("items", &|it| it["room"] != params["prefix"]) => "a room outside the prefix",
        "changes" if !is_in_order(replies) => "an entry twice, or out of order",
        _ => return None,
    })
}

/// Only version 2 adds packages, and it does so once.
fn has_false_device(user: &Value) -> bool {
    items(&user["devices"]).iter().any(|device| {
        let is_updated = device["version"] == 2;
        device["certificate"] != certificate_of(text(&user["user"]))
            || device["last_resort"] != is_updated
            || number(&device["key_packages"]) > u64::from(is_updated)
    })
}

/// The pages have one room, whose entries begin again in each epoch.
fn is_in_order(pages: &[Value]) -> bool {
    let mut heads = BTreeMap::new();
    pages.iter().flat_map(|page| items(&page["items"])).filter_map(|it| it.get("event")).all(|event| {
        let seq = number(&event["seq"]);
        heads.insert(number(&event["epoch"]), seq).is_none_or(|head| head < seq)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(seq: u64) -> Value {
        json!({"items": [{"room": "a", "event": {"epoch": 1, "seq": seq}}], "cursor": "c", "more": true})
    }

    #[test]
    fn a_stream_must_not_repeat_an_entry_of_an_earlier_page() {
        let params = json!({"prefix": "a"});
        assert_eq!(fault_of("changes", &params, &[page(1), page(2)]), None);
        assert!(fault_of("changes", &params, &[page(2), page(2)]).is_some());
    }

    #[test]
    fn a_short_list_of_profiles_continues_with_the_other_names() {
        let replies = [json!({"users": [{"user": "ada"}], "more": true})];
        let next = continuation("users", &json!({"users": ["ada", "bob"]}), &replies);
        assert_eq!(next, Some(json!({"users": ["bob"]})));
    }
}
