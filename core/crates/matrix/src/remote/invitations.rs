//! The bot's invitations to users of other servers, and the invitations that ghosts receive.
//!
//! Invariant: a user's removal follows their invitation in flight, which would otherwise undo it.

use alloc::collections::BTreeSet;
use alloc::string::String;

use serde_json::json;

use super::{Job, member_lock};
use crate::failure::{Code, Result};
use crate::links::Context;
use crate::matrix::event::Event;
use crate::matrix::{Change, MEMBER_EVENT, Request};
use crate::outbound::members::{self, Cause};
use crate::output::{Direction, Report};
use crate::shared::{Port, Shared};

/// Anyone can invite a ghost. While this many jobs wait, such an invitation stays unanswered.
const JOBS_MAX: usize = 1_000;
const REASON: &str = "This user is on TigerChat, and can be reached only in bridged rooms.";

/// The invitations for which a private room's next message waits, because a user sees no message from before theirs.
#[derive(Debug, Default)]
pub(crate) struct Awaited {
    users: BTreeSet<String>,
    until: u64,
}

/// A wait that has run out does not begin again for the users of failing servers.
fn extend_wait(cx: &Context) {
    let mut awaited = cx.link.invitations.borrow_mut();
    if cx.now() >= awaited.until {
        awaited.users.retain(|it| !is_failing(cx, it));
    }
    awaited.until = cx.now() + super::patience(cx);
}

fn is_failing(cx: &Context, user: &str) -> bool {
    cx.servers.borrow().is_failing(&super::server_of(user), cx.now())
}

pub(crate) fn order(cx: &Context, user: &str) {
    if cx.record().is_private
        && !is_failing(cx, user)
        && cx.link.invitations.borrow_mut().users.insert(user.into())
    {
        extend_wait(cx);
    }
    super::add(cx, user, Job::Invite { link: cx.link.id, user: user.into() });
}

/// Waits for the link's new invitations, for as long as their servers keep answering.
pub(crate) async fn await_new(cx: &Context) {
    let awaited = &cx.link.invitations;
    while !awaited.borrow().users.is_empty() && cx.now() < awaited.borrow().until {
        cx.sleep(super::poll_interval(cx)).await;
    }
}

/// Waits while an invitation is in flight for a user who is no longer a member. It fails if that stalls.
pub(crate) async fn await_outdated(cx: &Context, user: &str) -> Result {
    if member_lock::is_held_for(cx, user) && !cx.standing(user).await?.is_member() {
        member_lock::await_free(cx).await?;
    }
    Ok(())
}

pub(super) async fn send(port: &Port, link: u64, user: &str) -> Result {
    let Some(link) = port.links.borrow().get(&link).cloned() else { return Ok(()) };
    let cx = &Context { port: port.clone(), link };

    let result = probe_and_invite(cx, user).await;
    match &result {
        Ok(()) => extend_wait(cx),
        Err(failure) if failure.is(Code::HomeserverUnavailable) => {
            let cause =
                format_args!("{user} is not invited yet, because their server fails ({})", failure.message);
            cx.report(Report::MemberUnchanged(user.into(), Code::ServerUnavailable.failure(cause)));
        }
        Err(failure) if failure.is_refusal() => {
            cx.report(Report::MemberUnchanged(user.into(), failure.clone()));
        }
        Err(_) => {}
    }

    if !result.as_ref().is_err_and(|it| it.temporary) {
        cx.link.invitations.borrow_mut().users.remove(user);
    }
    result
}

async fn probe_and_invite(cx: &Context, user: &str) -> Result {
    // After a timeout the query tells when the lock is free, also if the user has been removed since.
    if !member_lock::is_held_for(cx, user) && !is_due(cx, user).await? {
        return Ok(());
    }

    // While Synapse waits for an invitation, nobody can join or leave the room. A query for a profile takes no such lock.
    // A server that fails it at once may still take invitations.
    let slow_at = cx.now() + cx.timing.pause_max;
    if let Err(failure) = cx.execute(Request::Profile { user: user.into() }).await
        && failure.temporary
        && (failure.errcode.is_empty() || cx.now() >= slow_at)
    {
        return Err(failure);
    }

    member_lock::release(cx, user);
    if member_lock::acquire(cx, user).await.is_err() {
        // This server's jobs for other rooms must not wait.
        members::postpone(cx, user, Cause::Added);
        return Ok(());
    }

    let slow_at = cx.now() + cx.timing.pause_max;
    let result = match is_due(cx, user).await {
        Ok(true) => cx.change_member(user, Change::Invite).await,
        other => other.map(drop),
    };
    let is_unanswered =
        result.as_ref().is_err_and(|it| it.is(Code::HomeserverUnavailable) && it.errcode.is_empty());
    if is_unanswered && cx.now() >= slow_at {
        member_lock::note_timeout(cx);
    } else {
        member_lock::release(cx, user);
    }
    cx.wake_direction(Direction::FromMatrix);
    result
}

async fn is_due(cx: &Context, user: &str) -> Result<bool> {
    let member = cx.state(MEMBER_EVENT, user).await?;
    let is_absent = matches!(member["membership"].as_str(), None | Some("leave"));
    let is_missing = is_absent && cx.standing(user).await?.is_member();

    let cluster = cx.logged_in().await.cluster;
    Ok(is_missing && cx.record().ending.is_none() && cx.record().cluster == cluster)
}

/// Takes any announced event.
pub(crate) fn note_received(shared: &Shared, event: &Event) {
    let Some((ghost, "invite")) = event.membership() else { return };
    let is_for_ghost = shared.names.is_ours(ghost) && ghost != shared.names.bot();
    if is_for_ghost
        && !shared.names.is_ours(&event.sender)
        && super::jobs(shared).from("", JOBS_MAX).len() < JOBS_MAX
    {
        super::add(shared, &event.sender, Job::Decline { room: event.room().into(), ghost: ghost.into() });
    }
}

pub(super) async fn decline(port: &Port, room: &str, ghost: &str) -> Result {
    if port.links.borrow().values().any(|link| link.record().matrix_rooms.iter().any(|it| it == room)) {
        return Ok(());
    }

    let request = Request::Send {
        sender: ghost.into(),
        room: room.into(),
        kind: MEMBER_EVENT,
        transaction: String::new(),
        content: json!({"membership": "leave", "reason": REASON}),
        time: None,
    };
    port.execute(request).await
}
