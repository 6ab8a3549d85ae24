//! What the applications share, and what one of them can reach while it runs.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::types::Instant;

use super::{HALL, POPUP, Rooms, TEAM, TENANT};
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::sessions::SessionEvent;
use crate::world::World;
use crate::world::random::Random;

pub(super) const OUTBOX: &str = "outbox";
pub(super) const RESUME: &str = "resume";
pub(super) const CONDUCT: &str = "conduct";
pub(super) const VIEWS: &str = "views";

pub(super) struct Scene {
    pub(super) random: Random,
    pub(super) rooms: Rooms,
    /// Some shard has lost the end of its history.
    pub(super) is_forked: bool,
    /// No steps are taken, and the proxies add no faults.
    pub(super) is_at_rest: bool,
    /// The failed messages that were sent again. Several timelines may list one of them.
    pub(super) retried: BTreeSet<String>,
    /// The positions of the entries whose bodies a proxy has changed.
    pub(super) altered: BTreeSet<u64>,
    /// No shard has executed a later op under release 3.
    pub(super) release_3_through: u64,
    /// The same for the releases before that.
    pub(super) release_2_through: u64,
    /// The room of most steps.
    favorite: &'static str,
    last_number: u32,
}

impl Scene {
    pub(super) fn new(mut random: Random) -> Self {
        Self {
            favorite: *random.pick(&[HALL, HALL, TEAM, POPUP]),
            random,
            rooms: Rooms::default(),
            is_forked: false,
            is_at_rest: false,
            retried: BTreeSet::new(),
            altered: BTreeSet::new(),
            release_3_through: 0,
            release_2_through: 0,
            last_number: 0,
        }
    }
}

/// A difference between a view and the servers' answers. It is a violation if it lasts.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) checker: &'static str,
    pub(super) what: String,
}

pub(super) struct Turn<'a, 'w> {
    pub(super) world: &'a mut World<'w>,
    pub(super) scene: &'a mut Scene,
    /// The user of the application that runs.
    pub(super) name: &'static str,
}

impl Turn<'_, '_> {
    pub(super) fn now(&self) -> Instant {
        self.world.now
    }

    /// A random time, up to this many milliseconds from now.
    pub(super) fn within_ms(&mut self, most: u64) -> Instant {
        self.world.now.after(Duration::from_millis(self.scene.random.within(1..=most)))
    }

    pub(super) fn percent(&mut self, chance: u64) -> bool {
        self.scene.random.below(100) < chance
    }

    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *self.scene.random.pick(items)
    }

    pub(super) fn some_room(&mut self) -> &'static str {
        let favorite = self.scene.favorite;
        self.pick(&[favorite, favorite, favorite, HALL, TEAM, POPUP])
    }

    pub(super) fn unique_number(&mut self) -> u32 {
        self.scene.last_number += 1;
        self.scene.last_number
    }

    /// A body that no other has, in the form that the search of disks recognizes.
    pub(super) fn unique_text(&mut self) -> String {
        format!("mtext-{}-{:06}.", TENANT.0, self.unique_number())
    }

    pub(super) fn report(&mut self, event: SessionEvent) {
        self.world.report_session(event);
    }

    pub(super) fn note(&mut self, what: impl Display) {
        self.report(SessionEvent::Note(format!("{} {what}", self.name)));
    }

    pub(super) fn violate(&mut self, checker: &'static str, what: impl Display) {
        self.report(SessionEvent::Violated { checker, what: format!("{}: {what}", self.name) });
    }
}

impl World<'_> {
    pub(super) fn report_session(&mut self, event: SessionEvent) {
        self.observe_client(ClientEvent::Session(event));
    }
}

/// The result of a future, if it is ready. An application looks again after each input, so it needs no waker.
pub(crate) fn ready<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

/// A number in either of the protocol's forms, or zero if it is absent.
pub(super) fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

pub(super) fn millis(value: &Value) -> Duration {
    Duration::from_millis(number(value))
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
