//! The number of clients' commands that an edge lets into its unanswered requests to one shard.
//!
//! Nothing overtakes a command once it is in a request, at the edge or at the primary. The budget therefore is what the
//! shard answers within a target time: the reply time without load, plus the delay that queueing may add.

use core::time::Duration;

use crate::types::Instant;

/// Smaller batches would spend most of the shard's time on signatures and flushes.
const COMMANDS_MIN: usize = 64;
/// The least budget for each millisecond of the target, so that a burst to a distant shard needs no slow start.
const COMMANDS_PER_MS_MIN: usize = 8;
/// If all replies are late for this long and this often, the shard itself has become slower or more distant.
const LATE_TIME: Duration = Duration::from_secs(1);
const LATE_REPLIES: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Budget {
    /// The delay that queueing may add. With zero, there is no budget.
    delay: Duration,
    commands: usize,
    commands_max: usize,
    /// The shortest reply time, which stands for the reply time without load.
    base: Option<Duration>,
    late: Option<LateReplies>,
}

/// Consecutive replies that have missed the target.
#[derive(Debug)]
struct LateReplies {
    since: Instant,
    count: u32,
    shortest: Duration,
}

/// The commands that shared the shard with a request. Both counts include the request's own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) at_send: usize,
    pub(super) at_reply: usize,
}

#[cfg(test)]
impl Load {
    pub(super) fn steady(commands: usize) -> Self {
        Self { at_send: commands, at_reply: commands }
    }
}

impl Budget {
    pub(super) fn new(delay: Duration) -> Self {
        Self { delay, commands: COMMANDS_MIN, commands_max: usize::MAX, base: None, late: None }
    }

    pub(super) fn cap(&mut self, commands_max: usize) {
        assert!(commands_max > 0, "no command could be sent");
        self.commands_max = commands_max;
    }

    pub(super) fn commands(&self) -> Option<usize> {
        (!self.delay.is_zero()).then_some(self.commands.min(self.commands_max))
    }

    /// Adapts to a reply.
    pub(super) fn on_reply(&mut self, load: Load, reply_time: Duration, now: Instant) {
        let base = self.base.map_or(reply_time, |base| base.min(reply_time));
        let target = base + self.delay.max(base);
        let is_late = reply_time > target;
        self.base = Some(base);

        // Later requests can delay a reply too, because the shard flushes and executes them together.
        let load = if is_late { load.at_send.max(load.at_reply) } else { load.at_send };

        // A prompt reply under a light load shows no limit, and proves little about a much heavier load.
        let fitting = load as u128 * target.as_micros() / reply_time.as_micros().max(1);
        let fitting = fitting.min(2 * load as u128) as usize;
        if is_late || fitting > self.commands {
            self.commands = (3 * self.commands + fitting) / 4;
        }
        let least = COMMANDS_MIN.max(COMMANDS_PER_MS_MIN * target.as_millis() as usize);
        self.commands = self.commands.max(least);

        if is_late {
            self.note_late(reply_time, now);
        } else {
            self.late = None;
        }
    }

    fn note_late(&mut self, reply_time: Duration, now: Instant) {
        let late = self.late.get_or_insert(LateReplies { since: now, count: 0, shortest: reply_time });
        late.count += 1;
        late.shortest = late.shortest.min(reply_time);

        if late.count >= LATE_REPLIES && now.since(late.since) >= LATE_TIME {
            self.base = Some(late.shortest);
            self.late = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The budget after 300 full requests to a shard that once answered in a millisecond.
    fn settled(fixed_us: u64, command_us: u64) -> usize {
        let mut budget = Budget::new(Duration::from_millis(5));
        let mut now = Instant(0);
        budget.on_reply(Load::steady(1), Duration::from_millis(1), now);

        for _ in 0..300 {
            let reply_time = Duration::from_micros(fixed_us + command_us * budget.commands as u64);
            now = now.after(reply_time);
            budget.on_reply(Load::steady(budget.commands), reply_time, now);
        }
        budget.commands
    }

    #[test]
    fn the_budget_is_what_the_shard_executes_within_the_delay() {
        assert!((490..=500).contains(&settled(1_000, 10)));
        assert!((115..=125).contains(&settled(1_000, 40)));
    }

    #[test]
    fn a_shard_that_becomes_distant_is_kept_busy() {
        assert!((9_900..=10_200).contains(&settled(100_000, 10)));
    }

    #[test]
    fn late_replies_lower_the_budget_and_a_light_load_does_not() {
        let mut budget = Budget { commands: 1_000, ..Budget::new(Duration::from_millis(5)) };
        budget.on_reply(Load::steady(1), Duration::from_millis(1), Instant(0));
        assert_eq!(budget.commands(), Some(1_000));

        budget.on_reply(Load::steady(1_000), Duration::from_millis(30), Instant(0));
        assert_eq!(budget.commands(), Some(800));
    }

    #[test]
    fn the_first_request_of_a_burst_is_judged_with_the_whole_burst() {
        let mut budget = Budget { commands: 1_000, ..Budget::new(Duration::from_millis(5)) };
        budget.on_reply(Load::steady(1), Duration::from_millis(1), Instant(0));

        budget.on_reply(Load { at_send: 100, at_reply: 1_000 }, Duration::from_micros(7_500), Instant(0));
        assert_eq!(budget.commands(), Some(950));
    }
}
