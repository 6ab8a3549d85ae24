//! Uploads and forwards, the messages that name them, removals and downloads.

use std::time::Duration;

use serde_json::{Value, json};

use crate::call::{Call, When};
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{EDIT, MESSAGE, Role, Room, SECOND, State};
use crate::writes::{Write, target};
use crate::{Setup, Verdict, require};

const UNKNOWN: &str = "attachment_unknown";
const EXCEEDED: &str = "quota_exceeded";
/// The default media type, and that of an encrypted file.
pub(crate) const OPAQUE: &str = "application/octet-stream";

/// A tenant's settings for attachments.
#[derive(Clone, Copy, Debug)]
pub struct AttachmentRules {
    pub size: u64,
    /// The start of the media types that are allowed besides `application/octet-stream`.
    pub types: &'static str,
    pub tenant_bytes: u64,
    pub user_bytes: u64,
    pub unused: Duration,
}

impl AttachmentRules {
    /// The fields of an `upload` of the greatest size, without its room.
    pub(crate) fn largest_upload(self) -> Value {
        json!({"size": self.size, "sha256": "1".repeat(64), "content_type": "image/png"})
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Upload {
    pub(crate) owner: String,
    pub(crate) size: u64,
    /// The bounds of the time from which no message can name it.
    due: When,
    /// Its message, or zero.
    pub(crate) seq: u64,
    /// It was removed from that message, or cancelled before it had one.
    pub(crate) is_removed: bool,
}

pub(crate) fn check_request(call: &Call, setup: &Setup, refusals: &mut Refusals) {
    refusals.when(
        matches!(call.method, "upload" | "download" | "forward" | "upload_cancel")
            && setup.attachments.is_none(),
        "unsupported",
    );
    let Some(rules) = setup.attachments.filter(|_| call.method == "upload") else { return };
    refusals.when(call.members.number("size") > rules.size, "attachment_too_large");
    let is_allowed = [rules.types, OPAQUE].iter().any(|start| content_type(call).starts_with(start));
    refusals.when(!is_allowed, "attachment_type_refused");
}

fn content_type(call: &Call) -> String {
    call.members["content_type"].as_str().unwrap_or(OPAQUE).to_lowercase()
}

/// From release 4, an encrypted room refuses an upload whose type shows a plain file.
pub(crate) fn check_encrypted(state: &State, room: &Room, write: Write<'_>, refusals: &mut Refusals) {
    let is_plain = write.call.method == "upload" && content_type(write.call) != OPAQUE;
    if is_plain && room.is_encrypted {
        refusals.perhaps(true, "room_encrypted");
        refusals.when(state.op > write.setup.release_3_through, "room_encrypted");
    }
}

/// Whether a message that history surely serves names the upload.
fn is_served(room: &Room, upload: &Upload) -> bool {
    upload.seq > room.removed.1 && !room.erased.contains(&upload.seq) && !upload.is_removed
}

/// Garbage counts until it is swept, and earlier scenes have left some. So only the served bytes are known.
pub(crate) fn check_bytes(state: &State, call: &Call, setup: &Setup, refusals: &mut Refusals) {
    let Some(rules) = setup.attachments.filter(|_| matches!(call.method, "upload" | "forward")) else {
        return;
    };
    let bytes = |is_counted: &dyn Fn(&Upload) -> bool| {
        let of_room = |room: &Room| {
            room.uploads
                .values()
                .filter(|it| is_served(room, it) && is_counted(it))
                .map(|it| it.size)
                .sum::<u64>()
        };
        size_of(state, call) + state.rooms.values().map(|room| of_room(room)).sum::<u64>()
    };
    refusals.when(bytes(&|_| true) > rules.tenant_bytes, EXCEEDED);
    refusals.when(!call.is_admin() && bytes(&|it| it.owner == call.user()) > rules.user_bytes, EXCEEDED);
    refusals.perhaps(true, EXCEEDED);
}

pub(crate) fn begin(room: &mut Room, write: Write<'_>, result: &Value) -> Verdict {
    let Write { call, setup, when, tenant, .. } = write;
    // The store of `tigerchat dev` names the original in the URL's grant.
    let copies_original = |header: &Value| header.text("value").ends_with(call.text("attachment"));
    require!(json::items(&result["headers"]).iter().all(copies_original), "it copies another object");

    let unused = setup.attachments.map_or(0, |it| it.unused.as_nanos() as u64);
    let due = When { earliest: when.earliest + unused, latest: when.latest.saturating_add(unused + SECOND) };
    let upload =
        Upload { owner: call.user().into(), size: size_of(tenant, call), due, seq: 0, is_removed: false };
    require!(!result.text("url").is_empty(), "it has no URL");
    require!(room.uploads.insert(result.text("attachment").into(), upload).is_none(), "its id is not new");
    result.has_between("expires_at", 0, due.latest / 1_000_000).map(drop)
}

pub(crate) fn check_publish(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    for (at, id) in call.names("attachments").enumerate() {
        let is_repeated = call.names("attachments").take(at).any(|earlier| earlier == id);
        let upload = room.uploads.get(id).filter(|it| it.owner == call.user() && it.seq == 0 && !is_repeated);
        refusals.when(upload.is_none_or(|it| it.is_removed || it.due.latest < when.earliest), UNKNOWN);
        refusals.perhaps(upload.is_some_and(|it| it.due.earliest <= when.latest), UNKNOWN);
    }
}

pub(crate) fn attach(room: &mut Room, call: &Call, seq: u64) {
    call.names("attachments").for_each(|id| room.uploads.get_mut(id).expect("it was checked").seq = seq);
}

pub(crate) fn cancel(room: &mut Room, call: &Call) {
    if let Some(upload) = room.uploads.get_mut(call.text("attachment")) {
        upload.is_removed |= upload.seq == 0 && upload.owner == call.user();
    }
}

fn check_served(room: &Room, id: &str, refusals: &mut Refusals) {
    let seq = room.uploads.get(id).filter(|it| !it.is_removed).map_or(0, |it| it.seq);
    refusals.when(room.erased.contains(&seq), UNKNOWN);
    room.check_retained(seq, UNKNOWN, refusals);
}

/// The size of an upload, or of the original of a forward if this state has it.
fn size_of(state: &State, call: &Call) -> u64 {
    let original =
        state.rooms.get(call.text("from_room")).and_then(|it| it.uploads.get(call.text("attachment")));
    original.map_or(call.members.number("size"), |it| it.size)
}

/// The generator keeps clients' changes to a forward's original out of its round, but cannot hold back the operator.
pub(crate) fn check_original(write: Write<'_>, refusals: &mut Refusals) {
    let Write { call, tenant, .. } = write;
    if call.method != "forward" {
        return;
    }
    if write.races_repeat {
        for error in [UNKNOWN, "room_unknown", "not_member", "banned"] {
            refusals.perhaps(true, error);
        }
        return;
    }

    match tenant.enter(call.text("from_room"), call.user(), call.is_admin()) {
        Ok(room) => check_served(room, call.text("attachment"), refusals),
        Err(error) => refusals.when(true, error),
    }
}

pub(crate) fn check_removal(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    refusals.when(room.settings.is_immutable, "room_immutable");
    if room.is_encrypted {
        room.check_writer(call, when, refusals);
    }

    let Some(entry) = target(room, call, refusals) else { return };
    refusals.when(entry.kind != MESSAGE, "not_erasable");
    refusals.when(room.erased.contains(&entry.seq), "message_erased");
    if entry.author != call.user() {
        refusals.when(call.gives("basis") || !call.login.may("manage", call.room()), "forbidden");
        room.check_rank(call, Role::Moderator, when, refusals);
    }

    let upload = room.uploads.get(call.text("attachment"));
    refusals.when(upload.is_none_or(|it| it.seq != entry.seq || it.is_removed), UNKNOWN);
}

/// The files of a removal. One that the operator repeats may have two.
pub(crate) fn removed_by(call: &Call) -> impl Iterator<Item = &str> {
    [call.text("attachment"), call.text("second")].into_iter().filter(|id| !id.is_empty())
}

/// Returns the body of the removal's edit.
pub(crate) fn remove(room: &mut Room, call: &Call) -> Value {
    let seq = call.members.number("seq");
    for id in removed_by(call) {
        room.uploads.get_mut(id).expect("it was checked").is_removed = true;
    }

    if let Some(basis) = call.number("basis") {
        if let Some(preview) = room.uploads.get_mut(call.text("preview")).filter(|it| it.seq == seq) {
            preview.is_removed = true;
        }
        return serde_json::json!({"basis": basis.to_string(), "mls": call.text("data")});
    }

    let edit = room.children(seq, EDIT).filter(|edit| !room.erased.contains(&edit.seq)).last();
    let mut body = edit.or(room.entry(seq)).expect("it was checked").body.clone();
    if let Some(Value::Array(files)) = body.get_mut("attachments") {
        files.retain(|file| removed_by(call).all(|id| file["id"] != id));
    }
    body
}

pub(crate) fn judge_download(
    room: &Room,
    call: &Call,
    outcome: &Result<Value, Value>,
    when: When,
) -> Verdict {
    let id = call.text("attachment");
    let mut refusals = Refusals::default();
    let is_checking = call.is_admin() && call.members.number("seq") == 0;
    match room.uploads.get(id).filter(|it| is_checking && it.seq == 0 && !it.is_removed) {
        // A shard's time advances only with its commands, so the refusal is never certain.
        Some(unused) => refusals.perhaps(unused.due.earliest <= when.latest, UNKNOWN),
        None => check_served(room, id, &mut refusals),
    }
    let url = refusals.judge(outcome)?.map(|result| result.text("url"));
    require!(url.is_none_or(|url| url.contains(id)), "the URL is that of another object");
    Ok(())
}
