//! The *quote* of a report, which is its copy of the reported body, and the command that withdraws quotes.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use super::repair::admin_command;
use super::{PersonChange, REPORTS};
use crate::pool::Full;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::rooms::{Action, Subject, flag};

/// The start of a quote in a report's body. No JSON string can contain it.
const QUOTE_START: &[u8] = br#","quote"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quote<'a> {
    pub(crate) room: &'a str,
    pub(crate) epoch: u64,
    /// The entry that has the quoted body.
    pub(crate) seq: u64,
    /// The message of that entry if it is an edit, and otherwise the entry itself.
    pub(crate) message: u64,
    pub(crate) author: &'a str,
    /// A JSON object, whose field is added to the report's body.
    pub(crate) object: &'a [u8],
}

impl<'a> Quote<'a> {
    pub(crate) fn added_to(&self, report: &[u8]) -> Option<Vec<u8>> {
        Some([report.strip_suffix(b"}")?, b",", self.object.strip_prefix(b"{")?].concat())
    }

    /// A stored report up to its quote. `None` if it has no quote.
    pub(crate) fn text_before(stored: &[u8]) -> Option<&[u8]> {
        stored.windows(QUOTE_START.len()).position(|part| part == QUOTE_START).map(|at| &stored[..at])
    }

    #[cold]
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_short(self.room.as_bytes())?;
        [self.epoch, self.seq, self.message].into_iter().try_for_each(|number| out.put_u64(number))?;
        out.put_short(self.author.as_bytes())?;
        out.put_long(self.object)
    }

    #[cold]
    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            room: fields.short_str()?,
            epoch: fields.u64()?,
            seq: fields.u64()?,
            message: fields.u64()?,
            author: fields.short_str()?,
            object: fields.long()?,
        })
    }
}

/// A command that erases one report with a quote of an entry. Repeat it, with a new salt, until it [is complete](Self::is_complete).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Withdrawal<'a> {
    /// The empty name stands for all entries of the command's user.
    pub room: &'a str,
    /// With the empty name, the edge's time in Unix nanoseconds.
    pub epoch: u64,
    /// With the empty name, the id of the user's deletion.
    pub seq: u64,
    pub salt: [u8; 16],
    /// Wipes the report from the disks at once.
    pub now: bool,
    /// Reports that are still in flight lose their quotes.
    pub bars_late_reports: bool,
}

impl<'a> Withdrawal<'a> {
    /// The room to whose shard it goes.
    pub const ROOM: &'static str = REPORTS;
    /// The first shard release that executes it.
    pub const RELEASE: u32 = 4;
    /// The `seq` of the refusal of a command whose sender has not promised a withdrawal.
    pub(crate) const REQUIRED: u64 = 1;

    #[must_use]
    pub fn is_complete(outcome: &Outcome) -> bool {
        outcome.seq == 0
    }

    pub(crate) fn age_of_deletion(&self) -> Option<RangeInclusive<u64>> {
        self.room.is_empty().then_some(self.seq..=self.epoch)
    }

    pub(crate) fn action(self, tenant: TenantId, user: &'a str) -> Action<'a> {
        Action::Person(Subject { tenant, room: REPORTS, user }, PersonChange::Withdraw(self))
    }

    #[must_use]
    pub fn command(self, tenant: TenantId, user: &'a str) -> Vec<u8> {
        admin_command(self.action(tenant, user), None)
    }

    pub(super) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_short(self.room.as_bytes())?;
        out.put_u64(self.epoch)?;
        out.put_u64(self.seq)?;
        out.put(&self.salt)?;
        out.put(&[self.now.into(), self.bars_late_reports.into()])
    }

    pub(super) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            room: fields.short_str()?,
            epoch: fields.u64()?,
            seq: fields.u64()?,
            salt: fields.array()?,
            now: flag(fields)?,
            bars_late_reports: flag(fields)?,
        })
    }
}
