//! One direction between two clusters: the list of rooms, their schedule, and the commands in flight.
//!
//! Invariant: memory is bounded by the window and by the number of global rooms. A backlog stays at the source.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString as _};
use core::time::Duration;

use serde_json::{Value, json};

use crate::frames::{Failure, Frame, Reply};
use crate::output::{Output, Report, Side, Stats};
use crate::room::{Backoff, Call, Room};

/// The id of a link's first command. Lower ones are left to its caller, for `connect`, `refresh` and `ping`.
pub const FIRST_ID: u64 = 100;
/// The window: commands in flight, the exports among them, and their bytes.
const CALLS_MAX: usize = 512;
const EXPORTS_MAX: usize = 4;
const BYTES_MAX: usize = 1 << 20;
const WAIT_MS: u32 = 5_000;
/// A connection is given up when a command has waited this long.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
struct Pending {
    /// `None` for `changes`.
    call: Option<(String, Call)>,
    side: Side,
    bytes: usize,
    deadline: Duration,
}

/// Carries a tenant's global rooms from one region to another.
///
/// The caller keeps an authenticated WebSocket connection to each. After every event, and at the [deadline](Self::deadline),
/// it calls [`Self::poll`] until that returns `None`. Times are those of any monotonic clock.
#[derive(Debug, Default)]
pub struct Link {
    /// By [`Side`]: the region, the last cluster id, and whether it is connected.
    regions: [String; 2],
    clusters: [String; 2],
    is_up: [bool; 2],
    cursor: Option<String>,
    is_listing: bool,
    listing: Backoff,
    rooms: BTreeMap<String, Room>,
    schedule: BTreeSet<(Duration, String)>,
    pending: BTreeMap<u64, Pending>,
    next_id: u64,
    outputs: VecDeque<Output>,
    stats: Stats,
}

impl Link {
    #[must_use]
    pub fn new(source: &str, destination: &str) -> Self {
        Self { regions: [source.into(), destination.into()], next_id: FIRST_ID, ..Self::default() }
    }

    /// Reports a login, with the `cluster` of its reply. Under another id, any room may have lost entries.
    pub fn connected(&mut self, now: Duration, side: Side, cluster: &str) {
        let is_replaced = core::mem::replace(&mut self.clusters[side as usize], cluster.into()) != cluster;
        self.disconnected(now, side);
        self.is_up[side as usize] = true;
        if is_replaced {
            self.restart_rooms(now, true);
            self.pending.retain(|_, it| it.call.is_some());
            (self.cursor, self.is_listing, self.stats.is_listed) = (None, false, false);
        }
    }

    pub fn disconnected(&mut self, now: Duration, side: Side) {
        if core::mem::take(&mut self.is_up[side as usize]) {
            self.pending.retain(|_, it| it.side != side);
            self.outputs.retain(|it| !matches!(it, Output::Send(to, _) if *to == side));
            self.is_listing &= side != Side::Source;
            self.restart_rooms(now, false);
        }
    }

    fn restart_rooms(&mut self, now: Duration, includes_idle: bool) {
        self.schedule.clear();
        for (name, room) in self.rooms.iter_mut().filter(|(_, room)| includes_idle || !room.is_idle()) {
            room.restart(now, self.next_id);
            room.due = Some(now);
            self.schedule.insert((now, name.clone()));
        }
    }

    /// Takes a frame from either connection, and ignores it unless it answers one of its own commands.
    pub fn receive(&mut self, now: Duration, frame: &str) {
        let Ok(Frame { id, error, result }) = serde_json::from_str(frame) else { return };
        let Some(Pending { call, .. }) = self.pending.remove(&id) else { return };
        let result = error.map_or(Ok(result), Err);
        self.stats.imported += result.as_ref().map_or(0, |reply| reply.imported);
        match call {
            None => self.on_changes(now, result),
            Some((name, call)) if self.rooms.get(&name).is_some_and(|room| room.valid_from <= id) => {
                self.on_result(now, name, call, result);
            }
            Some(_) => {}
        }
    }

    fn on_changes(&mut self, now: Duration, result: Result<Reply, Failure>) {
        self.is_listing = false;
        let page = match result {
            Ok(page) => page,
            Err(failure) => {
                (self.stats.refusals, self.stats.is_listed) = (self.stats.refusals + 1, false);
                self.cursor.take_if(|_| !failure.temporary);
                if self.listing.fail(now, &failure) {
                    self.report(Report::Blocked { room: String::new(), side: Side::Source, failure });
                }
                return;
            }
        };
        if core::mem::take(&mut self.listing).blocked.is_some() {
            self.report(Report::Resumed { room: String::new() });
        }
        (self.cursor, self.stats.is_listed) =
            (page.cursor, !page.partial && (self.stats.is_listed || !page.more));
        if page.partial && page.items.is_empty() {
            self.listing.fail(now, &Failure { temporary: true, ..Failure::default() });
        }
        for name in page.items.into_iter().map(|item| item.room) {
            let room = self.rooms.entry(name.clone()).or_default();
            if room.valid_from == 0 {
                room.restart(now, self.next_id);
            }
            room.note_news(now);
            self.reschedule(now, name);
        }
    }

