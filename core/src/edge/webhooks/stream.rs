//! The sender's reads of the change stream: the rooms with entries that the feed has not shown, and the deletions.
//!
//! Invariant: an entry is sent only when all deletions from before its room was created are known, so a deletion precedes
//! the next room of that name.

use core::time::Duration;

use super::backlog::Backlog;
use super::{Hook, Sender};
use crate::chat::is_vault;
use crate::edge::upstream::{Answer, Purpose, Question, WebhookRead};
use crate::errors::ErrorCode;
use crate::wire::changes::{ChangeItem, ChangesQuery, Position, Scope};
use crate::wire::rooms::RoomQuery;
use crate::wire::webhooks::{Event, KIND_DELETION, Ledger};

/// The pause after a read has failed.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
const PAGE: u32 = 500;
/// With this many deletions undelivered, no more are read.
const DELETIONS_MAX: usize = 1 << 16;

/// One pass over the rooms. It takes only the first entry of each, so that a long backlog delays no other room.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scan {
    pub(super) since: u64,
    pub(super) floor: u64,
    next: Next,
    is_reading: bool,
}

#[derive(Clone, Copy, Debug)]
enum Next {
    Stream(Position),
    /// A shard without the stream names the rooms that may have changed, from this slot on.
    Slot(u32),
}

