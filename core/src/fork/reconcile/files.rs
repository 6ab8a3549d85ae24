//! The verdict on the lost removals of a message's files.
//!
//! Invariant: a repeated removal undoes no edit and copies no erased text, because the shard refuses it if either came
//! after the plan.

use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::rooms::{Case, IMMUTABLE};
use super::{Order, Planner, Unreadable, Verdict};
use crate::edge::without_file;
use crate::wire::attachments::{AttachmentId, FileRemoval};
use crate::wire::chat::{JSON, Publish};
use crate::wire::people::person_id;
use crate::wire::people::repair::{OPERATOR, RepairQuery, admin_command};
use crate::wire::rooms::{Action, Change, Guard, KIND_EDIT, Subject, fingerprint};

impl Planner<'_> {
    pub(super) fn judge_files(&mut self, case: Case<'_>, seq: u64) -> Result<Verdict, Unreadable> {
        let Subject { tenant, room, user: kept } = case.change.subject();
        let Some(author) = self.author_if_intact(case, seq)? else { return Ok(Verdict::InForce) };

        let answer = self.ask(case.shard, tenant, RepairQuery::Files { room, seq })?;
        let mut files = AttachmentId::all(answer.items().rest()).to_vec();
        files.retain(|id| kept.split(' ').all(|name| name != id.short_name()));
        if files.is_empty() {
            return Ok(Verdict::InForce);
        }
        if case.now.is_immutable > 0 {
            return Ok(IMMUTABLE);
        }

        let [current, is_encrypted] = answer.head.thread;
        if is_encrypted > 0 {
            return Ok(Verdict::LeftOut("only its author can edit an encrypted message: erase the message"));
        }

        let mut body = None;
        self.visit(case, current, current, &mut |_, entry| body = Some(entry.body.to_vec()))?;
        let mut body = body.ok_or_else(|| Unreadable("the message has just changed".into()))?;

        // Each order adds one entry.
        let mut orders = Vec::new();
        for (head, ids) in (case.now.head.get()..).zip(files.chunks(FileRemoval::IDS_MAX)) {
            for id in ids {
                body = without_file(&body, id).body.into();
            }
            let removal = FileRemoval {
                epoch: case.now.epoch.get(),
                head,
                author: fingerprint(&author),
                person: person_id(tenant, &author),
                ids: ids.as_bytes(),
                body: &body,
            };
            orders.push(self.removal_order(case, seq, removal));
        }
        Ok(Verdict::Repeat { orders, note: "" })
    }

    /// The message's author, unless it is gone or its sequence now belongs to another entry.
    fn author_if_intact(&mut self, case: Case<'_>, seq: u64) -> Result<Option<String>, Unreadable> {
        let Case { change, fork, .. } = case;
        let mut author = None;
        self.visit(case, seq, seq, &mut |_, entry| {
            let is_same = change.id.is_some() || entry.op <= fork.op || entry.time == change.time;
            author = (is_same && entry.erased.is_none()).then(|| entry.author.into());
        })?;
        Ok(author)
    }

    fn removal_order(&mut self, case: Case<'_>, seq: u64, removal: FileRemoval<'_>) -> Order {
        let request = [FileRemoval::MARK, removal.ids].concat();
        let entry = Publish {
            tenant: case.change.tenant,
            room: &case.change.room,
            user: OPERATOR,
            key: self.new_key(),
            kind: KIND_EDIT,
            parent: seq,
            expect_seq: None,
            salt: self.shards.random(),
            content_type: JSON,
            body: &request,
        };

        let guard = Guard { epoch: Some(removal.epoch), ..Guard::default() };
        let command = admin_command(Action::Entry(entry, Change::RemoveFile(removal)), Some(guard));
        Order::Command { shard: case.shard, command }
    }
}
