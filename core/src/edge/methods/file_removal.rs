//! The method `attachment_remove`.
//!
//! Invariant: the edge writes the edit's body, so a moderator can change nothing but the list of files. In an encrypted
//! room the caller writes it, and must be the author.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use serde_json::value::RawValue;
use zerocopy::IntoBytes as _;

use super::Call;
use crate::edge::api::{Consistency, EncryptedEdit, MessageFile, Refusal, Right, Served, unquote};
use crate::edge::codec::documents::encrypted_body;
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::attachments::{AttachmentId, FileRemoval};
use crate::wire::chat::{Key, MessageEvent, Query};
use crate::wire::hex::Hex;
use crate::wire::page::{PageQuery, Span};
use crate::wire::people::person_id;
use crate::wire::rooms::{Annotation, Change, Finding, Guard, Variant, fingerprint};

pub(super) const AUTHOR_OR_MODERATOR: &str =
    "removing another user's file needs a moderator whose token has the right `manage`";
const ONLY_AUTHOR_ENCRYPTS: &str = "only its author can remove an encrypted file: erase the message";

/// A body without one of its files.
#[derive(Debug, Default)]
pub(crate) struct Remainder {
    pub(crate) body: Box<[u8]>,
    /// The preview of that file.
    pub(crate) preview: Option<AttachmentId>,
}

impl Call<'_> {
    #[cold]
    pub(crate) fn remove_file(
        &mut self,
        file: MessageFile,
        key: Option<Key>,
        edit: Option<Box<EncryptedEdit>>,
    ) -> Served {
        let span = Span::From(file.seq);
        let query = PageQuery { tenant: self.user.tenant, room: self.room, thread: 0, span, limit: 1 };
        let read = Consistency { linearizable: true, ..Consistency::default() };
        let mut read =
            self.read_before(Step::RemoveFile(file, key, edit), Question::Chat(Query::Page(query)), &read);
        read.asker.iter_mut().for_each(|asker| asker.wants_annotations = true);
        self.ask(read)
    }

    #[cold]
    pub(super) fn submit_file_removal(
        &mut self,
        file: MessageFile,
        key: Option<Key>,
        edit: Option<Box<EncryptedEdit>>,
        answer: &Answer<'_>,
    ) -> Served {
        if !self.upstream.support.expected_rules().content {
            return Err(ErrorCode::UpgradePending.into());
        }

        let mut found = self.intact_message(answer);
        let is_own = found.is_ok_and(|message| *message.author == *self.user.name);
        if found.is_ok() && !is_own && edit.is_some() {
            found = Err(Refusal::because(ErrorCode::Forbidden, ONLY_AUTHOR_ENCRYPTS));
        } else if found.is_ok() && !is_own && !self.user.may(self.room, Right::Manage) {
            found = Err(Refusal::because(ErrorCode::Forbidden, AUTHOR_OR_MODERATOR));
        }
        let guard = self.guard_after_read(found.map(|_| Finding::Nothing), key)?;

        let current = found.map(|message| latest_edit(answer).unwrap_or(message));
        let Remainder { body, preview } = match edit {
            Some(edit) => {
                Remainder { body: encrypted_body(edit.basis, &edit.data).into(), preview: edit.preview }
            }
            None => current.map(|it| without_file(it.body, &file.id)).unwrap_or_default(),
        };
        let ids = [file.id.as_bytes(), preview.as_ref().map_or(&[][..], |it| it.as_bytes())].concat();
        let author = found.map_or(0, |message| fingerprint(message.author));
        let person = person_id(self.user.tenant, found.map_or("", |message| message.author));
        let removal = FileRemoval {
            epoch: answer.head.epoch,
            head: answer.head.head,
            author,
            person,
            ids: &ids,
            body: &body,
        };

        let is_named = [found, current].iter().flatten().any(|it| names_file(it.body, &file.id));
        let guard =
            Guard { variant: (file.id.is_global() && is_named).then_some(Variant::NamesFile), ..guard };
        let request = [FileRemoval::MARK, file.id.as_bytes()].concat();
        self.submit_entry(key, (file.seq, &request), Change::RemoveFile(removal), guard)
    }
}

fn names_file(body: &[u8], id: &AttachmentId) -> bool {
    let text = Hex(id.as_bytes()).to_string();
    body.windows(text.len()).any(|part| part == text.as_bytes())
}

/// The latest edit in a page of one message.
fn latest_edit<'a>(answer: &Answer<'a>) -> Option<MessageEvent<'a>> {
    let mut items = answer.items.clone();
    for _ in 0..answer.head.count {
        items.long().ok()?;
    }
    Annotation::decode(&mut items).ok()?.edit
}

/// The JSON of an object's field, as a part of `object`.
fn field<'a>(object: &'a [u8], name: &str) -> Option<&'a str> {
    let fields: BTreeMap<String, &'a RawValue> = serde_json::from_slice(object).ok()?;
    fields.get(name).copied().map(RawValue::get)
}

fn id_in(item: &str) -> Option<AttachmentId> {
    AttachmentId::parse(&unquote(field(item.as_bytes(), "id")?)?)
}

/// Takes a file out of a body's `attachments`. The bytes outside that list stay as they are.
pub(crate) fn without_file(body: &[u8], id: &AttachmentId) -> Remainder {
    let list = field(body, "attachments").unwrap_or_default();
    let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(list) else {
        return Remainder { body: body.into(), preview: None };
    };

    let mut kept = Vec::new();
    let mut preview = None;
    for item in items.into_iter().map(RawValue::get) {
        if id_in(item) == Some(*id) {
            preview = preview.or(field(item.as_bytes(), "preview").and_then(id_in));
        } else {
            kept.push(item);
        }
    }

    let start = list.as_ptr().addr() - body.as_ptr().addr();
    let body = [&body[..start], b"[", kept.join(",").as_bytes(), b"]", &body[start + list.len()..]].concat();
    Remainder { body: body.into(), preview }
}
