//! A user's limits on attachments over all of a tenant's shards. After an upload's commit, the edge adds up the user's bytes.
//! If they exceed a limit, it takes the upload back and signs no URL.
//!
//! Invariant: the reads are linearizable and follow the commit. So of two concurrent uploads, on any shards and edges, at
//! least one counts the other.

use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::Edge;
use crate::edge::api::{Refusal, ReplyTo};
use crate::edge::config::AttachmentLimits;
use crate::edge::upstream::{Answer, NOBODY, NewRead, Purpose, Question, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::{Instant, ShardId, TenantId};
use crate::wire::attachments::{
    AttachmentChange, AttachmentId, AttachmentQuery, Garbage, Upload, UploadLimit,
};
use crate::wire::chat::Outcome;
use crate::wire::rooms::{Action, fingerprint};

/// How long an upload waits for a shard that does not answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The slots for reads bound their number.
#[derive(Debug, Default)]
pub(super) struct UploadChecks {
    running: Vec<UploadCheck>,
    numbers: u64,
}

#[derive(Debug)]
struct UploadCheck {
    number: u64,
    deadline: Instant,
    to: ReplyTo,
    tenant: TenantId,
    shard: ShardId,
    upload: Upload,
    outcome: Outcome,
    reads_in_flight: u32,
    usage: UserUsage,
}

/// The sums over the shards that have answered.
#[derive(Debug, Default)]
struct UserUsage {
    shards: u64,
    answers: u64,
    bytes: u64,
    unused_bytes: u64,
}

enum Excess {
    Certain(UploadLimit),
    /// A limit is exceeded if each shard that has not answered has an even share of it.
    Possible,
}

impl UserUsage {
    fn excess(&self, limits: &AttachmentLimits, size: u64) -> Option<Excess> {
        let total = limits.user_total_bytes.unwrap_or(u64::MAX);
        let unused = limits.user_unused_bytes.unwrap_or(u64::MAX);
        let may_exceed =
            |sum: u64, limit: u64| sum.max(size) > limit - limit / self.shards * (self.shards - self.answers);

        if self.bytes > total {
            Some(Excess::Certain(UploadLimit::UserTotal))
        } else if self.unused_bytes > unused {
            Some(Excess::Certain(UploadLimit::UnusedBytes))
        } else {
            (may_exceed(self.bytes, total) || may_exceed(self.unused_bytes, unused))
                .then_some(Excess::Possible)
        }
    }
}

impl Edge {
    /// Returns false if the upload needs no check. One whose client has left is checked too, because it takes up space.
    #[cold]
    pub(super) fn begin_upload_check(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        action: &Action<'_>,
        outcome: &Outcome,
    ) -> bool {
        let Action::Attachment(subject, AttachmentChange::LimitedUpload { upload, .. }) = *action else {
            return false;
        };
        let tenant = subject.tenant;
        let shards = self.env.routing.shards_of(tenant).to_vec();
        if shards.len() < 2 {
            return false;
        }

        self.upload_checks.numbers += 1;
        let mut check = UploadCheck {
            number: self.upload_checks.numbers,
            deadline: self.env.now.mono.after(TIMEOUT),
            to,
            tenant,
            shard,
            upload: *upload,
            outcome: *outcome,
            reads_in_flight: 0,
            usage: UserUsage { shards: shards.len() as u64, ..UserUsage::default() },
        };

        let owner = fingerprint(subject.user);
        for asked in shards {
            let question = Question::Attachments(AttachmentQuery::Usage { tenant, owner });
            let read = NewRead::new(Purpose::Usage(check.number), question, 0).trusted();
            let read = NewRead { linearizable: true, payer: Some((tenant, owner)), ..read };
            let upstream = &mut self.shards.open(&self.env, &self.rooms, asked).upstream;
            check.reads_in_flight += u32::from(upstream.ask(&mut self.env, read).is_ok());
        }
        self.continue_upload_check(check);
        true
    }

    #[cold]
    pub(super) fn on_usage(&mut self, number: u64, answer: Option<Answer<'_>>) {
        let running = &mut self.upload_checks.running;
        let Some(at) = running.iter().position(|it| it.number == number) else { return };
        let mut check = running.swap_remove(at);

        check.reads_in_flight -= 1;
        if let Some(answer) = answer.filter(|it| it.head.error.is_none()) {
            let [bytes, unused_bytes] = answer.head.thread;
            check.usage.answers += 1;
            check.usage.bytes = check.usage.bytes.saturating_add(bytes);
            check.usage.unused_bytes = check.usage.unused_bytes.saturating_add(unused_bytes);
        }
        self.continue_upload_check(check);
    }

    pub(super) fn end_overdue_upload_checks(&mut self) {
        while let Some(at) = self.upload_checks.running.iter().position(|it| it.deadline <= self.env.now.mono)
        {
            let check = self.upload_checks.running.swap_remove(at);
            self.end_upload_check(&check);
        }
    }

    fn continue_upload_check(&mut self, check: UploadCheck) {
        if check.reads_in_flight > 0 {
            self.upload_checks.running.push(check);
        } else {
            self.end_upload_check(&check);
        }
    }

    #[cold]
    fn end_upload_check(&mut self, check: &UploadCheck) {
        let UploadCheck { to, tenant, shard, outcome, .. } = *check;
        let limits = self.env.attachments.as_ref().and_then(|it| it.limits(tenant));
        let excess = limits.and_then(|limits| check.usage.excess(limits, check.upload.size.get()));
        self.open(shard);
        if excess.is_some() {
            self.take_back_upload(check);
        }

        let waiter = Waiter { connection: to.connection, id: to.id, what: Waiting::Reply(to.method) };
        let Some(mut client) = self.end_write(waiter) else { return };
        client.floors.raise(shard, outcome.op);

        let action = &AttachmentChange::Upload(&check.upload).of_shard().action;
        let served = match excess {
            None => self.answer_upload(shard, to, action, &outcome),
            Some(Excess::Certain(limit)) => {
                let refused = Outcome { error: Some(ErrorCode::QuotaExceeded), seq: limit as u64, ..outcome };
                self.answer_upload(shard, to, action, &refused)
            }
            Some(Excess::Possible) => Err(Refusal::because(
                ErrorCode::Overloaded,
                "the user may be at a limit on attachments, and a shard has not answered",
            )),
        };
        self.conclude(to.connection, to.id, served);
    }

    /// Nobody knows the upload's id, so it has no object. If this command is lost, the upload ends when it is due.
    fn take_back_upload(&mut self, check: &UploadCheck) {
        let (id, _) =
            AttachmentId::read_from_prefix(&check.outcome.chain.0).expect("a chain value is longer");
        let due_s = check.outcome.seq.into();
        let garbage = Garbage { tenant: check.tenant.0.into(), id, forgets: 1, due_s, ..Garbage::default() };
        let command = AttachmentChange::Forget(garbage.as_bytes()).of_shard();
        self.shards.get_mut(check.shard).upstream.submit(&self.env, &command.into(), NOBODY);
    }
}
