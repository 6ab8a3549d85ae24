//! The method `report`, which reads an entry at one shard and writes at the shard of the tenant's reports.
//!
//! Invariant: a quote is read after its room was marked. So an erasure either precedes that read or finds the mark.

use super::Call;
use crate::chat::name_excess;
use crate::edge::api::{Consistency, Refusal, Served};
use crate::edge::codec::documents;
use crate::edge::upstream::{Answer, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::attention::PageOptions;
use crate::wire::chat::{AnswerHead, JSON, KIND_MESSAGE, Key, MessageEvent, Query};
use crate::wire::global::{Entry, GlobalQuery};
use crate::wire::page::{PageQuery, Span};
use crate::wire::people::{Quote, REPORTS};
use crate::wire::rooms::{Annotation, Asker, Change, Guard};

pub(crate) struct Reported<'a> {
    entry: MessageEvent<'a>,
    /// The message or its latest edit, if the report may quote it.
    quoted: Option<MessageEvent<'a>>,
}

impl Reported<'_> {
    pub(crate) fn seq(&self) -> u64 {
        self.entry.seq
    }

    /// The epoch of the room, if the report may have a quote.
    pub(crate) fn quoted_epoch(&self) -> Option<u64> {
        self.quoted.map(|_| self.entry.epoch)
    }
}

impl Call<'_> {
    /// With several shards, only the directory can keep an edge of an earlier version from finishing the author's deletion.
    pub(super) fn quotes_reports(&self) -> bool {
        self.env.quoting_tenants.contains(&self.user.tenant)
            && self.env.routing.map().is_none_or(|map| map.is_upgraded)
            && self.upstream.support.expected_rules().accounts
    }

    pub(super) fn report(&mut self, key: Option<Key>, seq: u64, reason: &str) -> Served {
        self.read_reported(Step::Report { key, reason: reason.into(), marked_epoch: None }, seq)
    }

    pub(crate) fn read_reported(&mut self, step: Step, seq: u64) -> Served {
        if !self.quotes_reports() {
            return self.look_up(step, seq, 1);
        }

        let page = PageQuery {
            tenant: self.user.tenant,
            room: self.room,
            thread: 0,
            span: Span::From(seq),
            limit: 1,
        };
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        let mut read = self.read_before(step, Question::Chat(Query::Page(page)), &latest);
        read.asker.iter_mut().for_each(|asker| asker.wants_annotations = true);
        self.ask(read)
    }

    pub(crate) fn reported<'a>(&self, answer: &Answer<'a>) -> Result<Reported<'a>, Refusal> {
        let entry = self.entry_read(answer)?;
        let has_body = entry.kind == KIND_MESSAGE && entry.erased.is_none();
        let mut items = answer.items.clone();

        // An erasure in another region could not reach the quote.
        let is_local =
            (0..answer.head.count).all(|_| Entry::decode(&mut items).is_ok_and(|it| it.origin.is_none()));
        let quoted = (self.quotes_reports() && is_local && has_body).then(|| {
            let annotation = Annotation::decode(&mut items).ok().filter(|it| it.seq == entry.seq);
            annotation.and_then(|it| it.edit).unwrap_or(entry)
        });
        Ok(Reported { entry, quoted })
    }

    pub(crate) fn submit_report(
        &mut self,
        key: Option<Key>,
        reported: &Reported<'_>,
        reason: &str,
    ) -> Served {
        let MessageEvent { room, epoch, seq: message, author, .. } = reported.entry;
        let body = documents::report_body(&reported.entry, reason);

        // The command names the room and the author a second time, and must still fit in a request.
        let used = body.len() + name_excess(&self.user.name, JSON) + room.len() + author.len();
        let space = (self.env.config.limits.body as usize).saturating_sub(used);
        let quoted = reported.quoted.filter(|_| self.upstream.support.expected_rules().accounts);
        let object = quoted.and_then(|entry| documents::quote(&entry, space));

        let change = quoted.zip(object.as_deref()).map_or(Change::Report, |(entry, object)| {
            Change::QuotingReport(Quote { room, epoch, seq: entry.seq, message, author, object })
        });
        self.submit_entry(key, (0, &body), change, Guard::default())
    }
}

/// The answer to a query for a page, which is empty if the first report has yet to create its room.
pub(crate) fn or_no_reports<'a>(query: &[u8], answer: Answer<'a>) -> Answer<'a> {
    if answer.head.error != Some(ErrorCode::RoomUnknown) {
        return answer;
    }

    let (_, query) = Asker::split(query);
    let (_, query) = PageOptions::split(query);
    match (Query::decode(query), GlobalQuery::decode(query)) {
        (Ok(Query::Page(page)), _) | (_, Ok(GlobalQuery::Page(page, _)))
            if page.room == REPORTS && page.thread == 0 =>
        {
            Answer { head: AnswerHead { first: 1, ..AnswerHead::bare(None) }, ..answer }
        }
        _ => answer,
    }
}
