//! The `pages` checker (I45). A history page is a contiguous slice of a room or thread at the requested
//! position, and reports correctly whether there is more at each end. Replies are numbered 1, 2, 3, ... under
//! their parent, in room order.
//!
//! The model is a list. A page's internal consistency is checked on arrival. Its omissions and time range are
//! checked against the final history, as far back as that is retained.

use std::collections::BTreeMap;
use std::sync::Arc;

use io_sim::observe::history::{Asked, CallId, Ends, Final, Observation, SeenMessage, Violation, Way, What};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::Key;

use crate::checkers::ledger::{FinalHistory, Place};
use crate::checkers::{Checker, violated};

const NAME: &str = "pages";

#[derive(Debug, Default)]
pub struct Pages {
    asked: BTreeMap<CallId, (String, Asked)>,
    /// The requested parent of each message, by key, room and author.
    parents: BTreeMap<(Key, String, String), u64>,
    read: Vec<Page>,
    gone: Vec<(CallId, String, Asked)>,
}

/// A page that a client received.
#[derive(Debug)]
struct Page {
    call: CallId,
    room: String,
    asked: Asked,
    first: u64,
    head: u64,
    ends: Ends,
    /// The positions of its first and last message.
    piece: Option<(u64, u64)>,
}

/// A room or thread in the final history, by position.
type Line<'a> = BTreeMap<u64, &'a SeenMessage>;

impl Checker for Pages {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { room, author, key, parent, .. } => {
                // A key is sent with another parent only once its message is stored.
                self.parents.entry((*key, room.clone(), author.clone())).or_insert(*parent);
                Ok(())
            }
            What::HistoryCalled { call, room, asked, .. } => {
                self.asked.insert(*call, (room.clone(), *asked));
                Ok(())
            }
            What::Refused { call, error, .. } => match self.asked.remove(call) {
                Some((room, asked)) => self.refused(*call, room, asked, *error),
                None => Ok(()),
            },
            What::HistoryRead { call, first, head, ends, messages, .. } => {
                let Some((room, asked)) = self.asked.remove(call) else { return Ok(()) };
                let (first, head, ends) = (*first, *head, *ends);
                let of = |message: &Arc<SeenMessage>| position(&asked, message);
                let piece = messages.first().map(of).zip(messages.last().map(of));
                let page = Page { call: *call, room, asked, first, head, ends, piece };
                page.check_contiguous(messages)?;
                page.check_position(messages)?;
                page.check_ends()?;
                self.read.push(page);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let history = FinalHistory::of(end);
        let mut lines: BTreeMap<(&str, u64), Line<'_>> = BTreeMap::new();
        for room in history.rooms() {
            for message in &room.messages {
                self.check_parent(message)?;
                lines.entry((&room.room, 0)).or_default().insert(message.seq, message);
                if message.parent > 0 {
                    let thread = lines.entry((&room.room, message.parent)).or_default();
                    if thread.insert(message.thread_seq, message).is_some() {
                        return wrong_number(message);
                    }
                } else if message.thread_seq > 0 {
                    return wrong_number(message);
                }
            }
        }
        lines
            .iter()
            .filter(|((_, parent), _)| *parent > 0)
            .try_for_each(|((_, parent), line)| numbers_ascend(*parent, line, &history))?;
        let nothing = Line::new();
        for page in &self.read {
            let line = lines.get(&(page.room.as_str(), page.asked.thread)).unwrap_or(&nothing);
            page.check_time_range(line)?;
            page.check_thread_ends(line, &history)?;
        }
        for (CallId(call), room, asked) in &self.gone {
            let at = match asked.way {
                Way::From(at) | Way::Before(at) | Way::Around(at) if asked.thread == 0 => at,
                Way::From(_) | Way::Before(_) | Way::Around(_) => continue,
                _ => asked.thread,
            };
            if let Place::Held(_) = history.at(room, at) {
                return violated(
                    NAME,
                    format!("call {call}: message {at} of room {room} was reported gone, but exists"),
                );
            }
        }
        Ok(())
    }
}