    fn on_result(&mut self, now: Duration, name: String, call: Call, result: Result<Reply, Failure>) {
        let (room, moment) =
            (self.rooms.get_mut(&name).expect("the caller has found it"), (now, self.next_id));
        let (was_blocked, mut next) = (room.backoff.blocked.is_some(), None);
        let report = match result {
            Ok(reply) => {
                next = room.on_reply(moment, call, &reply).map(|call| (call, reply.batch));
                let is_new_gap = reply.gap && !was_blocked;
                self.stats.gaps += u64::from(is_new_gap);
                is_new_gap.then(|| Report::Gap { room: name.clone() })
            }
            Err(failure) if room.on_refusal(moment, &call, failure.code) => {
                self.stats.refusals += 1;
                let is_new = room.backoff.fail(now, &failure);
                is_new.then(|| Report::Blocked { room: name.clone(), side: call.side(), failure })
            }
            Err(_) => None,
        };
        if room.is_idle() {
            (room.behind_since, room.backoff) = (None, Backoff::default());
        }
        let resumed =
            (was_blocked && room.backoff.blocked.is_none()).then(|| Report::Resumed { room: name.clone() });
        self.outputs.extend(report.into_iter().chain(resumed).map(Output::Report));
        if let Some((call, batch)) = next {
            self.call(now, &name, call, batch);
        }
        self.reschedule(now, name);
    }

    fn report(&mut self, report: Report) {
        self.outputs.push_back(Output::Report(report));
    }

    /// A room that is already waiting keeps its place, so that busy rooms starve no other.
    fn reschedule(&mut self, now: Duration, name: String) {
        let room = self.rooms.get_mut(&name).expect("the caller has changed it");
        let due = room.next_due().map(|due| due.max(room.due.map_or(now, |old| old.min(now))));
        if let Some(old) = core::mem::replace(&mut room.due, due) {
            self.schedule.remove(&(old, name.clone()));
        }
        if room.has_ended() {
            self.rooms.remove(&name);
        }
        self.schedule.extend(due.map(|due| (due, name)));
    }

    fn call(&mut self, now: Duration, room: &str, call: Call, batch: Option<String>) {
        let [source, to] = &self.regions;
        let command = match &call {
            Call::Export(after) => json!({"export": {"room": room, "to": to, "after": after}}),
            Call::ExportBack => json!({"export": {"room": room, "to": source}}),
            Call::Confirm(position) => json!({"confirm": {"room": room, "to": to, "position": position}}),
            _ => json!({"import": {"room": room, "batch": batch}}),
        };
        self.send(now, call.side(), Some((room.into(), call)), command);
    }

    fn send(&mut self, now: Duration, side: Side, call: Option<(String, Call)>, mut command: Value) {
        command["id"] = self.next_id.into();
        let frame = command.to_string();
        self.pending
            .insert(self.next_id, Pending { call, side, bytes: frame.len(), deadline: now + TIMEOUT });
        self.next_id += 1;
        self.outputs.push_back(Output::Send(side, frame));
    }

    fn listing_due(&self) -> Option<Duration> {
        (self.is_up[Side::Source as usize] && !self.is_listing).then_some(self.listing.until)
    }

    fn room_due(&self) -> Option<Duration> {
        let (due, _) = self.schedule.first()?;
        let is_export = |it: &&Pending| matches!(it.call, Some((_, Call::Export(_))));
        let has_window = self.is_up == [true; 2]
            && self.pending.len() < CALLS_MAX
            && self.pending.values().filter(is_export).count() < EXPORTS_MAX
            && self.pending.values().map(|it| it.bytes).sum::<usize>() < BYTES_MAX;
        has_window.then_some(*due)
    }

    /// The next thing to do.
    pub fn poll(&mut self, now: Duration) -> Option<Output> {
        if let Some(&Pending { side, .. }) = self.pending.values().next().filter(|it| it.deadline <= now) {
            self.disconnected(now, side);
            return Some(Output::Reconnect(side));
        }
        if self.room_due().is_some_and(|due| due <= now) {
            let (_, name) = self.schedule.pop_first().expect("it is due");
            let room = self.rooms.get_mut(&name).expect("it is scheduled");
            room.due = None;
            let call = room.begin(now);
            self.call(now, &name, call, None);
            self.reschedule(now, name);
        }
        if self.listing_due().is_some_and(|due| due <= now) {
            self.is_listing = true;
            let wait_ms = if self.stats.is_listed { WAIT_MS } else { 0 };
            let command = json!({"changes": {"global": true, "after": self.cursor, "wait_ms": wait_ms}});
            self.send(now, Side::Source, None, command);
        }
        self.outputs.pop_front()
    }

    /// When [`Self::poll`] has something to do without another event.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let timeout = self.pending.values().next().map(|it| it.deadline);
        [timeout, self.listing_due(), self.room_due()].into_iter().flatten().min()
    }

    /// It visits every room.
    #[must_use]
    pub fn stats(&self, now: Duration) -> Stats {
        let behind = || self.rooms.values().filter_map(|room| room.behind_since);
        Stats {
            rooms: self.rooms.len() as u64,
            behind: behind().count() as u64,
            blocked: self.rooms.values().filter(|room| room.backoff.blocked.is_some()).count() as u64,
            lag: now.saturating_sub(behind().min().unwrap_or(now)),
            ..self.stats
        }
    }
}
