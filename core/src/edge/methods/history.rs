//! The method `history`.
//!
//! Invariant: a page is sent in ascending order and reports whether more messages exist at each end, regardless
//! of how it was requested and of the order in which the replica assembled it.

use alloc::vec::Vec;

use super::Call;
use crate::edge::api::{Consistency, HistoryPage, HistoryRange, PAGE_MAX, Refusal, Reply, Served};
use crate::edge::upstream::{Answer, Purpose, Question};
use crate::errors::ErrorCode;
use crate::wire::attention::{PageMarks, PageOptions};
use crate::wire::chat::Query;
use crate::wire::global::{Entry, GlobalQuery, Order};
use crate::wire::page::PageQuery;
use crate::wire::rooms::Annotation;

impl Call<'_> {
    pub(crate) fn history(&mut self, range: HistoryRange, read: &Consistency) -> Served {
        let HistoryRange { thread, span, limit, is_current, order, options } = range;
        if options != PageOptions::default() {
            self.require_attention()?;
        }

        let query =
            PageQuery { tenant: self.user.tenant, room: self.room, thread, span, limit: limit.max(1) };
        // An earlier release has no global rooms, and does not know the query.
        let is_merged = order != Order::Arrival && !self.upstream.support.is_lenient();
        if is_merged && !self.upstream.support.rules().global_rooms {
            return Err(ErrorCode::UpgradePending.into());
        }
        let question = if is_merged {
            Question::Global(GlobalQuery::Page(query, order))
        } else {
            Question::Chat(Query::Page(query))
        };
        let purpose = Purpose::History {
            to: self.to,
            thread,
            is_current,
            is_merged,
            options,
            epoch: self.conditions.epoch,
        };
        let mut read = self.read(purpose, question, read);
        read.asker.iter_mut().for_each(|asker| asker.wants_annotations = is_current);
        self.ask(read)
    }

    pub(crate) fn send_history(
        &mut self,
        thread: u64,
        [is_current, is_merged]: [bool; 2],
        options: PageOptions,
        answer: Answer<'_>,
    ) -> Served {
        if let Err(refusal @ Refusal { error: ErrorCode::EpochMismatch, .. }) = self.check_answer(&answer) {
            return Err(refusal);
        }
        let Answer { ref head, mut items, .. } = answer;
        if let Some(error) = head.error {
            let [first, last] = if thread > 0 { head.thread } else { [head.first, head.head] };
            let refusal = Refusal::at(error, if error == ErrorCode::PositionAhead { last } else { first });
            let is_zero = error == ErrorCode::PositionGone && first == 1;
            return Err(Refusal { cause: is_zero.then_some("positions begin at 1"), ..refusal });
        }

        let marks = PageMarks::find(items.clone(), head.count).unwrap_or_default();
        let mut messages = Vec::with_capacity(head.count.min(PAGE_MAX) as usize);
        while messages.len() < head.count as usize
            && let Ok(message) = Entry::decode(&mut items)
        {
            messages.push(message);
        }

        // Older messages arrive in descending order, which is the worst case of sorting a short slice.
        if messages.first().map(|first| first.seq) > messages.last().map(|last| last.seq) {
            messages.reverse();
        }
        messages.sort_unstable_by_key(|it| {
            it.origin
                .filter(|_| is_merged)
                .map_or(it.seq.into(), |(origin, _)| u128::from_be_bytes(origin.id.to_bytes()))
        });
        let annotations: Vec<_> = core::iter::from_fn(|| Annotation::decode(&mut items).ok()).collect();
        let (annotations, at) = (is_current.then_some(&*annotations), self.floor());
        self.reply(&Reply::History(HistoryPage {
            head,
            thread,
            messages: &messages,
            annotations,
            is_merged,
            omits_replies: options.omits_replies,
            marks: &marks,
            at,
        }))
    }
}