impl Pages {
    fn refused(
        &mut self,
        call: CallId,
        room: String,
        asked: Asked,
        error: ErrorCode,
    ) -> Result<(), Violation> {
        let has_place = matches!(asked.way, Way::From(1..) | Way::Before(_) | Way::Around(_));
        let is_fit = match error {
            ErrorCode::PositionGone => has_place || asked.thread > 0,
            ErrorCode::PositionAhead => has_place,
            ErrorCode::ParentUnknown => asked.thread > 0,
            ErrorCode::RangeEmpty => matches!(asked.way, Way::Between(since, until) if until <= since),
            _ => false,
        };
        if !is_fit {
            return violated(NAME, format!("{asked:?} of room {room} was rejected: {}", error.entry().name));
        }
        if error == ErrorCode::PositionGone {
            self.gone.push((call, room, asked));
        }
        Ok(())
    }

    fn check_parent(&self, message: &SeenMessage) -> Result<(), Violation> {
        let scope = (message.key, message.room.clone(), message.author.clone());
        match self.parents.get(&scope) {
            Some(parent) if *parent != message.parent => {
                let (seq, room, of) = (message.seq, &message.room, message.parent);
                violated(NAME, format!("message {seq} of room {room} replies to {of}, expected {parent}"))
            }
            _ => Ok(()),
        }
    }
}

fn position(asked: &Asked, message: &SeenMessage) -> u64 {
    if asked.thread > 0 { message.thread_seq } else { message.seq }
}

/// How many messages of an `Around` page precede the anchor.
fn older_of(limit: u32) -> u64 {
    u64::from(limit / 2)
}

impl Page {
    /// The first and last existing position.
    fn bounds(&self) -> (u64, u64) {
        self.ends.thread.unwrap_or((self.first, self.head))
    }

    fn fault(&self, what: impl std::fmt::Display) -> Result<(), Violation> {
        let Self { call: CallId(call), room, asked, piece, .. } = self;
        let (low, high) = self.bounds();
        violated(
            NAME,
            format!("call {call}: {asked:?} of room {room} ({low} to {high}) returned {piece:?}: {what}"),
        )
    }

    fn check_contiguous(&self, messages: &[Arc<SeenMessage>]) -> Result<(), Violation> {
        if self.ends.thread.is_some() != (self.asked.thread > 0) {
            return self.fault("the page confuses room and thread");
        }
        let (low, high) = self.bounds();
        let begin = messages.first().map_or(low, |message| position(&self.asked, message));
        for (message, expected) in messages.iter().zip(begin..) {
            let at = position(&self.asked, message);
            let is_in = (low..=high).contains(&at) && (self.first..=self.head).contains(&message.seq);
            if at != expected || !is_in || (self.asked.thread > 0 && message.parent != self.asked.thread) {
                return self.fault(format_args!("it holds {at}, expected {expected}"));
            }
        }
        let is_sorted = messages.is_sorted_by(|one, next| one.seq < next.seq);
        if messages.len() > self.asked.limit as usize || !is_sorted {
            return self.fault("it is too long or out of order");
        }
        Ok(())
    }

    fn check_position(&self, messages: &[Arc<SeenMessage>]) -> Result<(), Violation> {
        let (low, high) = self.bounds();
        let (newer, older) =
            (u64::from(self.asked.limit) - older_of(self.asked.limit), older_of(self.asked.limit));
        let is_right = match (self.asked.way, self.piece) {
            (Way::Newest | Way::From(0), None) => low > high,
            (Way::Newest | Way::From(0), Some((_, last))) => last == high,
            (Way::From(at), None) => at == high + 1,
            (Way::From(at), Some((first, _))) => first == at,
            (Way::Before(at), None) => at == low,
            (Way::Before(at), Some((_, last))) => last + 1 == at,
            (Way::Around(_), None) => false,
            (Way::Around(at), Some((first, last))) => {
                (first..=last).contains(&at) && at - first <= older && last - at < newer
            }
            (Way::Since(_) | Way::Between(..) | Way::Until(_), _) => true,
        };
        if !is_right {
            return self.fault("it is at the wrong position");
        }
        let (since, until) = self.times();
        let is_in_time = |message: &Arc<SeenMessage>| (since..until).contains(&message.time);
        if messages.iter().all(is_in_time) {
            Ok(())
        } else {
            self.fault("a message is outside the time range")
        }
    }

