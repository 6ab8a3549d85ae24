//! Tasks, virtual time and seeded randomness, in place of the SDK's module of this name.
//!
//! Invariant: tasks run in the order of their creation. The order of their wake-ups does not count, because tokio's
//! channels choose it at random.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Add;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tokio::sync::oneshot;

/// The most rounds in which tasks may wake each other without any input.
const ROUNDS_MAX: u32 = 10_000;

thread_local! {
    static CURRENT: RefCell<Option<Runtime>> = const { RefCell::new(None) };
}

/// The runtime of one simulated process. Clones share it.
#[derive(Clone)]
pub(crate) struct Runtime(Rc<RefCell<State>>);

struct State {
    now: Duration,
    tasks: Vec<Task>,
    timers: BTreeMap<Duration, Vec<Waker>>,
    random: ChaCha8Rng,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    woken: Arc<Flag>,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl Task {
    /// Polls it if it was woken, and returns whether it has ended.
    fn resume(&mut self) -> bool {
        if !self.woken.0.swap(false, Relaxed) {
            return false;
        }

        let waker = Waker::from(self.woken.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready()
    }
}

/// While this exists, the SDK's code on this thread belongs to one process.
#[derive(Debug)]
#[must_use]
pub struct Entered(());

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

impl Runtime {
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        let random = ChaCha8Rng::from_seed(seed);
        let state = State { now: Duration::ZERO, tasks: Vec::new(), timers: BTreeMap::new(), random };
        Self(Rc::new(RefCell::new(state)))
    }

    pub(crate) fn enter(&self, now: Duration) -> Entered {
        let state = &mut *self.0.borrow_mut();
        state.now = now;
        while let Some(timer) = state.timers.first_entry().filter(|timer| *timer.key() <= now) {
            timer.remove().into_iter().for_each(Waker::wake);
        }

        assert!(CURRENT.replace(Some(self.clone())).is_none(), "one process runs at a time");
        Entered(())
    }

    pub(crate) fn has_work(&self) -> bool {
        self.0.borrow().tasks.iter().any(|task| task.woken.0.load(Relaxed))
    }

    /// Runs the tasks until all of them wait.
    pub(crate) fn run(&self) {
        for _ in 0..ROUNDS_MAX {
            if !self.has_work() {
                return;
            }

            // A running task may spawn others.
            let mut tasks = std::mem::take(&mut self.0.borrow_mut().tasks);
            tasks.retain_mut(|task| !task.resume());
            self.0.borrow_mut().tasks.splice(..0, tasks);
        }
        panic!("the SDK's tasks wake each other without end");
    }

    pub(crate) fn tasks(&self) -> usize {
        self.0.borrow().tasks.len()
    }

    pub(crate) fn next_timer(&self) -> Option<Duration> {
        self.0.borrow().timers.keys().next().copied()
    }
}

fn with_state<T>(action: impl FnOnce(&mut State) -> T) -> T {
    CURRENT.with_borrow(|current| action(&mut current.as_ref().expect("a process is entered").0.borrow_mut()))
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Instant(Duration);

impl Instant {
    pub(crate) fn now() -> Self {
        Self(with_state(|state| state.now))
    }

    pub(crate) fn elapsed(self) -> Duration {
        Self::now().0 - self.0
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0 + time)
    }
}

pub(crate) fn random() -> u32 {
    with_state(|state| state.random.next_u32())
}

/// Starts a task, which runs whether or not its result is awaited.
pub(crate) fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    let future = Box::pin(async move { drop(sender.send(future.await)) });
    with_state(|state| state.tasks.push(Task { future, woken: Arc::new(Flag(true.into())) }));
    receiver
}

pub(crate) async fn sleep(time: Duration) {
    let Instant(end) = Instant::now() + time;
    poll_fn(|context| {
        with_state(|state| {
            if end <= state.now {
                return Poll::Ready(());
            }
            state.timers.entry(end).or_default().push(context.waker().clone());
            Poll::Pending
        })
    })
    .await;
}

pub(crate) async fn timeout<T>(time: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = future => Some(result),
        () = sleep(time) => None,
    }
}