impl Scan {
    pub(super) fn new(since: u64, floor: u64) -> Self {
        Self { since, floor, next: Next::Stream(Position::before(since)), is_reading: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// The op up to which all have been read. `None` if the webhook does not send them.
    read: Option<u64>,
    /// The time at which the next read begins.
    since: u64,
    /// An op that a read has to include, and the time before which all are known until then.
    wanted: Option<(u64, u64)>,
    /// Until the first read is complete, the ledger that tells which were delivered.
    start: Option<Ledger>,
    is_reading: bool,
    pub(super) queued: usize,
}

impl Deletions {
    pub(super) fn new(ledger: Ledger, op: u64) -> Self {
        let since = ledger.lowest();
        Self {
            read: Some(0),
            since,
            wanted: Some((op, since)),
            start: Some(ledger),
            is_reading: false,
            queued: 0,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.start.is_none()
    }

    /// Asks for those up to an op. The feed has shown everything before the time `unseen`.
    pub(super) fn want(&mut self, op: u64, unseen: u64) {
        if self.read.is_some_and(|read| read < op) {
            self.wanted = Some((self.wanted.map_or(op, |it| it.0.max(op)), self.known_before(unseen)));
        }
    }

    pub(super) fn known_before(&self, unseen: u64) -> u64 {
        self.wanted.map_or(unseen, |(_, known)| known.min(unseen))
    }

    /// Returns whether those that precede an event are known, and otherwise asks for them.
    pub(super) fn ensure_known(&mut self, event: &Event, unseen: u64) -> bool {
        let is_known = event.kind == KIND_DELETION
            || event.time < self.known_before(unseen)
            || self.read.is_none_or(|read| event.epoch <= read);
        if !is_known {
            self.want(event.epoch, unseen);
        }
        is_known
    }
}

impl Backlog {
    /// Takes a page of the scan. Returns `None` if it is of no use.
    fn add_rooms(&mut self, Answer { head, commit, mut items }: Answer<'_>) -> Option<()> {
        let Scan { since, next, .. } = self.scan?;
        let (next, is_last) = match (next, head.error) {
            (Next::Stream(_), None) => {
                let position = Position::decode(&mut items).ok()?;
                while let Ok(item) = ChangeItem::decode(&mut items) {
                    if let ChangeItem::Entry(entry) = item {
                        self.found(entry.room, entry.time, commit);
                    }
                }
                (Next::Stream(position), position.is_between_passes())
            }
            (Next::Stream(_), error) if lacks_stream(error) => (Next::Slot(0), false),
            (Next::Slot(_), None) => {
                while let Ok(name) = items.short_str() {
                    self.found(name, since, commit);
                }
                (Next::Slot(head.thread[0] as u32), !head.more)
            }
            _ => return None,
        };
        self.scan = (!is_last).then_some(Scan { since, floor: commit, next, is_reading: false });
        Some(())
    }

    /// Takes a page of deletions. Returns `None` if it is of no use.
    fn add_deletions(&mut self, Answer { head, commit, mut items }: Answer<'_>) -> Option<()> {
        let position = match head.error {
            None => Position::decode(&mut items).ok()?,
            // All that the shard will ever list are yet to come.
            error if lacks_stream(error) => Position::default(),
            Some(_) => return None,
        };
        while let Ok(ChangeItem::Removal { room, epoch, first: time, .. }) = ChangeItem::decode(&mut items) {
            if !is_vault(room)
                && self.deletions.start.as_ref().is_none_or(|ledger| ledger.cursor_of(room) <= time)
            {
                let event = Event { time, epoch, seq: 0, kind: KIND_DELETION };
                self.admit(room, self.unseen(), commit).deletions.push_back(event);
                self.deletions.queued += 1;
                self.note_removal(room, commit);
                self.schedule(room);
            }
        }
        let (deletions, since) =
            (&mut self.deletions, position.since.time.max(position.next).get().saturating_add(1));
        let (op, known) = deletions.wanted?;
        (deletions.since, deletions.wanted) = (since, Some((op.max(commit), known.max(since))));
        if position.is_between_passes() {
            (deletions.read, deletions.start) = (Some(commit), None);
            deletions.wanted.take_if(|_| op <= commit);
            self.unblock();
        }
        Some(())
    }
}

/// A replica of an earlier version does not know the query.
fn lacks_stream(error: Option<ErrorCode>) -> bool {
    matches!(error, Some(ErrorCode::UpgradePending | ErrorCode::Malformed))
}

impl Sender<'_> {
    /// Makes the senders search for the events that the feed has skipped.
    pub(crate) fn rescan(&mut self) {
        let backlogs = self.webhooks.hooks.values_mut().filter_map(|hook| hook.backlog.as_mut());
        backlogs.for_each(|backlog| backlog.note_gap(self.upstream.feed.cursor()));
        self.upstream
            .reads
            .forget(|_, purpose| matches!(purpose, Purpose::Webhook(_, WebhookRead::ChangedRooms)));
    }

    /// Starts the reads that are due.
    pub(super) fn read_stream(&mut self, hook: u32) {
        while let Some(Hook { config, backlog: Some(backlog), .. }) = self.webhooks.hooks.get_mut(&hook)
            && backlog.paused_until.is_none()
        {
            let (tenant, deletions) = (config.tenant, &mut backlog.deletions);
            let changes = |scope, after| {
                Question::Changes(ChangesQuery { tenant, prefix: "", limit: PAGE, scope, after: Some(after) })
            };
            let has_space = deletions.queued < DELETIONS_MAX || !deletions.has_begun();
            let (read, question, floor) = match (&mut backlog.scan, deletions.wanted) {
                (Some(scan), _) if !scan.is_reading => {
                    scan.is_reading = true;
                    let question = match scan.next {
                        Next::Stream(position) => changes(Scope::FirstEntries, position),
                        Next::Slot(from) => {
                            Question::Rooms(RoomQuery::Changed { tenant, since: scan.since, from })
                        }
                    };
                    (WebhookRead::ChangedRooms, question, scan.floor)
                }
                (_, Some((op, _))) if !deletions.is_reading && has_space => {
                    deletions.is_reading = true;
                    (WebhookRead::Deletions, changes(Scope::Deletions, Position::before(deletions.since)), op)
                }
                _ => return,
            };
            if !self.read(hook, read, question, floor) {
                self.on_stream_answer(hook, read, None);
            }
        }
    }

    pub(super) fn on_stream_answer(&mut self, hook: u32, read: WebhookRead, answer: Option<Answer<'_>>) {
        let Some(Hook { control, backlog: Some(backlog), .. }) = self.webhooks.hooks.get_mut(&hook) else {
            return;
        };
        control.wants_stream |= answer.as_ref().is_some_and(|it| lacks_stream(it.head.error));
        let taken = if read == WebhookRead::Deletions {
            backlog.deletions.is_reading = false;
            answer.and_then(|answer| backlog.add_deletions(answer))
        } else {
            backlog.scan.iter_mut().for_each(|scan| scan.is_reading = false);
            answer.and_then(|answer| backlog.add_rooms(answer))
        };
        if taken.is_none() {
            backlog.paused_until = Some(self.env.now.mono.after(PAUSE));
        }
    }
}
