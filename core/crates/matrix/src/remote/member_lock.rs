//! Synapse changes a room's members one at a time, and keeps that lock while it waits for an invited user's server.
//!
//! Invariant: while an invitation may hold the lock, the link and the other workers request no change of the room's members.

use alloc::string::String;

use super::{patience, poll_interval};
use crate::failure::{Code, Result};
use crate::links::{Context, Link};
use crate::output::Direction;
use crate::scheduler::NEVER;
use crate::shared::Shared;

#[derive(Clone, Debug)]
struct Holder {
    user: String,
    /// Nothing waits for it from then on.
    stalls_at: u64,
    ends_at: u64,
}

/// The pause before a stalled invitation is repeated, in which the changes behind it get the lock.
#[derive(Debug)]
struct Pause {
    user: String,
    ends_at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct MemberLock {
    holder: Option<Holder>,
    /// The link is waiting, so no invitation begins until then.
    reserved_until: u64,
    /// A change has stopped waiting for the holder.
    is_wanted: bool,
    pause: Option<Pause>,
}

impl MemberLock {
    fn must_yield(&self, user: &str, now: u64) -> bool {
        now < self.reserved_until || self.pause.as_ref().is_some_and(|it| it.user == user && now < it.ends_at)
    }

    /// Returns whether this user's invitation was the holder.
    fn release(&mut self, user: &str, pause_ends_at: u64) -> bool {
        let Some(holder) = self.holder.take_if(|it| it.user == user) else { return false };
        if core::mem::take(&mut self.is_wanted) {
            self.pause = Some(Pause { user: holder.user, ends_at: pause_ends_at });
        }
        true
    }
}

fn holder(shared: &Shared, link: &Link) -> Option<Holder> {
    link.member_lock.borrow().holder.clone().filter(|it| shared.now() < it.ends_at)
}

pub(crate) fn is_held_for(cx: &Context, user: &str) -> bool {
    holder(cx, &cx.link).is_some_and(|it| it.user == user)
}

pub(crate) fn is_stalled(shared: &Shared, link: &Link) -> bool {
    holder(shared, link).is_some_and(|it| shared.now() >= it.stalls_at)
}

/// Fails with [`Code::ServerUnavailable`] once the invitation has stalled.
fn is_free(cx: &Context) -> Result<bool> {
    match holder(cx, &cx.link) {
        Some(Holder { user, stalls_at, .. }) if cx.now() >= stalls_at => {
            cx.link.member_lock.borrow_mut().is_wanted = true;
            let cause =
                format_args!("nobody can join or leave the Matrix room until the server of {user} answers");
            Err(Code::ServerUnavailable.failure(cause))
        }
        holder => Ok(holder.is_none()),
    }
}

/// Precedes a link's change of a member.
pub(crate) async fn await_free(cx: &Context) -> Result {
    loop {
        cx.link.member_lock.borrow_mut().reserved_until = cx.now() + 2 * poll_interval(cx);
        if is_free(cx)? {
            return Ok(());
        }
        cx.sleep(poll_interval(cx)).await;
    }
}

/// Precedes a worker's invitation.
pub(super) async fn acquire(cx: &Context, user: &str) -> Result {
    while !is_free(cx)? || cx.link.member_lock.borrow().must_yield(user, cx.now()) {
        cx.sleep(poll_interval(cx)).await;
    }

    let holder = Holder { user: user.into(), stalls_at: cx.now() + patience(cx), ends_at: NEVER };
    cx.link.member_lock.borrow_mut().holder = Some(holder);
    Ok(())
}

/// Synapse keeps trying for minutes after the bridge's request has timed out.
pub(super) fn note_timeout(cx: &Context) {
    let mut lock = cx.link.member_lock.borrow_mut();
    lock.holder.as_mut().expect("the worker has acquired it").ends_at = cx.now() + cx.timing.compare;
}

pub(super) fn release(cx: &Context, user: &str) {
    // A blocked link sleeps for up to `pause_max`.
    let pause_ends_at = cx.now() + 2 * cx.timing.pause_max;
    if cx.link.member_lock.borrow_mut().release(user, pause_ends_at) {
        cx.wake_direction(Direction::ToMatrix);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_invitation_yields_to_the_changes_that_it_has_held_up() {
        for is_wanted in [false, true] {
            let holder = Holder { user: "slow".into(), stalls_at: 0, ends_at: NEVER };
            let mut lock = MemberLock { holder: Some(holder), is_wanted, ..MemberLock::default() };
            assert!(!lock.release("other", 10));
            assert!(lock.release("slow", 10));

            assert_eq!(lock.must_yield("slow", 9), is_wanted);
            assert!(!lock.must_yield("other", 9));
            assert!(!lock.must_yield("slow", 10));
        }
    }
}
