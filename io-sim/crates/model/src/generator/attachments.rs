//! The fields of the methods for files and of `reactions`, and the attachments of messages.

use serde_json::{Value, json};

use super::{Context, EMOJIS, Generator};
use crate::attachments::OPAQUE;
use crate::call::Call;
use crate::state::Room;

const TYPES: [&str; 4] = ["image/png", "image/svg+xml", "IMAGE/JPEG; q=1", "text/html"];
/// An encrypted room refuses these.
const PLAIN_TYPES: [&str; 3] = ["image/png", "image/svg+xml", "application/octet-stream; plain=1"];

impl Generator {
    pub(super) fn of_attachments(
        &mut self,
        context: Context<'_>,
        room: &Room,
        call: &Call,
        name: &str,
    ) -> Option<Value> {
        let most = context.setup.attachments.map_or(1, |it| it.size);
        match (call.method, name) {
            ("upload", "size") => {
                Some(json!(if self.percent(4) { most + 1 } else { most / 4 * self.below(5) }))
            }
            ("upload", "sha256") => Some(format!("{:064x}", self.below(u64::MAX)).into()),
            ("upload", "content_type") if room.is_encrypted => {
                let content_type = if self.percent(70) { OPAQUE } else { self.pick(&PLAIN_TYPES) };
                Some(content_type.into())
            }
            ("upload", "content_type") => {
                let allowed = if self.percent(85) { &TYPES[..3] } else { &TYPES[..] };
                self.percent(97).then(|| self.pick(allowed).into())
            }
            ("download", "attachment") => {
                let named =
                    self.pick_any(room.uploads.iter().filter(|it| it.1.seq > 0)).filter(|_| self.percent(75));
                Some(named.map_or_else(|| self.any_upload(context), |it| it.0.clone()).into())
            }
            ("upload_cancel", "attachment") => {
                let own = room.uploads.iter().filter(|it| it.1.owner == call.user());
                let chosen = self.pick_any(own).filter(|_| self.percent(75));
                Some(chosen.map_or_else(|| self.any_upload(context), |it| it.0.clone()).into())
            }
            ("download", "seq") => self.percent(40).then(|| self.seq(room).into()),
            ("download", "lifetime") => self.percent(30).then(|| self.below(100_000).into()),
            ("download", "name") => self.percent(50).then(|| "\"🐯\".png".into()),
            ("publish", "attachments") => {
                let unused = room.uploads.iter().filter(|it| it.1.seq == 0 && it.1.owner == call.user());
                let mut ids: Vec<String> =
                    unused.take(9).map(|it| it.0.clone()).filter(|_| self.percent(80)).collect();
                if self.percent(if context.setup.attachments.is_some() { 8 } else { 1 }) {
                    ids.push(self.any_upload(context));
                }
                (!ids.is_empty()).then(|| ids.into())
            }
            _ => self.of_content(context, room, call, name),
        }
    }

    /// The fields of `forward`, `attachment_remove` and `reactions`.
    fn of_content(&mut self, context: Context<'_>, room: &Room, call: &Call, name: &str) -> Option<Value> {
        let rooms = &context.state().rooms;
        let uploads = rooms.get(call.text("from_room")).map_or(&room.uploads, |it| &it.uploads);
        let named = || uploads.iter().filter(|it| it.1.seq > 0);
        match (call.method, name) {
            ("forward", "from_room") => {
                let with_files = rooms.iter().filter(|(_, it)| it.uploads.values().any(|it| it.seq > 0));
                Some(self.pick_any(with_files).map_or_else(|| self.room(context), |it| it.0.clone()).into())
            }
            ("forward", "from_seq") => {
                uploads.get(call.text("attachment")).filter(|_| self.percent(50)).map(|it| it.seq.into())
            }
            ("forward" | "attachment_remove", "attachment") => {
                let fitting = named().filter(|it| call.number("seq").is_none_or(|seq| seq == it.1.seq));
                let chosen = self.pick_any(fitting).filter(|_| self.percent(85));
                Some(chosen.map_or_else(|| self.any_upload(context), |it| it.0.clone()).into())
            }
            ("attachment_remove", "seq") => {
                let chosen = self.pick_any(named()).filter(|_| self.percent(90));
                Some(chosen.map_or_else(|| self.seq(room), |it| it.1.seq).into())
            }
            ("attachment_remove", "preview") => {
                self.pick_any(named()).filter(|_| self.percent(50)).map(|it| it.0.clone().into())
            }
            ("reactions", "seq") => {
                let chosen = self.pick_any(&room.reactions).filter(|_| self.percent(80));
                Some(chosen.map_or_else(|| self.seq(room), |it| it.0).into())
            }
            ("reactions", "emoji") => self.percent(30).then(|| self.pick(&EMOJIS).into()),
            // A cursor is opaque, so only the one of the first page is known.
            ("reactions", "after") => self.percent(20).then(|| "".into()),
            _ => self.of_global_rooms(context, room, call, name),
        }
    }

    /// It may be used, or be of another user or room.
    fn any_upload(&mut self, context: Context<'_>) -> String {
        let ids = context.state().rooms.values().flat_map(|room| room.uploads.keys());
        self.pick_any(ids).cloned().unwrap_or_else(|| "0".repeat(48))
    }
}

/// Describes a message's attachments in its body, as the SDKs do.
pub(crate) fn describe(room: Option<&Room>, call: &mut Call) {
    let size = |id: &str| room.and_then(|room| room.uploads.get(id)).map(|it| it.size);
    let files: Vec<Value> = call.names("attachments").map(|id| json!({"id": id, "size": size(id)})).collect();
    if !files.is_empty() {
        call.members["body"]["attachments"] = files.into();
    }
}
