//! The orders of events that a real server rarely produces. The conformance suite covers the rest.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tigerchat_protocol::client::{Notice, Output};

use super::inbox_state::InboxState;
use super::timeline_state::{Side, Stale, TimelineState};
use super::view::Model;
use super::{Delivery, MessageId, TimelineOptions};
use crate::shared::Event;
use crate::{ErrorCode, Inbox, Json, Page, QueuedWrite, ServerError, Ticket};

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_str(&value.to_string()).unwrap()
}

fn message(seq: u64) -> Value {
    json!({
        "seq": seq, "epoch": 3, "op": seq, "shard": 1, "index": 0, "time": 1, "author": "ada", "kind": 1,
        "key": format!("{seq:032x}"), "chain": "00".repeat(32), "content_type": "", "body": "text",
    })
}

/// A reaction to message 5.
fn reaction(seq: u64, emoji: &str) -> Value {
    let mut entry = message(seq);
    (entry["kind"], entry["parent"], entry["body"]) = (json!(4), json!(5), json!({"emoji": emoji}));
    entry
}

fn page(head: u64, seq: u64) -> Page {
    parse(json!({
        "epoch": 3, "first": 1, "head": head, "chain": "00".repeat(32), "older": true, "newer": false,
        "messages": [message(seq)],
    }))
}

/// A timeline of up to two messages that has message 5.
fn timeline() -> TimelineState {
    let mut state = TimelineState::new("a", TimelineOptions::default().limit(2), "ada");
    state.reset(page(5, 5));
    state
}

/// Queues the message that has the key of this entry.
fn queue(state: &mut TimelineState, seq: u64) -> Ticket {
    let (params, key) =
        (Json::of(&json!({"room": "a", "body": null})).unwrap(), u128::from(seq).to_be_bytes());
    assert!(state.on_saved(&QueuedWrite {
        ticket: Ticket(seq),
        method: "publish".into(),
        params,
        key: Some(key)
    }));
    Ticket(seq)
}

fn positions(state: &TimelineState) -> Vec<u64> {
    state.value().messages.iter().map(|message| message.seq.unwrap_or(0)).collect()
}

#[test]
fn an_own_message_is_listed_once_with_one_id_whether_its_receipt_or_its_entry_comes_first() {
    for order in [[true, false], [false, true]] {
        let mut state = timeline();
        let ticket = queue(&mut state, 6);
        for is_receipt in order {
            if is_receipt {
                state.on_event(Event::Output(&Output::Written(ticket, Ok(parse(message(6))))));
            } else {
                state.apply(parse(message(6)));
            }
            assert_eq!(
                (positions(&state), state.value().messages[1].id),
                (vec![5, 6], MessageId::of(ticket))
            );
        }
    }
}

#[test]
fn an_acknowledged_message_leaves_when_the_timeline_starts_in_another_cluster() {
    let mut state = timeline();
    state.enter_cluster("old");
    let ticket = queue(&mut state, 6);
    state.on_event(Event::Output(&Output::Written(ticket, Ok(parse(message(6))))));

    for (cluster, expected) in [("old", vec![5, 6]), ("new", vec![5])] {
        state.enter_cluster(cluster);
        state.reset(page(5, 5));
        assert_eq!(positions(&state), expected);
    }
}

#[test]
fn a_message_that_is_queued_again_replaces_its_lost_entry() {
    let mut state = timeline();
    queue(&mut state, 6);
    state.apply(parse(message(6)));
    assert_eq!(positions(&state), [5, 6]);

    queue(&mut state, 6);
    assert_eq!(positions(&state), [5, 0]);
}

#[test]
fn a_pending_message_shows_why_it_waits() {
    let (mut state, error) = (timeline(), ServerError::from(ErrorCode::SlowMode));
    let ticket = queue(&mut state, 6);
    assert!(state.on_event(Event::Notice(&Notice::Delayed(ticket, error.clone()))).is_changed);
    assert_eq!(state.value().messages[1].delivery, Delivery::Pending(Some(error.into())));
}

