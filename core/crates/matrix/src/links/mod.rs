//! A link between a room and a Matrix room: its stored record, its state in memory, and the loop of its tasks.

pub(crate) mod create;
pub(crate) mod mappings;
pub(crate) mod remove;
mod spellings;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::{Cell, Ref, RefCell};

use serde::{Deserialize, Serialize};

use self::mappings::Mapping;
use crate::failure::{Failure, Result};
use crate::inbound::backfill::Backfill;
use crate::inbound::{late_redactions, pacing, queue, search_schedule};
use crate::outbound::mentions::Readers;
use crate::output::{Direction, LinkStatus, Output, Report};
use crate::owed::gaps::Gap;
use crate::owed::{self, redactions};
use crate::recovery::{self, Recovery, Survey};
use crate::remote::files::Fetch;
use crate::remote::invitations::Awaited;
use crate::remote::member_lock::MemberLock;
use crate::scheduler::Task;
use crate::shared::{Port, Shared};
use crate::store::{Table, number_of, ordered};

/// The failures in a row after which a temporary one counts as blocking.
const FAILURES_TOLERATED: u32 = 6;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) room: String,
    pub(crate) epoch: u64,
    pub(crate) is_private: bool,
    /// Whether the bridge has created the Matrix room, and so decides all of its state.
    pub(crate) is_created: bool,
    pub(crate) address: String,
    /// The Matrix user who administers a created room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) admin: Option<String>,
    /// Whether the events of expired entries are redacted.
    #[serde(default)]
    pub(crate) redacts_expired: bool,
    /// The Matrix room is the last. It has replaced the others.
    pub(crate) matrix_rooms: Vec<String>,
    /// In the marks of its events. It changes when sequence numbers are used again.
    pub(crate) tag: String,
    /// The one before that. An event that arrives with it is stray.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former_tag: Option<String>,
    /// The time of the last entry before the link, in Unix nanoseconds.
    pub(crate) after_entry: u64,
    /// The time of the link's first Matrix event, in Unix milliseconds.
    pub(crate) since_event: u64,
    #[serde(default)]
    pub(crate) recovery: Recovery,
    #[serde(default, skip_serializing_if = "Gap::is_empty")]
    pub(crate) gap: Gap,

    /// The next entry for Matrix, the chain value before it, and the cluster id under which both hold.
    pub(crate) next: u64,
    pub(crate) chain: String,
    pub(crate) cluster: String,
    /// What may have been sent for the entry `next`.
    pub(crate) sending: Option<Mapping>,
    /// Entries about members may have been missed.
    pub(crate) has_missed: bool,
    pub(crate) notices: Vec<Notice>,

    /// Where the timeline continues. `None` is its beginning.
    pub(crate) token: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replaced: Vec<ReplacedRoom>,
    /// The bot may have been invited back.
    pub(crate) is_invited: bool,
    pub(crate) ending: Option<Ending>,
}

/// An earlier Matrix room of the link, which a late event may still reach.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReplacedRoom {
    pub(crate) id: String,
    pub(crate) token: Option<String>,
    /// It is read until then, in Unix milliseconds.
    pub(crate) until: u64,
    /// A rebuild could not read it, so an unmapped event may be valid.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_unmatched: bool,
}