    /// The requested time range: inclusive start, exclusive end.
    fn times(&self) -> (u64, u64) {
        match self.asked.way {
            Way::Since(since) => (since, u64::MAX),
            Way::Between(since, until) => (since, until),
            Way::Until(until) => (0, until),
            _ => (0, u64::MAX),
        }
    }

    fn check_ends(&self) -> Result<(), Violation> {
        let ((low, high), Ends { older, newer, .. }) = (self.bounds(), self.ends);
        let is_nonempty = low <= high;
        let (expected_older, expected_newer) = match (self.asked.way, self.piece) {
            // Only the final history shows where an empty time range falls.
            (Way::Between(..), None) => return Ok(()),
            (Way::Between(..), Some((first, _))) => (first > low, newer),
            (_, Some((first, last))) => (first > low, last < high),
            (Way::Before(_) | Way::Until(_), None) => (false, is_nonempty),
            (_, None) => (is_nonempty, false),
        };
        if (older, newer) != (expected_older, expected_newer) {
            return self.fault(format_args!("it reports older: {older}, newer: {newer}"));
        }
        Ok(())
    }

    /// Checks that the page omits no message in the time range at its anchored end, and that `newer` is
    /// right.
    fn check_time_range(&self, line: &Line<'_>) -> Result<(), Violation> {
        let (low, high) = self.bounds();
        let (since, until) = self.times();
        let is_in_time =
            |at: u64| line.get(&at).is_some_and(|message| (since..until).contains(&message.time));
        let missed = match (self.asked.way, self.piece) {
            (Way::Since(_) | Way::Between(..) | Way::Until(_), None) => {
                line.range(low..=high.max(low)).map(|(at, _)| *at).find(|at| *at <= high && is_in_time(*at))
            }
            (Way::Since(_), Some((first, _))) => Some(first - 1).filter(|at| *at >= low && is_in_time(*at)),
            (Way::Between(..), Some((first, last))) => {
                let next = last + 1;
                let continues = next <= high && is_in_time(next);
                if next <= high && line.contains_key(&next) && continues != self.ends.newer {
                    return self.fault(format_args!("it reports newer: {}", self.ends.newer));
                }
                Some(first - 1).filter(|at| *at >= low && is_in_time(*at))
            }
            (Way::Until(_), Some((_, last))) => Some(last + 1).filter(|at| *at <= high && is_in_time(*at)),
            _ => None,
        };
        match missed {
            Some(at) => self.fault(format_args!("it omits {at}")),
            None => Ok(()),
        }
    }

    /// Checks that the thread's bounds cover all replies up to the room head that the page reported.
    fn check_thread_ends(&self, line: &Line<'_>, history: &FinalHistory<'_>) -> Result<(), Violation> {
        let Some((first, last)) = self.ends.thread else { return Ok(()) };
        let is_held = matches!(history.at(&self.room, self.asked.thread), Place::Held(_));
        let known = line.iter().rev().find(|(_, message)| message.seq <= self.head);
        match known {
            Some((at, _)) if *at != last => {
                return self.fault(format_args!("its thread ends at {last}, but {at} existed"));
            }
            None if is_held && last != 0 => {
                return self.fault(format_args!("its thread ends at {last}, but had no replies"));
            }
            _ => {}
        }
        let is_left = |at: u64| line.get(&at).map(|message| message.seq >= self.first);
        if is_left(first) == Some(false) || first.checked_sub(1).and_then(is_left) == Some(true) {
            return self.fault("its thread starts at the wrong position");
        }
        Ok(())
    }
}

