//! The `retention` checker (I47, I49). A message is removed only when a rule in
//! force at the time allows it, and is not served for longer than the current rule and the documented slack
//! allow (`docs/internals/storage/retention.md`).
//!
//! The shard's time is not observable, but it is bounded: no later than the latest executed entry, and no
//! earlier than the newest message of the room that a page describes. A rule change takes effect at some
//! point between its request and its reply, so either rule may apply during that interval.

use std::collections::BTreeMap;
use std::time::Duration;

use io_sim::observe::history::{Final, Observation, SeenMessage, Violation, What};
use io_sim::workload::tenants;

use crate::checkers::{Checker, Setup, violated};

const NAME: &str = "retention";

/// Expiry may be late by the maximum age divided by this. Simulated rooms keep six time marks, of which four
/// are relied on.
const PARTS: u32 = 4;
/// After a rule change, expiry may also be late by the room's lifetime divided by this: two of those parts,
/// because existing time marks may be twice as far apart.
const OF_LIFE: u32 = 2;
/// The shard counts in whole seconds, so the slack is at least one second.
const SECOND: Duration = Duration::from_secs(1);
/// The limit that keeps everything. Zero means unset: the tenant's or shard's rule applies.
const FOREVER: u32 = u32::MAX;

/// A retention rule: the number of messages to keep, and their maximum age in seconds.
#[derive(Clone, Copy, Debug, Default)]
struct Rule {
    messages: u32,
    age_s: u32,
}

impl Rule {
    fn or(self, above: Self) -> Self {
        let or = |rule: u32, above| if rule == 0 { above } else { rule };
        Self { messages: or(self.messages, above.messages), age_s: or(self.age_s, above.age_s) }
    }

    fn most(self) -> Option<u64> {
        Some(self.messages).filter(|most| !matches!(*most, 0 | FOREVER)).map(u64::from)
    }

    fn age(self) -> Option<Duration> {
        let age = Some(self.age_s).filter(|age| !matches!(*age, 0 | FOREVER));
        age.map(|age| Duration::from_secs(age.into()))
    }
}

/// The rules between two changes. Times are log timestamps.
#[derive(Clone, Debug, Default)]
struct Period {
    /// By the qualifier of the tenant's rooms, which is empty for the first tenant.
    tenants: BTreeMap<String, Rule>,
    rooms: BTreeMap<String, Rule>,
    /// The time from which they are certainly in force. `None` while the change is unconfirmed.
    since: Option<Duration>,
    /// The time from which they are certainly no longer in force.
    until: Option<Duration>,
}

#[derive(Debug)]
pub struct Retention {
    shard: Rule,
    /// Whether there is nothing to check, because no age limit is set and no rule changes.
    idle: bool,
    periods: Vec<Period>,
    /// Message timestamps, by room and sequence number.
    published_at: BTreeMap<String, BTreeMap<u64, Duration>>,
    /// The timestamp of the first executed entry.
    first: Option<Duration>,
    latest: Duration,
}