impl ReplacedRoom {
    pub(crate) fn new(id: &str, token: Option<String>, until: u64) -> Self {
        Self { id: id.into(), token, until, is_unmatched: false }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub(crate) id: u64,
    pub(crate) is_for_matrix: bool,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    /// The erasures that were committed until then are still carried.
    Unlinked,
    Deleted,
    /// After a deletion its events are redacted, while a new room of its name can already be linked.
    Redacting,
    /// Only its rows are left.
    Left,
}

/// What a direction has to show in the status.
#[derive(Debug, Default)]
struct Health {
    failure: Option<Failure>,
    busy_since: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Link {
    pub(crate) id: u64,
    pub(crate) room: String,
    pub(crate) epoch: u64,
    record: RefCell<Record>,
    pub(crate) survey: RefCell<Survey>,
    /// Until then the homeserver counts as not restored.
    pub(crate) confirmed_until: Cell<u64>,
    /// Whether both rooms were fit at the last comparison. Nothing comes from Matrix otherwise.
    pub(crate) is_checked: Cell<bool>,
    pub(crate) compare_at: Cell<u64>,
    pub(crate) bot_level: Cell<i64>,
    /// The users who outrank every power level.
    pub(crate) creators: RefCell<Vec<String>>,
    pub(crate) readers: RefCell<Readers>,
    /// How often the homeserver has called the reaction in flight a duplicate.
    pub(crate) duplicates: Cell<u32>,
    /// The last file that went to Matrix, with its URI there unless it could not be copied.
    pub(crate) copied: RefCell<Option<(serde_json::Value, Option<String>)>>,
    /// How often the download of the Matrix file in flight has failed.
    pub(crate) failed_fetches: Cell<u32>,
    /// By event, the downloads from other servers.
    pub(crate) fetches: RefCell<BTreeMap<String, Fetch>>,
    /// An entry that the room is known to have.
    pub(crate) head: Cell<u64>,
    pub(crate) invitations: RefCell<Awaited>,
    pub(crate) member_lock: RefCell<MemberLock>,
    /// For slow mode, when each Matrix user has written their last message that was carried.
    pub(crate) last_messages: RefCell<BTreeMap<String, u64>>,
    /// The Matrix event that waits for capacity, with the file that has been uploaded for it.
    pub(crate) waiting_file: RefCell<Option<(String, serde_json::Value)>>,
    /// The authors whose refused messages have had a notice lately, with its time.
    pub(crate) refused_authors: RefCell<BTreeMap<String, u64>>,
    pub(crate) owed: RefCell<owed::Progress>,
    pub(crate) backfill: RefCell<Option<Backfill>>,
    pub(crate) search_schedule: RefCell<search_schedule::SearchSchedule>,
    pub(crate) late_redactions: RefCell<late_redactions::Search>,
    health: RefCell<[Health; 2]>,
    last_error: RefCell<Option<Failure>>,
}

pub(crate) fn records(shared: &Shared) -> Table<'_, Record> {
    shared.tables.table("links")
}

pub(crate) fn load(shared: &Shared) {
    for (key, record) in records(shared).from("", usize::MAX) {
        add(shared, number_of(&key), record);
    }
}

pub(crate) fn add(shared: &Shared, id: u64, record: Record) -> Rc<Link> {
    let (room, epoch) = (record.room.clone(), record.epoch);
    let link = Rc::new(Link { id, room, epoch, record: record.into(), ..Link::default() });
    if link.record().ending.is_none() {
        shared
            .index
            .borrow_mut()
            .extend([link.room.clone(), link.matrix_room()].map(|it| (it, link.clone())));
    }
    shared.links.borrow_mut().insert(id, link.clone());
    shared.restarts.borrow_mut().insert(id);
    link
}

impl Link {
    pub(crate) fn record(&self) -> Ref<'_, Record> {
        self.record.borrow()
    }

    pub(crate) fn update(&self, shared: &Shared, change: impl FnOnce(&mut Record)) {
        change(&mut self.record.borrow_mut());
        records(shared).put(&ordered(self.id), &self.record());
    }

    pub(crate) fn table<'a, T>(&self, shared: &'a Shared, name: &str) -> Table<'a, T> {
        shared.tables.table(format_args!("{}/{name}", ordered(self.id)))
    }

    pub(crate) fn matrix_room(&self) -> String {
        self.record().matrix_rooms.last().cloned().unwrap_or_default()
    }

    /// Has the bot try to join at the next comparison, which begins now.
    pub(crate) fn expect_invitation(&self, shared: &Shared) {
        self.update(shared, |it| it.is_invited = true);
        self.compare_at.set(0);
        shared.wake(Task::Link(self.id, Direction::ToMatrix));
    }

    pub(crate) fn note_head(&self, seq: u64) {
        self.head.set(self.head.get().max(seq));
    }

    /// Forgets what its tasks have learned.
    pub(crate) fn reset(&self) {
        self.is_checked.set(false);
        self.compare_at.set(0);
        self.head.set(0);
        self.survey.take();
        self.readers.take();
        self.owed.take();
        self.backfill.take();
        self.search_schedule.take();
        self.late_redactions.take();
        self.health.take();
        self.last_error.take();
    }

    pub(crate) fn status(&self, shared: &Shared, now: u64) -> LinkStatus {
        let (record, health) = (self.record(), self.health.borrow());
        let error = health.iter().find_map(|it| it.failure.clone());
        let state = match record.ending {
            Some(_) => "unlinking",
            None if error.is_some() => "blocked",
            None if self.is_checked.get() && shared.scheduler.borrow().is_connected => "up",
            None => "waiting",
        };
        LinkStatus {
            room: self.room.clone(),
            matrix_room: self.matrix_room(),
            address: record.address.clone(),
            private: record.is_private,
            state: state.into(),
            entries_behind: (self.head.get() + 1).saturating_sub(record.next),
            events_behind: queue::length(shared, self) + pacing::length(shared, self),
            lag_ms: health.iter().filter_map(|it| it.busy_since).min().map_or(0, |it| now.saturating_sub(it)),
            error,
            last_error: redactions::failure(shared, self).or_else(|| self.last_error.borrow().clone()),
        }
    }
}

