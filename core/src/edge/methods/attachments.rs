//! The methods `upload`, `upload_cancel`, `forward` and `download`.
//!
//! Invariant: no URL is signed before the shard has agreed, and no object is served under a type that a browser runs.

use alloc::boxed::Box;
use alloc::string::{String, ToString as _};

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::Call;
use crate::edge::api::{
    AttachmentReply, Consistency, Detail, MessageFile, Method, NewDownload, NewUpload, Output, Refusal,
    Reply, Served, ShardOp,
};
use crate::edge::config::{AttachmentLimits, Attachments, UrlValidity};
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::attachments::{
    AttachmentChange, AttachmentId, AttachmentQuery, GLOBAL, UNUSED_MAX, Upload, UploadLimit,
};
use crate::wire::chat::{KIND_MESSAGE, Outcome};
use crate::wire::global::Entry;
use crate::wire::hex::Hex;
use crate::wire::rooms::Action;

/// The types under which objects are served, by the number in their ids. Any other is served as the first.
const PASSIVE_TYPES: [&str; 16] = [
    "application/octet-stream",
    "image/png",
    "image/jpeg",
    "image/gif",
    "image/webp",
    "image/avif",
    "image/heic",
    "video/mp4",
    "video/webm",
    "video/quicktime",
    "audio/mpeg",
    "audio/mp4",
    "audio/ogg",
    "audio/wav",
    "audio/webm",
    "audio/aac",
];

impl Call<'_> {
    #[inline(never)]
    fn store(&self) -> Result<(&Attachments, &AttachmentLimits), Refusal> {
        let store = self.env.attachments.as_ref().and_then(|it| Some((it, it.limits(self.user.tenant)?)));
        let cause = "the edge has no store for this tenant's attachments: its operator must configure `[attachments]`";
        store.ok_or(Refusal::because(ErrorCode::Unsupported, cause))
    }

    /// `elsewhere` has the bytes of the tenant's other shards.
    #[cold]
    pub(crate) fn upload(&mut self, new: &NewUpload, elsewhere: u64) -> Served {
        let (_, limits) = self.store()?;
        if new.size > limits.size {
            return self.exceed(ErrorCode::AttachmentTooLarge.into(), limits.size.to_string());
        }
        let allows = |it: &String| crate::chat::matches_pattern(it, &new.content_type);
        if !limits.types.is_empty() && !limits.types.iter().any(allows) {
            return self.exceed(ErrorCode::AttachmentTypeRefused.into(), limits.types.join(" "));
        }

        let mut upload = Upload { size: new.size.into(), sha256: new.sha256, ..Upload::default() };
        upload.id.format = PASSIVE_TYPES.iter().position(|it| *it == new.content_type).unwrap_or(0) as u8;
        upload.set_plain(new.is_plain);
        self.submit_upload(upload, elsewhere)
    }

    /// A copy is an upload like any other, so it depends on neither the original nor its shard.
    pub(crate) fn forward(&mut self, original: &AttachmentId, size: u64, elsewhere: u64) -> Served {
        let (_, limits) = self.store()?;
        if size > limits.size {
            return self.exceed(ErrorCode::AttachmentTooLarge.into(), limits.size.to_string());
        }

        let mut upload = Upload { size: size.into(), ..Upload::default() };
        upload.id.format = original.format & !GLOBAL;
        original.write_to_prefix(&mut upload.sha256).expect("an id is shorter than a digest");
        self.submit_upload(upload, elsewhere)
    }

    fn submit_upload(&mut self, mut upload: Upload, elsewhere: u64) -> Served {
        let (settings, limits) = self.store()?;
        upload.keep_s = u32::try_from(settings.unused.as_secs()).unwrap_or(u32::MAX).into();
        upload.tenant_most = limits.tenant_bytes.saturating_sub(elsewhere).into();
        upload.user_most = limits.user_bytes.min(limits.user_total_bytes.unwrap_or(u64::MAX)).into();
        let has_user_limit = limits.user_total_bytes.or(limits.user_unused_bytes).is_some();
        let unused_most = limits.user_unused_bytes.unwrap_or(u64::MAX);
        upload.id.origin = self.env.origin().into();
        upload.id.random = self.sample();

        let change = if has_user_limit
            && !self.user.is_admin
            && self.upstream.support.expected_rules().tracked_uploads
        {
            AttachmentChange::LimitedUpload { upload: &upload, unused_most }
        } else {
            AttachmentChange::Upload(&upload)
        };
        self.submit(Action::Attachment(self.subject(), change), self.guard())
    }

    #[cold]
    pub(crate) fn cancel_upload(&mut self, id: &AttachmentId) -> Served {
        self.store()?;
        if !self.upstream.support.expected_rules().tracked_uploads {
            return Err(ErrorCode::UpgradePending.into());
        }
        self.submit(Action::Attachment(self.subject(), AttachmentChange::Cancel(id)), self.guard())
    }

    /// The URL is dated at the commit, so that it ends before the upload is due however late the outcome has come.
    pub(crate) fn finish_upload(&mut self, action: &Action<'_>, outcome: &Outcome) -> Served {
        let Action::Attachment(
            _,
            AttachmentChange::Upload(upload) | AttachmentChange::LimitedUpload { upload, .. },
        ) = *action
        else {
            unreachable!("this edge encoded it")
        };
        let (settings, limits) = self.store()?;
        if let Some(error) = outcome.error {
            let (cause, limit) = exceeded_limit(limits, outcome.seq);
            return self.exceed(Refusal::because(error, cause), limit.to_string());
        }
        let (id, _) = AttachmentId::ref_from_prefix(&outcome.chain.0).expect("a chain value is longer");
        let object = id.object(self.user.tenant);
        let validity = validity(settings, outcome.time, 0);
        let signed = if self.to.method == Method::Forward {
            let (original, _) = AttachmentId::ref_from_prefix(&upload.sha256).expect("a digest is longer");
            let signed = settings.store.sign_copy(&object, validity, &original.object(self.user.tenant));
            signed.ok_or(Refusal::because(ErrorCode::Unsupported, "the store cannot copy files"))?
        } else {
            settings.store.sign_upload(&object, validity, upload.size.get(), &upload.sha256)
        };
        let (upload, at) =
            (Some((id, &signed.headers[..], outcome.index)), ShardOp(self.upstream.id, outcome.op));
        self.reply(&Reply::Attachment(&AttachmentReply { url: &signed.url, validity, upload, at }))
    }

    #[inline(never)]
    fn exceed(&mut self, refusal: Refusal, limit: String) -> Served {
        let detail = Detail::Limit(limit);
        self.connections.send(
            self.env,
            self.to.connection,
            &Output::Error(self.to.id, &refusal, Some(&detail)),
        );
        Ok(())
    }

    #[cold]
    pub(crate) fn download(&mut self, new: Box<NewDownload>, read: Consistency) -> Served {
        self.find_file(new.file, Step::Download(new), read)
    }

    /// Asks whether the room serves a file to the user.
    pub(crate) fn find_file(
        &mut self,
        MessageFile { id, seq }: MessageFile,
        step: Step,
        mut read: Consistency,
    ) -> Served {
        self.store()?;
        // The edge judges an entry itself, and a replica that is behind would make it deny too much.
        read.linearizable |= id.is_global() && seq > 0;
        let question = AttachmentQuery::Find { tenant: self.user.tenant, room: self.room, id: &id, seq };
        let read = self.read_before(step, Question::Attachments(question), &read);
        self.ask(read)
    }

    /// Checks the answer to [`Self::find_file`].
    fn require_served(&self, id: &AttachmentId, answer: &Answer<'_>) -> Served {
        self.check_answer(answer).map_err(|refusal| match refusal.error {
            ErrorCode::PositionGone | ErrorCode::PositionAhead => ErrorCode::AttachmentUnknown.into(),
            _ => refusal,
        })?;
        let text = Hex(id.as_bytes()).to_string();
        let names_it = |entry: Entry<'_>| {
            let is_intact = entry.kind == KIND_MESSAGE && entry.erased.is_none();
            is_intact && entry.body.windows(text.len()).any(|it| it == text.as_bytes())
        };
        if !answer.head.older && !answer.entries().next().is_some_and(names_it) {
            return Err(ErrorCode::AttachmentUnknown.into());
        }
        Ok(())
    }

    /// The bytes that a copy counts as. The size of another region's file is only its sender's claim, so the limit is used.
    #[cold]
    pub(crate) fn size_of_original(&self, id: &AttachmentId, answer: &Answer<'_>) -> Result<u64, Refusal> {
        if answer.head.error == Some(ErrorCode::Malformed) {
            return Err(ErrorCode::UpgradePending.into());
        }

        self.require_served(id, answer)?;
        match answer.head.thread {
            _ if !answer.head.older => Ok(self.store()?.1.size),
            [size, 1] => Ok(size),
            [_, 2] => Err(ErrorCode::AttachmentUnknown.into()),
            _ => Err(ErrorCode::UpgradePending.into()),
        }
    }

    #[cold]
    pub(super) fn finish_download(&mut self, download: &NewDownload, answer: Answer<'_>) -> Served {
        let NewDownload { file: MessageFile { id, .. }, name, lifetime_s } = download;
        self.require_served(id, &answer)?;

        let (settings, _) = self.store()?;
        let content_type = PASSIVE_TYPES.get(usize::from(id.format & !GLOBAL)).unwrap_or(&PASSIVE_TYPES[0]);
        let validity = validity(settings, self.env.now.wall.0, *lifetime_s);

        let at = ShardOp(self.upstream.id, answer.commit);
        let url = settings.store.sign_download(&id.object(self.user.tenant), validity, content_type, name);
        self.reply(&Reply::Attachment(&AttachmentReply { url: &url, validity, upload: None, at }))
    }
}

