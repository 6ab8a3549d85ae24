//! The progress of one room on a link.
//!
//! Invariant: a position is confirmed only if the destination has reported it, and the source has it in its copy.

use alloc::string::String;
use core::time::Duration;

use tigerchat_protocol::errors::ErrorCode;

use crate::frames::{Failure, Reply};
use crate::output::Side;

/// Each confirmation is a write, so a busy room makes one in this time.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A room counts as blocked after this many temporary refusals without progress.
const FAILURES_MAX: u32 = 8;

/// A command for a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// With the position after which it reads.
    Export(Option<String>),
    /// A batch of entries that ends at this position, and the time of its export if it reaches the head.
    Import(String, Option<Duration>),
    /// A batch that asks for the position, and one that announces the end of the room.
    Probe,
    Announce,
    Confirm(String),
    /// The export and the import that tell the source of such an end.
    ExportBack,
    ImportBack,
}

impl Call {
    pub(crate) fn side(&self) -> Side {
        match self {
            Self::Export(_) | Self::Confirm(_) | Self::ImportBack => Side::Source,
            Self::Import(..) | Self::Probe | Self::Announce | Self::ExportBack => Side::Destination,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Backoff {
    pub(crate) until: Duration,
    failures: u32,
    /// The code of the refusal that was reported.
    pub(crate) blocked: Option<u32>,
}

impl Backoff {
    /// Returns whether the failure is to be reported.
    pub(crate) fn fail(&mut self, now: Duration, failure: &Failure) -> bool {
        let pause = PAUSE_MIN * (1 << self.failures.min(FAILURES_MAX));
        self.until = now + pause.max(Duration::from_millis(failure.retry_after_ms)).min(PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        let has_ended = matches!(
            ErrorCode::from_code(failure.code),
            Some(ErrorCode::RoomDeleted | ErrorCode::RegionDetached)
        );
        let is_blocked = self.failures >= FAILURES_MAX || !(failure.temporary || has_ended);
        is_blocked && self.blocked.replace(failure.code) != Some(failure.code)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Room {
    /// The replies to commands with lower ids are obsolete.
    pub(crate) valid_from: u64,
    pub(crate) backoff: Backoff,
    pub(crate) behind_since: Option<Duration>,
    /// Its place in the link's schedule.
    pub(crate) due: Option<Duration>,
    /// The source may have entries after `sent`.
    has_news: bool,
    /// The end of the last batch that was sent. Without it, the destination must be asked.
    sent: Option<String>,
    /// The destination must be asked before a confirmation, as when another relay has sent the last batch.
    is_doubtful: bool,
    /// The destination has reported `sent` since the last confirmation.
    is_fresh: bool,
    must_export_back: bool,
    has_ended: bool,
    /// An export, or the step that decides on the next one, is in flight.
    is_reading: bool,
    imports: u32,
    is_confirming: bool,
    unconfirmed: Option<String>,
    confirm_at: Duration,
}

impl Room {
    pub(crate) fn note_news(&mut self, now: Duration) {
        (self.has_news, self.has_ended) = (true, false);
        self.behind_since.get_or_insert(now);
    }

    /// Gives up all that is in flight.
    pub(crate) fn restart(&mut self, now: Duration, next_id: u64) {
        let (backoff, Self { behind_since, due, confirm_at, .. }) =
            (core::mem::take(&mut self.backoff), &*self);
        *self = Self {
            valid_from: next_id,
            backoff,
            behind_since: *behind_since,
            due: *due,
            confirm_at: *confirm_at,
            ..Self::default()
        };
        self.note_news(now);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.next_due().is_none() && !self.is_reading && !self.is_confirming && self.imports == 0
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended && self.is_idle()
    }

    fn may_read(&self) -> bool {
        self.has_news && !self.is_reading
    }

    fn may_confirm(&self) -> bool {
        !self.is_confirming && (self.unconfirmed.is_some() || (self.is_doubtful && !self.is_reading))
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        let due = if self.may_read() {
            Some(Duration::ZERO)
        } else {
            self.may_confirm().then_some(self.confirm_at)
        };
        due.map(|due| due.max(self.backoff.until))
    }

    /// Begins the command that is due.
    pub(crate) fn begin(&mut self, now: Duration) -> Call {
        if self.may_confirm() && self.confirm_at <= now {
            if let Some(position) = self.unconfirmed.take() {
                (self.is_confirming, self.confirm_at) = (true, now + CONFIRM_EVERY);
                self.is_fresh = false;
                return Call::Confirm(position);
            }
            (self.sent, self.is_doubtful, self.confirm_at) = (None, false, now + CONFIRM_EVERY);
        }
        (self.is_reading, self.has_news) = (true, false);
        if self.must_export_back { Call::ExportBack } else { Call::Export(self.sent.clone()) }
    }

    /// Takes a reply. Returns the command to which its batch goes.
    pub(crate) fn on_reply(
        &mut self,
        (now, next_id): (Duration, u64),
        call: Call,
        reply: &Reply,
    ) -> Option<Call> {
        match call {
            Call::Export(_) => return self.on_export(now, reply),
            Call::ExportBack => return Some(Call::ImportBack),
            Call::ImportBack => self.restart(now, next_id),
            Call::Probe => {
                (self.sent, self.is_reading, self.has_news) = (reply.position.clone(), false, true);
                (self.is_doubtful, self.is_fresh) = (false, true);
            }
            Call::Announce => self.end(),
            Call::Confirm(_) => self.is_confirming = false,
            Call::Import(end, exported_at) => {
                self.end_import(exported_at.filter(|_| reply.position.as_ref() == Some(&end)));
                if reply.position != Some(end) {
                    self.restart(now, next_id);
                    self.sent.clone_from(&reply.position);
                }
                (self.unconfirmed, self.is_doubtful, self.is_fresh) = (reply.position.clone(), false, true);
            }
        }
        None
    }

    fn on_export(&mut self, now: Duration, reply: &Reply) -> Option<Call> {
        let Some(position) = reply.position.clone() else {
            return Some(if reply.more { Call::Probe } else { Call::Announce });
        };
        (self.is_reading, self.has_news) = (false, self.has_news || reply.more);
        if reply.batch.is_some() {
            (self.sent, self.imports) = (Some(position.clone()), self.imports + 1);
            return Some(Call::Import(position, (!reply.more).then_some(now)));
        }
        if self.imports == 0 && !self.is_doubtful {
            self.unconfirmed = (reply.lag > 0 && self.is_fresh).then_some(position);
            self.is_doubtful = reply.lag > 0 && !self.is_fresh;
        }
        None
    }

    fn end_import(&mut self, exported_at: Option<Duration>) {
        (self.imports, self.backoff) = (self.imports - 1, Backoff::default());
        self.behind_since = exported_at.or(self.behind_since);
    }

    fn end(&mut self) {
        (self.sent, self.unconfirmed, self.is_doubtful) = (None, None, false);
        (self.is_reading, self.has_ended) = (false, !self.has_news);
    }

    /// Takes a refusal. Returns whether it is a failure, and not an ordinary step.
    pub(crate) fn on_refusal(&mut self, (now, next_id): (Duration, u64), call: &Call, code: u32) -> bool {
        let kind = ErrorCode::from_code(code);
        match (call, kind) {
            (Call::Export(_), Some(ErrorCode::RoomUnknown)) => self.end(),
            (Call::Import(_, exported_at), Some(ErrorCode::ImportReplayed)) => {
                self.end_import(*exported_at);
                self.is_doubtful = true;
            }
            (Call::Import(..), Some(ErrorCode::ImportMisplaced))
            | (Call::Confirm(_) | Call::ExportBack, Some(ErrorCode::RoomUnknown)) => {
                self.restart(now, next_id);
            }
            _ => {
                self.restart(now, next_id);
                self.must_export_back = matches!(
                    (call, kind),
                    (
                        Call::Import(..) | Call::Probe,
                        Some(ErrorCode::RoomDeleted | ErrorCode::RegionDetached)
                    )
                );
                return true;
            }
        }
        false
    }
}