/// What a task does after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Continue,
    /// Until it is woken, or until this time.
    Wait(u64),
}

/// One of a link's tasks.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) port: Port,
    pub(crate) link: Rc<Link>,
}

impl core::ops::Deref for Context {
    type Target = Port;

    fn deref(&self) -> &Port {
        &self.port
    }
}

impl Context {
    /// Repeats `step`, which begins from the stored state each time.
    pub(crate) async fn work(self, step: impl AsyncFn(&Self) -> Result<Next>) {
        let Task::Link(_, direction) = self.task else { unreachable!("it is a link's task") };
        self.logged_in().await;
        let mut failures = 0_u32;
        loop {
            self.link.health.borrow_mut()[direction as usize].busy_since.get_or_insert(self.now());
            let result = recovery::before(&self, &step).await;
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            self.scheduler.borrow_mut().waiter(self.task).is_failing = failures > 0;
            self.note_result(direction, &result, failures);
            match result {
                Ok(Next::Continue) => {}
                Ok(Next::Wait(deadline)) => self.wait(deadline).await,
                Err(failure) => self.back_off(failures, &failure).await,
            }
        }
    }

    fn note_result(&self, direction: Direction, result: &Result<Next>, failures: u32) {
        let health = &mut self.link.health.borrow_mut()[direction as usize];
        match result {
            Ok(next) => {
                health.busy_since.take_if(|_| *next != Next::Continue);
                if health.failure.take().is_some() {
                    self.report(Report::Resumed(direction));
                }
            }
            Err(failure) => {
                self.link.last_error.replace(Some(failure.clone()));
                // A rate limit slows a room down, and does not block it.
                let has_lasted = failures >= FAILURES_TOLERATED && failure.retry_after_ms == 0;
                let is_blocking = !failure.temporary || has_lasted || health.failure.is_some();
                if is_blocking
                    && health.failure.replace(failure.clone()).is_none_or(|it| it.code != failure.code)
                {
                    self.report(Report::Blocked(direction, failure.clone()));
                }
            }
        }
    }

    pub(crate) fn record(&self) -> Ref<'_, Record> {
        self.link.record()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Record)) {
        self.link.update(self, change);
    }

    pub(crate) fn table<T>(&self, name: &str) -> Table<'_, T> {
        self.link.table(self, name)
    }

    pub(crate) fn matrix_room(&self) -> String {
        self.link.matrix_room()
    }

    pub(crate) fn report(&self, report: Report) {
        if let Report::Skipped(_, failure) | Report::MemberUnchanged(_, failure) = &report {
            self.link.last_error.replace(Some(failure.clone()));
        }
        self.output(Output::Report(self.link.room.clone(), report));
    }

    pub(crate) fn wake_direction(&self, direction: Direction) {
        self.wake(Task::Link(self.link.id, direction));
    }

    pub(crate) fn compare_soon(&self) {
        self.link.compare_at.set(0);
        self.wake_direction(Direction::ToMatrix);
    }

    /// Stores a notice for the Matrix room, unless the same one is still waiting.
    pub(crate) fn add_notice(&self, text: &str) {
        self.store_notice(text, true);
    }

    /// Stores a notice for the TigerChat room.
    pub(crate) fn add_chat_notice(&self, text: &str) {
        self.store_notice(text, false);
        self.wake_direction(Direction::ToMatrix);
    }

    fn store_notice(&self, text: &str, is_for_matrix: bool) {
        let notice = Notice { id: self.random(), is_for_matrix, text: text.into() };
        self.update(|it| it.notices.extend(it.notices.iter().all(|it| it.text != text).then_some(notice)));
    }

    /// Ends this task, and starts the link's tasks again.
    pub(crate) async fn restart<T>(&self) -> T {
        self.restarts.borrow_mut().insert(self.link.id);
        core::future::pending().await
    }

    /// A text that no other link, and no earlier history of this one, has.
    pub(crate) fn unique(&self, what: impl core::fmt::Display) -> String {
        format!("{}-{what}", self.record().tag)
    }
}