#[test]
fn an_own_reaction_counts_once_from_its_call_whether_its_receipt_or_its_entry_comes_first() {
    for order in [[true, false], [false, true]] {
        let mut state = timeline();
        let params = Json::of(&json!({"room": "a", "seq": 5, "emoji": "+"})).unwrap();
        state.on_saved(&QueuedWrite {
            ticket: Ticket(1),
            method: "react".into(),
            params,
            key: Some(6_u128.to_be_bytes()),
        });
        let pending = state.value().messages.remove(0);
        assert_eq!((pending.reactions[0].count, pending.changes.len()), (1, 1));
        assert!(Arc::ptr_eq(&pending, &state.value().messages[0]));

        for is_receipt in order {
            if is_receipt {
                state.on_event(Event::Output(&Output::Written(Ticket(1), Ok(parse(message(6))))));
            } else {
                state.apply(parse(reaction(6, "+")));
            }
            let shown = state.value().messages.remove(0);
            assert_eq!((&shown.reactions, shown.changes.len()), (&pending.reactions, 0));
        }
    }
}

#[test]
fn a_page_decides_on_the_first_unread_reply_of_an_earlier_thread() {
    for (earlier, stale, unread) in [(0, None, 1), (2, Some(Stale::Message(5)), 0)] {
        let mut page = page(5, 5);
        page.messages[0].replies = earlier;
        let mut state = TimelineState::new("a", TimelineOptions::default(), "bob");
        state.set_features(&["attention".into()]);
        state.reset(page);
        state.is_member = Some(true);

        let mut reply = message(6);
        reply["parent"] = json!(5);
        assert_eq!(state.apply(parse(reply)), stale);
        assert_eq!(state.value().messages[0].unread_replies, unread);
    }
}

#[test]
fn the_role_is_read_for_the_first_reply_and_again_after_it_has_changed() {
    let mut state = TimelineState::new("a", TimelineOptions::default(), "bob");
    state.set_features(&["attention".into()]);
    state.begin_load();
    state.reset(page(5, 5));

    let reply = |seq| {
        let mut reply = message(seq);
        reply["parent"] = json!(5);
        parse(reply)
    };
    assert!(!state.needs_role(&parse(message(6))));
    assert!(state.needs_role(&reply(6)));

    state.is_member = Some(true);
    assert_eq!(state.apply(reply(6)), None);
    assert_eq!(state.value().messages[0].unread_replies, 1);
    assert!(!state.needs_role(&reply(7)));

    let mut removal = message(7);
    removal["kind"] = json!(5);
    removal["body"] = json!({"user": "bob", "role": "none"});
    state.apply(parse(removal));
    assert_eq!(state.take_outdated(), [5].into());
    assert!(state.needs_role(&reply(8)));
}

#[test]
fn unread_replies_are_read_again_if_the_connection_broke_before_the_subscription_was_live() {
    let mut page = page(5, 5);
    page.messages[0].unread_replies = 1;
    let mut state = TimelineState::new("a", TimelineOptions::default(), "bob");
    state.reset(page);

    state.on_reconnect();
    state.on_live();
    assert_eq!(state.take_outdated(), [5].into());
}

#[test]
fn a_full_window_drops_the_other_end_and_then_appends_nothing() {
    let mut state = timeline();
    (6..=7).for_each(|seq| _ = state.apply(parse(message(seq))));
    assert_eq!(positions(&state), [6, 7]);
    state.extend(Side::Older, page(7, 5));
    state.apply(parse(message(8)));
    assert_eq!((positions(&state), state.value().has_newer), (vec![5, 6], true));
}

