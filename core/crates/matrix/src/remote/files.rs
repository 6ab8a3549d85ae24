//! The first download of another server's file. The homeserver has a copy afterwards.
//!
//! Invariant: a link waits only briefly for it. The message then waits in its sender's queue.

use alloc::format;
use alloc::string::String;

use super::Job;
use crate::failure::{Code, Result};
use crate::links::Context;
use crate::matrix::Request;
use crate::matrix::event::Event;
use crate::media::{FETCHES_MAX, Measure};
use crate::shared::Port;

#[derive(Clone, Debug)]
pub(crate) enum State {
    Pending,
    Fetched(Measure),
    Failed,
}

#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    room: String,
    uri: String,
    state: State,
    failures: u32,
    /// The link waits until then, which keeps the room's order if the server answers.
    awaited_until: u64,
}

pub(crate) fn server_in(uri: &str) -> &str {
    uri.trim_start_matches("mxc://").split('/').next().unwrap_or_default()
}

/// Has a worker download an event's file, unless that has begun already.
pub(crate) async fn fetch(cx: &Context, event: &Event, uri: &str) -> State {
    if !cx.link.fetches.borrow().contains_key(&event.id) {
        begin(cx, event, uri);
    }

    loop {
        let Fetch { state, awaited_until, .. } = cx.link.fetches.borrow()[&event.id].clone();
        if !matches!(state, State::Pending) || cx.now() >= awaited_until {
            return state;
        }
        cx.sleep(super::poll_interval(cx)).await;
    }
}

fn begin(cx: &Context, event: &Event, uri: &str) {
    let mut fetches = cx.link.fetches.borrow_mut();
    let is_slow =
        fetches.values().any(|it| matches!(it.state, State::Pending) && server_in(&it.uri) == server_in(uri));
    let patience = if is_slow { 0 } else { super::patience(cx) };
    let fetch = Fetch {
        room: event.room().into(),
        uri: uri.into(),
        state: State::Pending,
        failures: 0,
        awaited_until: cx.now() + patience,
    };
    fetches.insert(event.id.clone(), fetch);

    // Its files count as a server of their own, so they do not share the long pauses of a failing invitation.
    let owner = format!(":{}/files", server_in(uri));
    super::add(cx, &owner, Job::Fetch { link: cx.link.id, event: event.id.clone() });
}

pub(crate) fn forget(cx: &Context, event: &str) {
    cx.link.fetches.borrow_mut().remove(event);
}

pub(super) async fn download(port: &Port, link: u64, event: &str) -> Result {
    let link = port.links.borrow().get(&link).filter(|it| it.record().ending.is_none()).cloned();
    let Some(link) = link else { return Ok(()) };
    let fetch = link.fetches.borrow().get(event).filter(|it| matches!(it.state, State::Pending)).cloned();
    let Some(Fetch { room, uri, failures, .. }) = fetch else { return Ok(()) };

    if failures > 0 {
        // An outage of the homeserver itself must not use up the attempts.
        port.event(&room, event).await?;
    }
    let result = port.request(Request::Measure { uri }).await;

    let mut fetches = link.fetches.borrow_mut();
    let Some(fetch) = fetches.get_mut(event) else { return Ok(()) };
    fetch.failures += u32::from(result.as_ref().is_err_and(|it| it.is(Code::HomeserverUnavailable)));
    fetch.state = match result {
        Ok(measure) => State::Fetched(measure),
        Err(failure) if failure.temporary && fetch.failures < FETCHES_MAX => return Err(failure),
        Err(_) => State::Failed,
    };
    Ok(())
}