impl Retention {
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self {
            shard: Rule { messages: setup.room_messages, age_s: setup.room_age_s },
            idle: setup.room_age_s == 0 && !setup.rules_change,
            periods: vec![Period { since: Some(Duration::ZERO), ..Period::default() }],
            published_at: BTreeMap::new(),
            first: None,
            latest: Duration::ZERO,
        }
    }

    fn note_message(&mut self, message: &SeenMessage) {
        if !self.published_at.contains_key(&message.room) {
            self.published_at.insert(message.room.clone(), BTreeMap::new());
        }
        let room = self.published_at.get_mut(&message.room).expect("inserted above");
        room.insert(message.seq, Duration::from_nanos(message.time));
    }

    fn published_at(&self, room: &str, seq: u64) -> Option<Duration> {
        self.published_at.get(room)?.get(&seq).copied()
    }

    fn rule(&self, period: &Period, room: &str) -> Rule {
        let tenant = period.tenants.get(qualifier(room)).copied().unwrap_or_default();
        period.rooms.get(room).copied().unwrap_or_default().or(tenant).or(self.shard)
    }

    /// Records a requested rule change, which may be in force from now on.
    fn asked(&mut self, room: &str, messages: Option<u32>, age_s: Option<u32>) {
        let mut next = self.periods.last().cloned().unwrap_or_default();
        (next.since, next.until) = (None, None);
        let rules = if qualifier(room) == room { &mut next.tenants } else { &mut next.rooms };
        let rule = rules.entry(room.into()).or_default();
        rule.messages = messages.unwrap_or(rule.messages);
        rule.age_s = age_s.unwrap_or(rule.age_s);
        self.periods.push(next);
    }

    fn answered(&mut self, time: Option<u64>) {
        match (time.map(Duration::from_nanos), &mut self.periods[..]) {
            (Some(time), [.., before, last]) => (before.until, last.since) = (Some(time), Some(time)),
            _ => drop(self.periods.pop()),
        }
    }

    /// An upper bound on the room's head at that time, from the messages seen.
    fn head_at(&self, room: &str, time: Duration) -> u64 {
        let later =
            self.published_at.get(room).and_then(|published| published.iter().find(|(_, at)| **at > time));
        later.map_or(u64::MAX, |(seq, _)| seq - 1)
    }

    /// Whether the rule of this period allows the message to be gone.
    fn may_be_gone(&self, period: &Period, (room, seq, head): (&str, u64, u64)) -> bool {
        let rule = self.rule(period, room);
        let by_number = rule.most().is_some_and(|most| {
            seq + most <= head && period.until.is_none_or(|end| seq + most <= self.head_at(room, end))
        });
        let end = period.until.unwrap_or(self.latest);
        // The timestamp of a message that no client saw is unknown.
        by_number
            || rule.age().is_some_and(|age| {
                self.published_at(room, seq).is_none_or(|published| published + age <= end)
            })
    }

    /// Checks a report that the room holds messages `first` to `head`.
    fn room(&self, room: &str, first: u64, head: u64) -> Result<(), Violation> {
        let gone = first.checked_sub(1).filter(|seq| *seq > 0);
        if let Some(seq) = gone.filter(|seq| {
            !self.periods.iter().rev().any(|period| self.may_be_gone(period, (room, *seq, head)))
        }) {
            let old = self
                .published_at(room, seq)
                .map_or(Duration::ZERO, |published| self.latest.saturating_sub(published));
            let rule = self.rule(self.periods.last().expect("there is always one"), room);
            return violated(
                NAME,
                format!("message {seq} of room {room} is gone after {old:?}, but the rule is {rule:?}"),
            );
        }
        self.is_not_late(room, first, head)
    }

    fn is_not_late(&self, room: &str, first: u64, head: u64) -> Result<(), Violation> {
        let period = self.periods.last().expect("there is always one");
        let Some(newest) = self.published_at(room, head) else { return Ok(()) };
        // The replica that answered has executed the newest message, and therefore any earlier rule change.
        let Some(since) = period.since.filter(|since| newest > *since) else { return Ok(()) };
        let rule = self.rule(period, room);
        if rule.most().is_some_and(|most| head + 1 > first + most) {
            return violated(
                NAME,
                format!("messages {first} to {head} of room {room} are served, but {rule:?} is in force"),
            );
        }
        let (Some(age), Some(oldest)) = (rule.age(), self.published_at(room, first)) else { return Ok(()) };
        let life = match self.first {
            Some(begins) if !since.is_zero() => since.saturating_sub(begins) / OF_LIFE,
            _ => Duration::ZERO,
        };
        let late = whole_seconds(age / PARTS + life).max(SECOND) + SECOND;
        let old = newest.saturating_sub(oldest);
        if first < head && old > age + late {
            return violated(
                NAME,
                format!("message {first} of room {room} is served after {old:?}, but expires after {age:?}"),
            );
        }
        Ok(())
    }
}

/// The part of a room's name that names its tenant.
fn qualifier(room: &str) -> &str {
    &room[..room.len() - tenants::split(room).1.len()]
}

/// Rounds up to whole seconds.
fn whole_seconds(time: Duration) -> Duration {
    let more = u64::from(time.subsec_nanos() > 0);
    Duration::from_secs(time.as_secs() + more)
}

