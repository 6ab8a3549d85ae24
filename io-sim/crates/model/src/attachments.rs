//! Uploads, the messages that name them, and downloads.

use std::time::Duration;

use serde_json::{Value, json};

use crate::call::{Call, When};
use crate::json::Members as _;
use crate::refusals::Refusals;
use crate::state::{Room, SECOND, State};
use crate::{Setup, Verdict, require};

const UNKNOWN: &str = "attachment_unknown";
const EXCEEDED: &str = "quota_exceeded";

/// A tenant's settings for attachments.
#[derive(Clone, Copy, Debug)]
pub struct AttachmentRules {
    pub size: u64,
    /// The start of the media types that are allowed.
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
}

pub(crate) fn check_request(call: &Call, setup: &Setup, refusals: &mut Refusals) {
    refusals.when(matches!(call.method, "upload" | "download") && setup.attachments.is_none(), "unsupported");
    let Some(rules) = setup.attachments.filter(|_| call.method == "upload") else { return };
    refusals.when(call.members.number("size") > rules.size, "attachment_too_large");
    let content_type = call.members["content_type"].as_str().unwrap_or("application/octet-stream");
    refusals.when(!content_type.to_lowercase().starts_with(rules.types), "attachment_type_refused");
}

/// Whether a message that history surely serves names the upload.
fn is_served(room: &Room, upload: &Upload) -> bool {
    upload.seq > room.removed.1 && !room.erased.contains(&upload.seq)
}

/// Garbage counts until it is swept, and earlier scenes have left some. So only the served bytes are known.
pub(crate) fn check_bytes(state: &State, call: &Call, setup: &Setup, refusals: &mut Refusals) {
    let Some(rules) = setup.attachments.filter(|_| call.method == "upload") else { return };
    let bytes = |is_counted: &dyn Fn(&Upload) -> bool| {
        let of_room = |room: &Room| {
            room.uploads
                .values()
                .filter(|it| is_served(room, it) && is_counted(it))
                .map(|it| it.size)
                .sum::<u64>()
        };
        call.members.number("size") + state.rooms.values().map(|room| of_room(room)).sum::<u64>()
    };
    refusals.when(bytes(&|_| true) > rules.tenant_bytes, EXCEEDED);
    refusals.when(!call.is_admin() && bytes(&|it| it.owner == call.user()) > rules.user_bytes, EXCEEDED);
    refusals.perhaps(true, EXCEEDED);
}

pub(crate) fn begin(room: &mut Room, call: &Call, (setup, when): (&Setup, When), result: &Value) -> Verdict {
    let unused = setup.attachments.map_or(0, |it| it.unused.as_nanos() as u64);
    let due = When { earliest: when.earliest + unused, latest: when.latest.saturating_add(unused + SECOND) };
    let upload = Upload { owner: call.user().into(), size: call.members.number("size"), due, seq: 0 };
    require!(!result.text("url").is_empty(), "it has no URL");
    require!(room.uploads.insert(result.text("attachment").into(), upload).is_none(), "its id is not new");
    result.has_between("expires_at", 0, due.latest / 1_000_000).map(drop)
}

pub(crate) fn check_publish(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    for (at, id) in call.names("attachments").enumerate() {
        let is_repeated = call.names("attachments").take(at).any(|earlier| earlier == id);
        let upload = room.uploads.get(id).filter(|it| it.owner == call.user() && it.seq == 0 && !is_repeated);
        refusals.when(upload.is_none_or(|it| it.due.latest < when.earliest), UNKNOWN);
        refusals.perhaps(upload.is_some_and(|it| it.due.earliest <= when.latest), UNKNOWN);
    }
}

pub(crate) fn attach(room: &mut Room, call: &Call, seq: u64) {
    call.names("attachments").for_each(|id| room.uploads.get_mut(id).expect("it was checked").seq = seq);
}

pub(crate) fn judge_download(room: &Room, call: &Call, outcome: &Result<Value, Value>) -> Verdict {
    let (id, mut refusals) = (call.text("attachment"), Refusals::default());
    let seq = room.uploads.get(id).map_or(0, |it| it.seq);
    refusals.when(room.erased.contains(&seq), UNKNOWN);
    room.check_retained(seq, UNKNOWN, &mut refusals);
    let url = refusals.judge(outcome)?.map(|result| result.text("url"));
    require!(url.is_none_or(|url| url.contains(id)), "the URL is that of another object");
    Ok(())
}