/// The cause and the value of the [`UploadLimit`] with this number.
fn exceeded_limit(limits: &AttachmentLimits, number: u64) -> (&'static str, u64) {
    let is = |limit: UploadLimit| number == limit as u64;
    let total = limits.user_total_bytes.unwrap_or(u64::MAX);

    if is(UploadLimit::TenantBytes) {
        ("the tenant's attachments would exceed its limit `attachment_bytes`", limits.tenant_bytes)
    } else if is(UploadLimit::UserBytes) && limits.user_bytes < total {
        ("the user's attachments would exceed the limit `attachment_user_bytes`", limits.user_bytes)
    } else if is(UploadLimit::UserBytes) || is(UploadLimit::UserTotal) {
        ("the user's attachments would exceed the limit `attachment_user_total`", total)
    } else if is(UploadLimit::UnusedBytes) {
        let cause = "the user's unused uploads would exceed `attachment_user_unused`: publish or cancel some";
        (cause, limits.user_unused_bytes.unwrap_or(u64::MAX))
    } else {
        ("the user has reached the limit of uploads that no message names yet", UNUSED_MAX)
    }
}

fn validity(settings: &Attachments, time: u64, wanted_s: u64) -> UrlValidity {
    let from_s = time / 1_000_000_000;
    let granted_s = wanted_s.min(settings.stream_lifetime.as_secs()).max(settings.url_lifetime.as_secs());
    let left_s = settings.store.credentials_end_s().map_or(u64::MAX, |end| end.saturating_sub(from_s).max(1));
    UrlValidity { from_s, seconds: granted_s.min(left_s) }
}
