//! The start of threads, with one copy of the standard library's code for all closures and results.

use std::io;
use std::marker::PhantomData;
use std::thread::{Builder, Result, Scope, ScopedJoinHandle};

use crate::channel::{Boxed, Of, unbox};

const STARTED: &str = "a thread can be started";

/// Dropping it detaches the thread.
#[derive(Debug)]
pub struct JoinHandle<T>(std::thread::JoinHandle<Boxed>, Of<T>);

impl<T: 'static> JoinHandle<T> {
    /// Fails if the thread has panicked.
    pub fn join(self) -> Result<T> {
        self.0.join().map(unbox)
    }

    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

/// Panics if the thread cannot be started, as [`std::thread::spawn`] does.
pub fn spawn<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    start(Builder::new(), run).expect(STARTED)
}

pub fn spawn_named<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    start(Builder::new().name(name.into()), run)
}

fn start<T: Send + 'static>(
    builder: Builder,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let run: Box<dyn FnOnce() -> Boxed + Send> = Box::new(|| Box::new(run()));
    Ok(JoinHandle(builder.spawn(run)?, PhantomData))
}

pub(crate) fn spawn_scoped<'scope>(
    scope: &'scope Scope<'scope, '_>,
    run: Box<dyn FnOnce() + Send + 'scope>,
) -> io::Result<ScopedJoinHandle<'scope, ()>> {
    Builder::new().spawn_scoped(scope, run)
}

/// Runs `background` on a new thread and `foreground` on this thread, and waits for both. The first result is `None` if
/// `background` has panicked.
pub fn both<A: Send, B>(
    background: impl FnOnce() -> A + Send,
    foreground: impl FnOnce() -> B,
) -> (Option<A>, B) {
    let mut first = None;
    let second = std::thread::scope(|scope| {
        let thread = spawn_scoped(scope, Box::new(|| first = Some(background()))).expect(STARTED);
        let second = foreground();
        let _ = thread.join();
        second
    });
    (first, second)
}

/// Calls `call` for each item on a thread of its own. Returns the results in the order of the items, and panics if a
/// call has panicked.
pub fn each<T: Send, R: Send>(items: &mut [T], call: &(dyn Fn(&mut T) -> R + Sync)) -> Vec<R> {
    let mut results = Vec::new();
    results.resize_with(items.len(), || None);

    let mut jobs: Vec<Box<dyn FnOnce() + Send>> = Vec::new();
    for (item, result) in items.iter_mut().zip(&mut results) {
        jobs.push(Box::new(|| *result = Some(call(item))));
    }
    run_all(jobs);

    results.into_iter().map(|result| result.expect("its thread has finished")).collect()
}

fn run_all(jobs: Vec<Box<dyn FnOnce() + Send + '_>>) {
    std::thread::scope(|scope| {
        for job in jobs {
            spawn_scoped(scope, job).expect(STARTED);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_thread_has_its_name_and_returns_its_result() {
        let thread = spawn_named("disk", || std::thread::current().name().map(String::from)).unwrap();
        assert_eq!(thread.join().unwrap().as_deref(), Some("disk"));
    }

    #[test]
    fn a_panic_in_the_background_does_not_reach_the_foreground() {
        assert_eq!(both(|| 1, || 2), (Some(1), 2));
        assert_eq!(both(|| -> u8 { panic!("planned") }, || 2), (None, 2));
    }

    #[test]
    fn all_items_are_handled_at_once_and_keep_their_order() {
        let barrier = Barrier::new(3);
        let doubled = each(&mut [1, 2, 3], &|item| {
            barrier.wait();
            *item * 2
        });
        assert_eq!(doubled, [2, 4, 6]);
    }
}
