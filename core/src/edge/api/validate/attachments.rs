//! The rules for the fields of the methods for files, and for the attachments of a message.

use alloc::boxed::Box;
use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::encryption::data;
use super::{Valid, consistency, key, message_seq};
use crate::edge::api::{
    Arguments, EncryptedEdit, MessageFile, NewDownload, NewUpload, Original, Refusal, Request,
};
use crate::wire::attachments::{ATTACHMENTS_MAX, AttachmentId};
use crate::wire::hex;

const TYPE_MAX: usize = 255;
const NAME_MAX: usize = 1024;
/// The default media type, and that of every encrypted file.
const OPAQUE_TYPE: &str = "application/octet-stream";
/// The parameter of a media type by which a client states that it has not encrypted the file.
const PLAIN_PARAMETER: &str = "plain=1";

fn attachment(members: &dyn Arguments<'_>) -> Result<AttachmentId, Refusal> {
    AttachmentId::parse(&members.required_text("attachment")?)
        .ok_or(Refusal::of_member("attachment", "must be an id from `upload`"))
}

/// The encoded ids of a message's attachments.
pub(super) fn attachments(members: &dyn Arguments<'_>) -> Result<Option<Box<[u8]>>, Refusal> {
    let Some(ids) = members.names("attachments") else { return Ok(None) };
    let (wrong, mut list) =
        (Refusal::of_member("attachments", "must be a list of at most 10 ids from `upload`"), Vec::new());
    for text in ids.filter(|ids| ids.len() <= ATTACHMENTS_MAX).ok_or(wrong)? {
        list.extend_from_slice(AttachmentId::parse(&text).ok_or(wrong)?.as_bytes());
    }
    Ok((!list.is_empty()).then(|| list.into()))
}

pub(crate) fn upload<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let (size, mut sha256) = (members.required_number("size")?, [0; 32]);
    hex::decode_into(&members.required_text("sha256")?, &mut sha256)
        .ok_or(Refusal::of_member("sha256", "must be 64 hexadecimal digits"))?;
    let given = members.text("content_type")?.filter(|it| !it.is_empty());
    let given = given.as_deref().unwrap_or(OPAQUE_TYPE);
    let essence = given.split(';').next().unwrap_or_default().trim_ascii();
    let is_token = |part: &str| {
        !part.is_empty() && part.bytes().all(|it| it.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&it))
    };
    if given.len() > TYPE_MAX || !essence.split_once('/').is_some_and(|it| is_token(it.0) && is_token(it.1)) {
        return Err(Refusal::of_member("content_type", "must be a media type, such as image/png"));
    }

    let content_type = essence.to_ascii_lowercase();
    let is_plain =
        content_type != OPAQUE_TYPE || given.split(';').any(|it| it.trim_ascii() == PLAIN_PARAMETER);
    Ok(Request::Upload(NewUpload { size, sha256, content_type, is_plain }.into()))
}

pub(crate) fn upload_cancel<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    Ok(Request::CancelUpload(attachment(members)?))
}

pub(crate) fn download<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let file = MessageFile { id: attachment(members)?, seq: members.number("seq")?.unwrap_or(0) };
    let name = members.text("name")?.unwrap_or_default();
    if name.len() > NAME_MAX {
        return Err(Refusal::of_member("name", "must be at most 1,024 bytes of UTF-8"));
    }

    let lifetime_s = members.number("lifetime")?.unwrap_or(0);
    Ok(Request::Download(NewDownload { file, name: name.into(), lifetime_s }.into(), consistency(members)?))
}

pub(crate) fn forward<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let room = members.required_text("from_room")?.into();
    let file = MessageFile { id: attachment(members)?, seq: members.number("from_seq")?.unwrap_or(0) };
    Ok(Request::Forward(Original { room, file }.into()))
}

pub(crate) fn attachment_remove<'a>(members: &dyn Arguments<'a>) -> Valid<'a> {
    let file = MessageFile { id: attachment(members)?, seq: message_seq(members.required_number("seq")?)? };
    Ok(Request::RemoveFile(file, key(members)?, encrypted_edit(members)?))
}

fn encrypted_edit(members: &dyn Arguments<'_>) -> Result<Option<Box<EncryptedEdit>>, Refusal> {
    let Some(basis) = members.number("basis")? else { return Ok(None) };
    let wrong = Refusal::of_member("preview", "must be an id from `upload`");
    let preview = members.text("preview")?.map(|id| AttachmentId::parse(&id).ok_or(wrong)).transpose()?;
    Ok(Some(Box::new(EncryptedEdit { basis, data: data(members)?.into(), preview })))
}
