//! The refusals that depend only on a command and its token, and so come before those of any room.

use crate::call::Call;
use crate::people::PROFILE;
use crate::refusals::Refusals;
use crate::{Setup, attachments, encryption, global};

pub(crate) const POSITIONS: [&str; 5] = ["from", "after", "before", "around", "since_time"];
pub(crate) const SETTINGS: [&str; 6] =
    ["title", "meta", "slow_mode", "retain_bytes", "retain_until_read", "immutable"];

pub(crate) fn refusals(call: &Call, setup: &Setup) -> Refusals {
    let mut refusals = Refusals::default();
    check_members(call, setup, &mut refusals);
    global::check_request(call, setup, &mut refusals);
    encryption::check_request(call, &mut refusals);
    attachments::check_request(call, setup, &mut refusals);
    call.mistake.into_iter().for_each(|error| refusals.when(true, error));
    let is_of_connection = ["refresh", "subscribe", "unsubscribe", "attention"].contains(&call.method);
    refusals.when(call.acting.is_some() && is_of_connection, "malformed");
    refusals.when(call.acting.is_some() && !call.login.is_admin() && call.method != "ping", "forbidden");
    refusals.when(!has_right(call), "forbidden");
    refusals.when(setup.restricts_immutable && call.is_set("immutable") && !call.is_admin(), "forbidden");
    let removes_own_device = call.method == "device_remove" && call.subject() == call.user();
    refusals.when(
        setup.restricts_device_removal && removes_own_device && !call.login.may("write", ""),
        "forbidden",
    );
    refusals
}

fn check_members(call: &Call, setup: &Setup, refusals: &mut Refusals) {
    let known = setup.methods.iter().find(|(name, _)| *name == call.method).map_or(&[][..], |row| row.1);
    let mut given = call.members.as_object().into_iter().flat_map(|members| members.keys());
    // The generator adds only such foreign members as would change the result.
    refusals.when(given.any(|name| !known.contains(&name.as_str())), "malformed");
    refusals.when(call.gives("key") && call.gives("idempotency_key"), "malformed");
    match call.method {
        "room_create" => refusals.when(call.room().starts_with('@'), "room_name_invalid"),
        "room_update" => {
            refusals.when(
                !SETTINGS.iter().chain(&["regions", "detach", "home"]).any(|name| call.gives(name)),
                "malformed",
            );
            refusals.when(call.members["immutable"] == false, "malformed");
        }
        "revoke" => refusals.when(call.gives("user") == call.is_set("all"), "malformed"),
        "user_set" => refusals.when(!PROFILE.iter().any(|name| call.gives(name)), "malformed"),
        "block" | "unblock" => refusals.when(call.text("user") == call.user(), "malformed"),
        "inbox_set" => {
            refusals
                .when(!call.gives("hidden") && !call.gives("silenced") && !call.gives("notify"), "malformed");
            refusals.when(call.gives("silenced") && call.gives("notify"), "malformed");
            refusals.when(call.is_set("until_message") && !call.is_set("hidden"), "malformed");
        }
        "subscribe" => {
            let resumes_counts = call.gives("since") && call.text("reactions") == "counts";
            refusals.when(call.gives("counted") && !resumes_counts, "malformed");
            refusals.when(call.gives("last") && (call.gives("since") || call.gives("thread")), "malformed");
        }
        "history" => {
            refusals.when(call.gives("after") && call.text("order") != "merged", "malformed");
            let ends_alone = call.gives("until_time") && !call.gives("since_time");
            let ways = POSITIONS.iter().filter(|name| call.gives(name)).count() + usize::from(ends_alone);
            refusals.when(call.members["replies"] == false && call.gives("thread"), "malformed");
            refusals.when(ways + usize::from(call.is_set("around_unread")) > 1, "position_conflict");
            let times = call.number("since_time").zip(call.number("until_time"));
            refusals.when(times.is_some_and(|(since, until)| until <= since), "range_empty");
        }
        _ => {}
    }
}

fn has_right(call: &Call) -> bool {
    let may = |right| call.login.may(right, call.room());
    match call.method {
        "subscribe" | "history" | "presence" | "receipt" | "room_info" | "members" | "read" => may("read"),
        "inbox_set" | "report" | "handshake" | "download" | "reactions" => may("read"),
        "publish" | "edit" | "erase" | "react" | "signal" | "upload" => may("write"),
        "attachment_remove" | "upload_cancel" => may("write"),
        "forward" => may("write") && call.login.may("read", call.text("from_room")),
        "room_open" => may("write") || may("manage"),
        // No pattern of the generator tells direct rooms apart.
        "direct_open" => call.login.may("write", "@"),
        "member_set" | "member_remove" => {
            let joins_or_leaves = call.text("user") == call.user()
                && !call.gives("muted")
                && matches!(call.text("role"), "" | "member");
            may(if joins_or_leaves { "read" } else { "manage" })
        }
        "room_create" | "room_update" | "room_delete" => may("manage"),
        "export" if !may("read") => false,
        "export" | "import" | "confirm" => call.is_admin() && call.login.token.is_relay && may("manage"),
        "changes" => call.is_admin(),
        "device_remove" if call.gives("user") && call.text("user") != call.user() => {
            call.is_admin() && may("manage")
        }
        "user_set" | "block" | "unblock" | "blocks" | "device_set" | "device_remove"
            if call.login.token.is_server && !may("write") =>
        {
            false
        }
        "device_remove" => call.login.may_anywhere("write"),
        "user_set" => call.is_admin() || !call.gives("user") || call.text("user") == call.user(),
        "user_export" => call.is_admin() && may("manage") && may("read"),
        "revoke" | "user_delete" | "user_deletion" => call.is_admin() && may("manage"),
        _ => true,
    }
}