#[test]
fn retention_leaves_the_late_messages_in_and_before_the_window() {
    let (mut state, mut page) = (timeline(), page(9, 7));
    page.messages.push(parse(message(2)));
    for (rank, entry) in page.messages.iter_mut().enumerate() {
        entry.origin = parse(json!({"region": "eu", "seq": 1, "stamp": rank, "id": format!("{rank:032x}")}));
    }
    state.reset(page);
    state.expire(3);
    assert_eq!((positions(&state), state.value().has_older), (vec![7], true));
    state.expire(8);
    assert!(state.needs_reload());
}

#[test]
fn an_entry_that_a_page_includes_is_not_applied_again() {
    let mut state = timeline();
    state.refresh(page(6, 5));
    let before = state.value();
    state.apply(parse(reaction(6, "+")));
    assert!(Arc::ptr_eq(&before.messages[0], &state.value().messages[0]));
}

#[test]
fn variants_of_an_emoji_count_as_one_and_a_full_list_is_read_again() {
    let mut state = timeline();
    let emoji =
        (0..30).map(|it| it.to_string()).chain(["\u{2764}", "\u{2764}\u{fe0f}", "+"].map(String::from));
    assert!(emoji.zip(6..).all(|(emoji, seq)| state.apply(parse(reaction(seq, &emoji))).is_none()));
    assert_eq!(state.value().messages[0].reactions[0].count, 2);
    assert_eq!(state.apply(parse(reaction(39, "-"))), Some(Stale::Message(5)));
}

/// Rooms with one unread message each.
fn listing(names: &[&str], partial: bool) -> Vec<Inbox> {
    let room = |name| json!({"room": name, "kind": "open", "title": "", "time": 1, "head": 2, "unread": 1});
    let rooms: Vec<_> = names.iter().map(room).collect();
    vec![parse(json!({"rooms": rooms, "unread": names.len(), "more": false, "partial": partial}))]
}

#[test]
fn a_partial_listing_keeps_the_missing_rooms_and_is_repeated() {
    let mut state = InboxState::new(30, false);
    state.end_listing(listing(&["a", "b"], false));
    let before = state.value();
    state.end_listing(listing(&["a"], true));
    assert_eq!((state.value(), state.is_stale), (before, true));
}

#[test]
fn a_push_outlasts_the_listing_in_flight_and_a_later_marker_needs_none() {
    let mut state = InboxState::new(30, false);
    let read = |room: &str| Output::Inbox(room.into(), Some(parse(json!({"head": 2, "read": 2}))));
    state.begin_listing();
    state.on_event(Event::Output(&read("a")));
    state.end_listing(listing(&["a", "b"], false));
    assert_eq!((state.value().unread, std::mem::take(&mut state.is_stale)), (1, true));
    state.on_event(Event::Output(&read("b")));
    assert_eq!((state.value().unread, state.is_stale), (0, false));
}

#[test]
fn a_listing_is_repeated_if_its_pages_have_different_totals() {
    for (unread, mentions, is_stale) in [(1, 0, false), (2, 0, true), (1, 1, true)] {
        let mut pages = listing(&["a"], false);
        pages[0].unread = unread;
        pages[0].mentions = mentions;
        pages.extend(listing(&["b"], false));

        let mut state = InboxState::new(30, false);
        state.end_listing(pages);
        assert_eq!(state.is_stale, is_stale);
    }
}

fn listing_with_last() -> Vec<Inbox> {
    let mut pages = listing(&["a"], false);
    pages[0].rooms[0].last = Some(parse(message(2)));
    pages
}

#[test]
fn a_hidden_room_has_no_last_message() {
    let mut state = InboxState::new(30, true);
    state.end_listing(listing_with_last());
    assert_eq!(state.value().rooms[0].last, None);
}

#[test]
fn a_last_message_is_marked_while_its_author_is_blocked() {
    let mut state = InboxState::new(30, false);
    state.set_blocked(Arc::new(["ada".into()].into()));
    state.end_listing(listing_with_last());
    assert!(state.value().rooms[0].last_blocked);
    state.set_blocked(Arc::default());
    assert!(!state.value().rooms[0].last_blocked);
}
