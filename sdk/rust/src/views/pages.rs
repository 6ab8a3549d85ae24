//! The reads that make one page of a timeline. A current server needs one, and notices or an earlier server more.

use super::message::NoticeKind;
use super::timeline::{Anchor, TimelineOptions};
use crate::{Client, Commands, Entry, ErrorCode, Failure, HistoryQuery, Page, Result, Role};

/// The most entries in a page of history.
pub(super) const PAGE_MAX: u32 = 200;

#[derive(Clone, Copy)]
pub(super) struct Pages<'a> {
    pub(super) client: &'a Client,
    pub(super) room: &'a str,
    pub(super) options: TimelineOptions,
    pub(super) has_attention: bool,
}

impl Pages<'_> {
    /// The query for the last page.
    pub(super) fn query(self) -> HistoryQuery {
        let query = HistoryQuery::default().merged().current().limit(self.options.page_size);
        match self.options.thread {
            Some(thread) => query.thread(thread),
            None if self.options.omits_replies && self.has_attention => query.without_replies(),
            None => query,
        }
    }

    /// Reads exactly the rows of the range that a page covers.
    pub(super) async fn read(self, query: HistoryQuery) -> Result<Page> {
        let mut page = self.client.history(self.room, query).await?;
        page.messages.retain(|entry| self.options.lists(entry.parent));

        if self.options.has_notices {
            let notices = self.notices_in(&page).await?;
            page.messages.extend(notices);
            page.messages.sort_by_key(|entry| (entry.origin.as_ref().map(|origin| origin.id), entry.seq));
        }
        Ok(page)
    }

    async fn notices_in(self, covering: &Page) -> Result<Vec<Entry>> {
        let all = || HistoryQuery::default().merged().limit(PAGE_MAX);
        let mut notices = Vec::new();
        let mut next = covering.from.map(|from| all().from(from));
        while let Some(query) = next {
            let mut page = self.client.history(self.room, query).await?;
            let end = page.messages.iter().position(|entry| Some(entry.seq) == covering.to);
            page.messages.truncate(end.map_or(usize::MAX, |at| at + 1));

            let last = page.messages.last().filter(|_| page.newer && end.is_none());
            next = last.map(|last| following(all(), last.seq, last.origin.is_some()));

            let is_covered = |entry: &Entry| entry.epoch == covering.epoch && entry.seq <= covering.head;
            notices.extend(
                page.messages
                    .into_iter()
                    .filter(|entry| is_covered(entry) && NoticeKind::of(entry).is_some()),
            );
        }
        Ok(notices)
    }

    /// Reads the page at an anchor. For [`Anchor::Unread`], it has the marker in `read` if the user has one.
    pub(super) async fn at(self, anchor: Anchor) -> Result<Page> {
        match anchor {
            Anchor::Message(seq) => self.around(self.position_of(seq).await?).await,
            Anchor::Unread if self.has_attention => self.read_or_nearest(self.query().around_unread()).await,
            Anchor::Unread if self.options.thread.is_none() => {
                let own = self.client.room_info(self.room).await?.membership;
                let read = (own.role != Role::None && own.unread > 0).then_some(own.read);
                Ok(Page { read, ..self.around(read.map(|read| read + 1)).await? })
            }
            Anchor::Unread | Anchor::End => self.last().await,
        }
    }

    /// A message's position in queries: its `seq`, or in a thread its `thread_seq`.
    async fn position_of(self, seq: u64) -> Result<Option<u64>> {
        let Some(thread) = self.options.thread else { return Ok(Some(seq)) };
        if seq <= thread {
            return Ok(Some(1));
        }

        match self.client.history(self.room, HistoryQuery::default().from(seq).limit(1)).await {
            Err(error) if error.code() == Some(ErrorCode::PositionGone) => Ok(Some(1)),
            Err(error) if error.code() == Some(ErrorCode::PositionAhead) => Ok(None),
            page => {
                Ok(page?.messages.first().filter(|it| it.parent == Some(thread)).and_then(|it| it.thread_seq))
            }
        }
    }

    async fn around(self, position: Option<u64>) -> Result<Page> {
        match position {
            Some(position) => self.read_or_nearest(self.query().around(position)).await,
            None => self.last().await,
        }
    }

    /// For a position that has expired it reads the oldest page, and for one beyond the head the last page.
    async fn read_or_nearest(self, query: HistoryQuery) -> Result<Page> {
        let page = match self.read(query).await {
            Err(error) if error.code() == Some(ErrorCode::PositionGone) => {
                let first = error.server_error().and_then(|error| error.seq).unwrap_or(0);
                self.read(self.query().from(first)).await
            }
            page => page,
        };
        match page {
            Err(error)
                if matches!(error.code(), Some(ErrorCode::PositionGone | ErrorCode::PositionAhead)) =>
            {
                self.last().await
            }
            page => page,
        }
    }

    async fn last(self) -> Result<Page> {
        match self.read(self.query()).await {
            // Retention has removed the whole thread, so starting again would never load it.
            Err(error) if self.options.thread.is_some() && error.code() == Some(ErrorCode::PositionGone) => {
                Err(Failure::from(ErrorCode::ParentUnknown).into())
            }
            page => Ok(Page { newer: false, ..page? }),
        }
    }
}

/// Continues after a position. An earlier server refuses `after`, and has no global rooms.
pub(super) fn following(query: HistoryQuery, position: u64, is_global: bool) -> HistoryQuery {
    if is_global { query.after(position) } else { query.from(position + 1) }
}