fn wrong_number(message: &SeenMessage) -> Result<(), Violation> {
    let SeenMessage { room, seq, thread_seq, parent, .. } = message;
    violated(
        NAME,
        format!("message {seq} of room {room} is wrongly numbered as reply {thread_seq} to message {parent}"),
    )
}

/// Checks that replies are numbered without gaps in room order, from 1 if the parent is still retained.
fn numbers_ascend(parent: u64, line: &Line<'_>, history: &FinalHistory<'_>) -> Result<(), Violation> {
    let Some((begin, first)) = line.first_key_value() else { return Ok(()) };
    let begin = if let Place::Held(_) = history.at(&first.room, parent) { 1 } else { *begin };
    let mut before = parent;
    for ((at, message), expected) in line.iter().zip(begin..) {
        if *at != expected || message.seq <= before {
            return wrong_number(message);
        }
        before = message.seq;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    /// Messages 2 and 3 reply to message 1, and a user reads that thread.
    fn thread() -> Case {
        let mut case = Case::valid();
        let answers = |message: &mut Arc<SeenMessage>| {
            let message = Arc::make_mut(message);
            if message.seq > 1 {
                (message.parent, message.thread_seq) = (1, message.seq - 1);
            }
        };
        case.change(|what| match what {
            What::Published { parent, call: CallId(2..=3), .. } => *parent = 1,
            What::Delivered { message, .. } => answers(message),
            What::HistoryCalled { asked, .. } => asked.thread = 1,
            What::HistoryRead { messages, ends, .. } => {
                messages.iter_mut().for_each(answers);
                messages.remove(0);
                ends.thread = Some((1, 2));
            }
            _ => {}
        });
        for replica in &mut case.end.replicas {
            replica.rooms[0].messages.iter_mut().for_each(answers);
        }
        assert_eq!(case.verdict::<Pages>(), Ok(()));
        case
    }

    /// The valid history with a different page request.
    fn asked(way: Way, limit: u32, change: impl Fn(&mut Vec<Arc<SeenMessage>>, &mut Ends)) -> Case {
        let mut case = Case::valid();
        case.change(|what| match what {
            What::HistoryCalled { asked, .. } => (asked.way, asked.limit) = (way, limit),
            What::HistoryRead { messages, ends, .. } => change(messages, ends),
            _ => {}
        });
        case
    }

    #[test]
    fn valid_pages_of_all_kinds_pass() {
        let all = |_: &mut Vec<Arc<SeenMessage>>, _: &mut Ends| {};
        for way in [
            Way::Newest,
            Way::From(1),
            Way::Before(4),
            Way::Around(2),
            Way::Since(1_000),
            Way::Between(500, 3_001),
            Way::Until(3_001),
        ] {
            assert_eq!(asked(way, 4, all).verdict::<Pages>(), Ok(()), "{way:?}");
        }
        let last = |messages: &mut Vec<Arc<SeenMessage>>, ends: &mut Ends| {
            messages.drain(..2);
            ends.older = true;
        };
        assert_eq!(asked(Way::Newest, 1, last).verdict::<Pages>(), Ok(()));
        let none = |messages: &mut Vec<Arc<SeenMessage>>, ends: &mut Ends| {
            messages.clear();
            ends.older = true;
        };
        assert_eq!(asked(Way::From(4), 1, none).verdict::<Pages>(), Ok(()));
    }

    #[test]
    fn a_page_from_the_wrong_position_is_found() {
        let all = |_: &mut Vec<Arc<SeenMessage>>, _: &mut Ends| {};
        asked(Way::From(2), 4, all).violates::<Pages>("it is at the wrong position");
        asked(Way::Before(3), 4, all).violates::<Pages>("it is at the wrong position");
        asked(Way::Around(1), 4, all).violates::<Pages>("it is at the wrong position");
        asked(Way::Newest, 2, all).violates::<Pages>("it is too long");
        let older = |messages: &mut Vec<Arc<SeenMessage>>, _: &mut Ends| drop(messages.pop());
        asked(Way::Newest, 4, older).violates::<Pages>("it is at the wrong position");
    }

    #[test]
    fn a_page_of_another_time_and_one_that_misses_something_are_found() {
        let all = |_: &mut Vec<Arc<SeenMessage>>, _: &mut Ends| {};
        asked(Way::Since(1_001), 4, all).violates::<Pages>("a message is outside the time range");
        asked(Way::Between(1_000, 3_000), 4, all).violates::<Pages>("a message is outside the time range");
        let late = |messages: &mut Vec<Arc<SeenMessage>>, ends: &mut Ends| {
            messages.remove(0);
            ends.older = true;
        };
        asked(Way::Since(1_000), 4, late).violates::<Pages>("it omits 1");
        let early = |messages: &mut Vec<Arc<SeenMessage>>, ends: &mut Ends| {
            messages.pop();
            ends.newer = true;
        };
        asked(Way::Until(3_001), 4, early).violates::<Pages>("it omits 3");
        let silent = |messages: &mut Vec<Arc<SeenMessage>>, _: &mut Ends| drop(messages.pop());
        asked(Way::Between(1_000, 3_001), 4, silent).violates::<Pages>("it reports newer: false");
        let empty = |messages: &mut Vec<Arc<SeenMessage>>, ends: &mut Ends| {
            messages.clear();
            ends.older = true;
        };
        asked(Way::Since(2_500), 4, empty).violates::<Pages>("it omits 3");
    }

    #[test]
    fn a_page_that_hides_further_messages_is_found() {
        let silent = |messages: &mut Vec<Arc<SeenMessage>>, _: &mut Ends| drop(messages.pop());
        asked(Way::From(1), 2, silent).violates::<Pages>("it reports older: false, newer: false");
    }

    #[test]
    fn a_reply_with_a_wrong_number_or_parent_is_found() {
        let mut case = thread();
        for replica in &mut case.end.replicas {
            Arc::make_mut(&mut replica.rooms[0].messages[2]).thread_seq = 3;
        }
        case.violates::<Pages>("message 3 of room general is wrongly numbered as reply 3 to message 1");
        let mut case = thread();
        case.change(|what| {
            if let What::Published { parent, call: CallId(3), .. } = what {
                *parent = 2;
            }
        });
        case.violates::<Pages>("message 3 of room general replies to 1, expected 2");
    }

    #[test]
    fn a_thread_that_misses_its_last_reply_is_found() {
        let mut case = thread();
        case.change(|what| {
            if let What::HistoryRead { messages, ends, .. } = what {
                messages.pop();
                ends.thread = Some((1, 1));
            }
        });
        case.violates::<Pages>("its thread ends at 1, but 2 existed");
    }

    /// The valid history, with this page request rejected.
    fn refused(way: Way, error: ErrorCode) -> Case {
        let mut case = asked(way, 4, |_, _| {});
        let read = case.take(|what| matches!(what, What::HistoryRead { .. }));
        let Some(What::HistoryRead { user, call, .. }) = read.first() else { panic!("it was taken") };
        case.extend(vec![What::Refused { user: *user, call: *call, error, again: false }]);
        case
    }

    #[test]
    fn only_inverted_time_ranges_are_refused_as_empty() {
        for (since, until) in [(2, 1), (2, 2)] {
            let case = refused(Way::Between(since, until), ErrorCode::RangeEmpty);
            assert_eq!(case.verdict::<Pages>(), Ok(()), "{since} to {until}");
        }
        for way in [Way::Between(2, 3), Way::Since(2), Way::Until(1), Way::From(1)] {
            refused(way, ErrorCode::RangeEmpty).violates::<Pages>("was rejected: range_empty");
        }
    }

    #[test]
    fn a_retained_message_reported_as_gone_is_found() {
        let mut case = refused(Way::From(1), ErrorCode::PositionGone);
        case.violates::<Pages>("message 1 of room general was reported gone, but exists");
        case.change(|what| {
            if let What::Refused { error, .. } = what {
                *error = ErrorCode::ParentUnknown;
            }
        });
        case.violates::<Pages>("was rejected: parent_unknown");
    }
}
