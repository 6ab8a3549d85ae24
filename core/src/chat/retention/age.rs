//! Retention by age.
//!
//! Age is measured by the *shard clock*: the time, in whole seconds, of the last command that had an effect.
//! Each room tracks message ages with a fixed number of *marks*, (time, sequence) pairs stored in a forest row.
//!
//! ```text
//!  a room, newest mark first:   (until 90, from 7)   (until 60, from 5)   (until 30, from 1)
//!  messages   1 2 3 4  | 5 6   | 7 8 9
//!  time       3 .. 29  | 31 55 | 72 .. 88          messages 5 and 6 were published before 60
//! ```
//!
//! A mark's messages expire once `until` plus the maximum age has passed: never early, and late by at most the
//! mark's width. The width is a fraction of the maximum age, chosen so that the marks suffice. A room without
//! an age rule uses the same fraction of its lifetime. If the marks still run out (the rule was changed), two
//! neighbors are merged.

use core::cmp::Reverse;

use super::seconds;
use crate::chat::ids::RoomId;
use crate::chat::tables::{self, Counters, Mark, Row as _, number};
use crate::chat::{Chat, SECOND};
use crate::types::TenantId;
use crate::wire::codec::Malformed;

impl Chat {
    /// The first message that may be younger than `age_s`, or zero if no mark has expired. For evicted marks it is an
    /// upper bound.
    pub(super) fn first_since(&self, id: RoomId, age_s: u32, end: u64, clock: u32) -> u64 {
        let now = u64::from(clock);
        let mut from = end;
        for mark in tables::marks_or_stub(&self.forest, id).iter() {
            let until = mark.until.get();
            if until == 0 {
                break;
            }
            if u64::from(until) + u64::from(age_s) <= now {
                return from;
            }
            from = mark.from.get();
        }
        0
    }

    /// An upper bound on the time of a room's newest entry, in Unix nanoseconds.
    pub(in crate::chat) fn latest_time(&self, id: RoomId) -> u64 {
        let newest = (self.retention.marks > 0).then(|| tables::newest_mark(&self.forest, id));
        let until = newest.map(|mark| u64::from(mark.until.get()) * SECOND).filter(|until| *until > 0);
        until.unwrap_or(u64::MAX).max(Counters::at(&self.forest, 0).frozen_until())
    }

    /// The upper bound that the marks give for an entry's time, in Unix nanoseconds, for the simulator. `None` if the
    /// shard keeps marks and none covers the entry.
    #[doc(hidden)]
    #[must_use]
    pub fn marked_until(&self, tenant: TenantId, room: &str, seq: u64) -> Option<u64> {
        if self.retention.marks == 0 {
            return Some(u64::MAX);
        }

        let id = self.rooms.find(&self.forest, tenant, room)?;
        let position = self.base(id).saturating_add(seq);
        let mark =
            *tables::marks(&self.forest, id).iter().find(|it| (1..=position).contains(&it.from.get()))?;
        Some((u64::from(mark.until.get()) * SECOND).max(Counters::at(&self.forest, 0).frozen_until()))
    }

    /// Records a message's time in the room's marks. Call [`Self::cut_off`] first.
    pub(in crate::chat) fn mark(&mut self, id: RoomId, seq: u64, time: u64) {
        if self.retention.marks == 0 {
            return;
        }

        let now = seconds(time);
        if tables::newest_mark(&self.forest, id).until.get() > now {
            return;
        }

        let marks = tables::marks(&self.forest, id);
        let life =
            marks.iter().rev().find(|mark| mark.until.get() > 0).map_or(0, |mark| now - mark.until.get());
        let width = self.retention.width(self.policy(id).oldest_s(), life);
        let first = self.forest.first(number(&self.forest, id));
        let mark = Mark { until: now.saturating_add(width).into(), from: seq.into() };

        put_mark(tables::marks_mut(&mut self.forest, id), mark, first);
    }

    /// Sets the clock back. Messages with later times count as published now, and expired ones stay removed.
    pub(in crate::chat) fn set_retention_back(&mut self, time: u64) {
        let now = seconds(time);
        let has_marks = self.retention.marks > 0;
        for id in self.rooms.ids().take_while(|_| has_marks) {
            self.cut_off(id);
            let later = tables::marks(&self.forest, id).iter().take_while(|it| it.until.get() > now).count();
            if let Some(merged) = later.checked_sub(1) {
                let marks = tables::marks_mut(&mut self.forest, id);
                marks[..merged].fill(Mark { until: 0.into(), from: 0.into() });
                marks.rotate_left(merged);
                marks[0].until = now.saturating_add(1).into();
            }
        }

        self.retention.clock = self.retention.clock.min(now);
        self.retention.write_clock(&mut self.forest);
    }

    /// Validates a room's rules and marks from a checkpoint.
    pub(in crate::chat) fn restore_retention(&mut self, id: RoomId) -> Result<(), Malformed> {
        if self.retention.marks == 0 {
            return Ok(());
        }

        self.retention.rooms += u32::from(!tables::policy(&self.forest, id).is_empty());
        if self.forest.is_evicted(tables::RETENTION, id.0) {
            return Ok(());
        }

        let marks = tables::marks(&self.forest, id);
        let used = marks.iter().position(|mark| mark.until.get() == 0).unwrap_or(marks.len());
        let (used, free) = marks.split_at(used);
        let descends = used.is_sorted_by(|newer, older| {
            newer.until.get() > older.until.get() && newer.from.get() > older.from.get()
        });
        let head = self.room_row(id).head;
        let are_there = used.iter().all(|mark| (1..=head).contains(&mark.from.get()));
        let are_free = free.iter().all(|mark| mark.from.get() == 0);

        if descends && are_there && are_free { Ok(()) } else { Err(Malformed) }
    }
}

/// Prepends a mark. If the array is full, drops the marks that cover no retained message. If there are none,
/// merges the two neighbors with the shortest combined span, preferring the oldest on a tie.
fn put_mark(marks: &mut [Mark], mark: Mark, first: u64) {
    let last = marks.len() - 1;
    if marks[last].until.get() > 0 {
        let begins_next = |at: usize| if at == 0 { mark.from.get() } else { marks[at - 1].from.get() };
        let left = (0..=last).take_while(|at| begins_next(*at) > first).count();
        if left > last {
            let until = |at: usize| marks[at].until.get();
            let span = |joined: usize| until(joined - 1) - until((joined + 1).min(last));
            let joined = (1..=last).min_by_key(|at| (span(*at), Reverse(*at))).expect("there are several");
            marks[joined - 1].from = marks[joined].from;
            marks.copy_within(joined + 1.., joined);
        } else {
            marks[left..].fill(Mark { until: 0.into(), from: 0.into() });
        }
    }

    marks.copy_within(..last, 1);
    marks[0] = mark;
}
