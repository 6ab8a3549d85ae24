//! The state of the bridge's tasks: what each waits for, and the calls in flight.
//!
//! Invariant: a task has one call at a time. Tasks whose last step has failed get at most half of a side's calls, so failing
//! rooms cannot hold up the others.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;

use crate::failure::{Code, Result};
use crate::output::{Direction, Output};

/// The id of the first command. Lower ones are left to the host, for `connect`, `refresh` and `ping`.
pub const FIRST_ID: u64 = 100;
/// By [`Side`]. An edge allows a connection 16 unanswered reads.
const CALLS_MAX: [usize; 2] = [14, 24];
pub(crate) const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    Registry,
    Changes,
    Probe,
    Control,
    Users,
    Accounts,
    Remote(u8),
    Link(u64, Direction),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Chat,
    Matrix,
}

#[derive(Debug, Default)]
pub(crate) struct Waiter {
    call: Option<u64>,
    pub(crate) reply: Option<Result<String>>,
    pub(crate) is_woken: bool,
    pub(crate) is_failing: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    pub(crate) now: u64,
    pub(crate) is_connected: bool,
    pub(crate) ready: BTreeSet<Task>,
    pub(crate) timers: BTreeSet<(u64, Task)>,
    pub(crate) outputs: VecDeque<Output>,
    waiters: BTreeMap<Task, Waiter>,
    /// By [`Side`], as is the next.
    queued: [VecDeque<(u64, Task, Output)>; 2],
    /// Each with the time of its sending.
    in_flight: [BTreeMap<u64, (Task, u64)>; 2],
    calls: u64,
}

impl Scheduler {
    pub(crate) fn add(&mut self, task: Task) {
        self.waiters.insert(task, Waiter::default());
        self.ready.insert(task);
    }

    /// A call in flight keeps its place until it is answered.
    pub(crate) fn remove(&mut self, task: Task) {
        self.waiters.remove(&task);
        self.ready.remove(&task);
        self.timers.retain(|it| it.1 != task);
        self.queued.iter_mut().for_each(|queue| queue.retain(|it| it.1 != task));
    }

    pub(crate) fn waiter(&mut self, task: Task) -> &mut Waiter {
        self.waiters.get_mut(&task).expect("the task is running")
    }

    pub(crate) fn wake(&mut self, task: Task) {
        if let Some(waiter) = self.waiters.get_mut(&task) {
            waiter.is_woken = true;
            self.ready.insert(task);
        }
    }

    /// Wakes all tasks of a link.
    pub(crate) fn wake_link(&mut self, id: u64) {
        for direction in Direction::BOTH {
            self.wake(Task::Link(id, direction));
        }
    }

    pub(crate) fn submit(&mut self, task: Task, side: Side, call: impl FnOnce(u64) -> Output) {
        let id = FIRST_ID + self.calls;
        self.calls += 1;
        self.waiter(task).call = Some(id);
        self.queued[side as usize].push_back((id, task, call(id)));
    }

    pub(crate) fn answer(&mut self, side: Side, id: u64, reply: Result<String>) {
        let Some((task, _)) = self.in_flight[side as usize].remove(&id) else { return };
        if let Some(waiter) = self.waiters.get_mut(&task).filter(|it| it.call == Some(id)) {
            waiter.reply = Some(reply);
            self.ready.insert(task);
        }
    }

    pub(crate) fn disconnect(&mut self) {
        self.is_connected = false;
        while let Some((&id, _)) = self.in_flight[Side::Chat as usize].first_key_value() {
            self.answer(Side::Chat, id, Err(Code::ClusterUnavailable.failure("the connection has ended")));
        }
    }

    pub(crate) fn advance(&mut self, now: u64) {
        self.now = now;
        while let Some(&(_, task)) = self.timers.first().filter(|it| it.0 <= now) {
            self.timers.pop_first();
            self.ready.insert(task);
        }
    }

    /// The next queued call that may be sent.
    pub(crate) fn release(&mut self) -> Option<Output> {
        [Side::Chat, Side::Matrix].into_iter().find_map(|side| {
            let (at, is_up) = (side as usize, self.is_connected || side == Side::Matrix);
            let used = Some(self.in_flight[at].len()).filter(|it| is_up && *it < CALLS_MAX[at])?;
            let may_send = |task| used < CALLS_MAX[at] / 2 || !self.waiters[task].is_failing;
            let first = self.queued[at].iter().position(|(_, task, _)| may_send(task))?;
            let (id, task, output) = self.queued[at].remove(first)?;
            self.in_flight[at].insert(id, (task, self.now));
            Some(output)
        })
    }

    /// When the oldest unanswered command was sent.
    pub(crate) fn oldest_command(&self) -> Option<u64> {
        self.in_flight[Side::Chat as usize].values().map(|it| it.1).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::matrix::Request;

    fn submit(scheduler: &mut Scheduler, link: u64, is_failing: bool) {
        let task = Task::Link(link, Direction::ToMatrix);
        scheduler.add(task);
        scheduler.waiter(task).is_failing = is_failing;
        scheduler.submit(task, Side::Matrix, |id| Output::Matrix(id, Request::Ping));
    }

    #[test]
    fn failing_rooms_leave_calls_for_the_others() {
        let mut scheduler = Scheduler::default();
        (0..100).for_each(|link| submit(&mut scheduler, link, true));
        assert_eq!(core::iter::from_fn(|| scheduler.release()).count(), CALLS_MAX[1] / 2);
        submit(&mut scheduler, 100, false);
        assert!(matches!(scheduler.release(), Some(Output::Matrix(id, _)) if id == FIRST_ID + 100));
    }

    #[test]
    fn a_restarted_task_does_not_get_the_answer_to_its_earlier_call() {
        let (mut scheduler, task) = (Scheduler::default(), Task::Link(0, Direction::ToMatrix));
        submit(&mut scheduler, 0, false);
        scheduler.release();
        scheduler.remove(task);
        submit(&mut scheduler, 0, false);
        scheduler.answer(Side::Matrix, FIRST_ID, Ok(String::new()));
        assert_eq!(scheduler.waiter(task).reply, None);
    }
}