impl Checker for Retention {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        if self.idle {
            return Ok(());
        }
        match &seen.what {
            What::Executed { time, .. } => {
                let time = Duration::from_nanos(*time);
                self.first.get_or_insert(time);
                self.latest = self.latest.max(time);
            }
            What::Retains { room, messages, age_s } => self.asked(room, *messages, *age_s),
            What::Retained { time } => self.answered(*time),
            What::Delivered { message, .. } => self.note_message(message),
            What::HistoryRead { room, first, head, messages, .. } => {
                messages.iter().for_each(|message| self.note_message(message));
                return self.room(room, *first, *head);
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        if self.idle {
            return Ok(());
        }
        for room in end.replicas.iter().flat_map(|replica| &replica.rooms) {
            room.messages.iter().for_each(|message| self.note_message(message));
            self.room(&room.room, room.first, room.head)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    const ROOM: &str = "general";

    /// The valid history with its three messages at these times, in seconds.
    fn with_times(times: [u64; 3]) -> Case {
        let mut case = Case::valid();
        let time = move |message: &mut SeenMessage| {
            message.time = times[usize::try_from(message.seq - 1).expect("three")] * 1_000_000_000;
        };
        case.change_with_chain(time);
        case.change(|what| {
            if let What::Executed { time, .. } = what {
                *time = times[2] * 1_000_000_000;
            }
        });
        case
    }

    /// Makes the page report that the room starts at message 3.
    fn begins_late(case: &mut Case) {
        case.change(|what| {
            if let What::HistoryRead { first, messages, .. } = what {
                (*first, *messages) = (3, messages.split_off(2));
            }
        });
    }

    #[test]
    fn expired_messages_may_be_removed() {
        let mut case = with_times([1, 2, 4]);
        begins_late(&mut case);
        assert_eq!(case.verdict::<Retention>(), Ok(()));
    }

    #[test]
    fn an_early_removal_is_found() {
        let mut case = with_times([1, 3, 4]);
        begins_late(&mut case);
        let sentence =
            "message 2 of room general is gone after 1s, but the rule is Rule { messages: 0, age_s: 2 }";
        case.violates::<Retention>(sentence);
    }

    /// The same, but a rule that allows the removal is requested, and perhaps confirmed, before the read.
    #[test]
    fn a_removal_under_a_possibly_active_rule_passes() {
        for (messages, age_s) in [(Some(1), None), (None, Some(1))] {
            for answer in [None, Some(What::Retained { time: Some(4_500_000_000) })] {
                let mut case = with_times([1, 3, 4]);
                begins_late(&mut case);
                let is_read = |what: &What| matches!(what, What::HistoryRead { .. });
                case.insert_before(is_read, What::Retains { room: ROOM.into(), messages, age_s });
                answer.into_iter().for_each(|answer| case.insert_before(is_read, answer));
                assert_eq!(case.verdict::<Retention>(), Ok(()));
            }
        }
    }

    #[test]
    fn a_removal_under_a_refused_or_foreign_rule_is_found() {
        for (room, answer) in [(ROOM, Some(What::Retained { time: None })), ("another", None)] {
            let mut case = with_times([1, 3, 4]);
            begins_late(&mut case);
            let is_read = |what: &What| matches!(what, What::HistoryRead { .. });
            case.insert_before(is_read, What::Retains { room: room.into(), messages: Some(1), age_s: None });
            answer.into_iter().for_each(|answer| case.insert_before(is_read, answer));
            case.violates::<Retention>(
                "message 2 of room general is gone after 1s, but the rule is Rule { messages: 0, age_s: 2 }",
            );
        }
    }

    #[test]
    fn messages_beyond_an_active_rules_limit_are_found() {
        let mut case = with_times([1, 2, 4]);
        let is_read = |what: &What| matches!(what, What::HistoryRead { .. });
        case.insert_before(is_read, What::Retains { room: String::new(), messages: Some(2), age_s: None });
        assert_eq!(case.verdict::<Retention>(), Ok(()), "perhaps it is not in force yet");
        case.insert_before(is_read, What::Retained { time: Some(3_000_000_000) });
        case.violates::<Retention>(
            "messages 1 to 3 of room general are served, but Rule { messages: 2, age_s: 2 } is in force",
        );
    }

    #[test]
    fn a_message_served_long_after_its_expiry_is_found() {
        assert_eq!(with_times([1, 3, 5]).verdict::<Retention>(), Ok(()));
        let case = with_times([1, 3, 6]);
        case.violates::<Retention>("message 1 of room general is served after 5s, but expires after 2s");
    }
}
