//! A subscription, and the copy of its room that the application makes from it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tigerchat_client_sim::json::Hex;
use tigerchat_client_sim::{
    Discontinuity, Entry, EntryKind, Error, ErrorCode, Failure, Pending, Position, Start, SubscribeOptions,
    Subscription, Update,
};
use tigerchat_core::wire::chat::KIND_MESSAGE;

use super::device::Device;
use super::forks::Forks;
use super::interface::signal_body;
use super::proxy::ALTERED;
use super::truth::Truth;
use super::turn::{RESUME, Turn, number, ready, text};
use crate::observe::history::UserId;
use crate::observe::history::sessions::{Feed, SessionEvent};

/// The updates that one frame can add to a full backlog.
const BACKLOG_EXCESS: usize = 6;

enum Source {
    Opening(Pending<Subscription>),
    Open(Subscription),
    Ended,
}

pub(super) struct Follower {
    pub(super) room: &'static str,
    /// The application takes no updates, so the client pauses the subscription.
    pub(super) is_stalled: bool,
    /// Its name for the `resume` checker.
    reader: UserId,
    options: SubscribeOptions,
    source: Source,
    position: Option<Position>,
    /// The first entry that the copy must have, unless retention has removed it.
    from: Option<u64>,
    /// Where the stream began, if retention had left fewer earlier entries than it has asked for.
    began_late: Option<u64>,
    /// The chain value of each entry.
    copy: BTreeMap<u64, [u8; 32]>,
    /// The room's head when it last began or resumed.
    head: u64,
    is_live: bool,
    /// What it has yet to receive in this audit.
    awaits_signal: bool,
    awaits_marker: bool,
    present: Option<BTreeSet<String>>,
    /// The number of present users, while no single changes arrive.
    count: Option<u64>,
    /// The device's counters when it subscribed.
    cluster_changes: u32,
    restores: u32,
}

impl Follower {
    pub(super) fn open(
        turn: &mut Turn<'_, '_>,
        device: &Device,
        room: &'static str,
        thread: Option<u64>,
    ) -> Self {
        let last = if thread.is_some() { Start::Now } else { Start::Last(3) };
        let mut options =
            SubscribeOptions::from(turn.pick(&[Start::Now, last, Start::After(Position::default())]));
        options.thread = thread;
        options.list_presence = turn.percent(50);
        options.presence_counts = turn.percent(30);
        options.markers = turn.percent(25);

        let mut follower = Self {
            room,
            is_stalled: false,
            reader: UserId(turn.unique_number()),
            options,
            source: Source::Ended,
            position: None,
            from: matches!(options.start, Start::After(_)).then_some(1),
            began_late: None,
            copy: BTreeMap::new(),
            head: 0,
            is_live: false,
            awaits_signal: false,
            awaits_marker: false,
            present: None,
            count: None,
            cluster_changes: device.cluster_changes,
            restores: 0,
        };
        follower.resume(turn, device);
        follower
    }

    /// Whether its position belongs to the cluster id that the device has stored.
    pub(super) fn survives_restart(&self, device: &Device) -> bool {
        self.cluster_changes == device.cluster_changes
    }

    /// Whether its position belongs to a cluster id that the client still knows, or can be checked without one.
    pub(super) fn may_resume(&self, device: &Device) -> bool {
        self.restores == device.conduct.restores || self.position.is_some_and(|at| at.chain.is_some())
    }

    /// Replaces the subscription with one from the stored position.
    pub(super) fn resume(&mut self, turn: &mut Turn<'_, '_>, device: &Device) {
        self.options.start = self.position.map_or(self.options.start, Start::After);
        self.source = Source::Opening(device.process.client().subscribe(self.room, self.options));
        self.restores = device.conduct.restores;
        self.is_live = false;

        turn.note(format_args!("follows {} as {:?} with {:?}", self.room, self.reader, self.options));
        let after = match self.options.start {
            Start::After(position) => Some((position.epoch.unwrap_or(0), position.seq)),
            _ => None,
        };
        self.report(turn, Feed::Requested { after });
    }

    pub(super) fn end(&mut self, turn: &mut Turn<'_, '_>) {
        self.source = Source::Ended;
        self.report(turn, Feed::Dropped);
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.source, Source::Ended)
    }

    /// A thread has gaps, so only the audit finds what its copy lacks.
    fn report(&self, turn: &mut Turn<'_, '_>, step: Feed) {
        if self.options.thread.is_none() {
            turn.report(SessionEvent::Feed { user: self.reader, room: self.room.into(), step });
        }
    }

    pub(super) fn take_updates(&mut self, turn: &mut Turn<'_, '_>, device: &Device) {
        if self.is_stalled {
            return;
        }

        for _ in 0..=device.backlog + BACKLOG_EXCESS {
            let step = match &mut self.source {
                Source::Opening(pending) => {
                    ready(pending).map(|opened| opened.map(|it| self.source = Source::Open(it)))
                }
                Source::Open(subscription) => ready(subscription.next()).map(|update| {
                    update.expect("an error comes last").map(|it| self.on_update(turn, device, it))
                }),
                Source::Ended => None,
            };
            match step {
                None => return,
                Some(Ok(())) => {}
                Some(Err(_)) if device.is_closed => self.end(turn),
                Some(Err(error)) => self.on_error(turn, &error),
            }
        }
        turn.violate(RESUME, format_args!("{:?} has more updates than its backlog allows", self.reader));
    }

    fn on_error(&mut self, turn: &mut Turn<'_, '_>, error: &Error) {
        match error {
            Error::Failed(Failure::ChainBroken { seq }) if turn.scene.altered.contains(seq) => self.end(turn),
            _ if self.options.markers && error.code() == Some(ErrorCode::Unsupported) => self.end(turn),
            _ => {
                let Some(refusal) = error.server_error().filter(|it| !it.temporary) else {
                    turn.violate(
                        RESUME,
                        format_args!("{:?} of {} ends with {error}", self.reader, self.room),
                    );
                    return self.end(turn);
                };
                self.source = Source::Ended;
                self.report(turn, Feed::Failed { code: refusal.code, reason: error.to_string() });
            }
        }
    }

    fn on_update(&mut self, turn: &mut Turn<'_, '_>, device: &Device, update: Update) {
        match update {
            Update::Subscribed { epoch, next, head } => {
                let earlier = if let Start::Last(entries) = self.options.start { entries } else { 0 };
                if self.from.is_none() {
                    let from = (head + 1).saturating_sub(earlier.into());
                    self.from = Some(from);
                    self.began_late = (next > from).then_some(next);
                }
                // A fork can bring the missing entries back.
                if self.cluster_changes != device.cluster_changes {
                    self.from = self.from.max(self.began_late);
                }

                let chain = self.position.filter(|last| last.seq + 1 == next).and_then(|last| last.chain);
                self.position = Some(Position { epoch: Some(epoch), seq: next - 1, chain });
                self.is_live = false;
                self.head = head;
                self.count = None;
                self.present = None;
                self.report(turn, Feed::Subscribed { epoch, next });
            }
            Update::Entry(entry) => self.on_entry(turn, &entry),
            Update::Discontinuity(discontinuity) => self.on_discontinuity(turn, device, discontinuity),
            Update::Live if self.has_caught_up() => self.is_live = true,
            Update::Present(users) if self.options.list_presence => {
                self.present = Some(users.into_iter().collect());
            }
            Update::Presence { user, present: true } => _ = self.present.as_mut().map(|it| it.insert(user)),
            Update::Presence { user, present: false } => _ = self.present.as_mut().map(|it| it.remove(&user)),
            Update::PresenceCount { users, counts_only } if self.options.presence_counts => {
                self.count = counts_only.then_some(users);
            }
            Update::Marker { .. } if self.options.markers => self.awaits_marker = false,
            Update::ThreadRead { thread, .. } if self.options.thread.is_none_or(|own| own == thread) => {}
            Update::Signal { user, body } if body.text() == Some(signal_body(&user, self.room)) => {
                self.awaits_signal = false;
            }
            _ => turn.violate(RESUME, format_args!("gets {update:?} with {:?}", self.options)),
        }
    }

    fn has_caught_up(&self) -> bool {
        self.options.thread.is_some() || self.position.is_some_and(|at| at.seq >= self.head)
    }

    fn on_entry(&mut self, turn: &mut Turn<'_, '_>, entry: &Entry) {
        let last = self.position.replace(entry.position()).unwrap_or_default();
        let body = entry.body.as_ref().map(ToString::to_string).unwrap_or_default();
        let is_verifiable = last.seq + 1 == entry.seq && (last.chain.is_some() || last.seq == 0);
        if entry.seq <= last.seq || (is_verifiable && body.contains(ALTERED)) {
            turn.violate(
                RESUME,
                format_args!("gets entry {} of {}, {body}, at {last:?}", entry.seq, self.room),
            );
        }

        if let Some(thread) = self.options.thread.filter(|thread| !concerns(*thread, entry)) {
            turn.violate(
                RESUME,
                format_args!("gets entry {} of {} in thread {thread}", entry.seq, self.room),
            );
        }

        self.copy.insert(entry.seq, entry.chain);
        self.report(
            turn,
            Feed::Entry { epoch: entry.epoch, seq: entry.seq, body: body.replace(ALTERED, "mtext") },
        );
    }

    fn on_discontinuity(&mut self, turn: &mut Turn<'_, '_>, device: &Device, discontinuity: Discontinuity) {
        let step = match discontinuity {
            Discontinuity::Retention { from, to } => {
                // A fork can bring the entries back, but the application knows that it lacks them.
                self.from = Some(to + 1);
                self.copy.clear();
                Feed::Skipped { from, to }
            }
            Discontinuity::Deleted => Feed::Deleted,
            Discontinuity::Retracted { from } => {
                self.copy.retain(|seq, _| *seq < from);
                self.from = self.from.min(Some(from));
                self.began_late = self.began_late.min(Some(from));
                self.position =
                    self.position.map(|at| Position { seq: at.seq.min(from - 1), chain: None, ..at });
                Feed::Retracted { from }
            }
            _ => {
                self.copy.clear();
                self.from = None;
                self.position = None;
                Feed::Restored
            }
        };

        // The `resume` checker knows only real forks. After an imitated one, it follows the subscription from here.
        let is_imitated = match step {
            Feed::Retracted { .. } => device.proxy.has_forked(),
            Feed::Restored => device.proxy.forks.as_ref().is_some_and(Forks::has_voided_positions),
            _ => false,
        };
        let after = self.position.map(|at| (at.epoch.unwrap_or(0), at.seq));
        self.report(turn, if is_imitated { Feed::Requested { after } } else { step });
    }

    fn follows(&self, entry: &Value) -> bool {
        let parent = number(&entry["parent"]);
        match self.options.thread {
            None => true,
            Some(thread) if entry["kind"] == KIND_MESSAGE => parent == thread,
            Some(thread) => parent.max(number(&entry["body"]["erased"])) >= thread,
        }
    }

    pub(super) fn begin_audit(&mut self) {
        self.awaits_signal = true;
        self.awaits_marker = self.options.markers;
    }

    pub(super) fn compare(&self, truth: &Truth) -> Result<(), String> {
        let name = format!("the subscription {:?} to {}", self.reader, self.room);
        let room =
            truth.rooms.get(self.room).ok_or(format!("{name} continues without access to the room"))?;
        if !self.is_live || self.position.and_then(|at| at.epoch) != Some(room.epoch) {
            return Err(format!("{name} is not live in epoch {}, at {:?}", room.epoch, self.position));
        }

        let owed = room.entries.iter().filter(|it| Some(number(&it["seq"])) >= self.from && self.follows(it));
        let owed = BTreeSet::from_iter(owed.map(|it| (number(&it["seq"]), text(&it["chain"]).to_owned())));
        let held = BTreeSet::from_iter(
            self.copy.range(room.first..).map(|(seq, chain)| (*seq, Hex(chain).to_string())),
        );
        if let Some(entry) = owed.symmetric_difference(&held).next() {
            let verb = if owed.contains(entry) { "lacks" } else { "should not have" };
            return Err(format!("{name} {verb} the entry {entry:?}"));
        }

        if self.awaits_signal || self.awaits_marker {
            return Err(format!("{name} gets no signals, or no markers"));
        }

        let is_right = match self.count {
            Some(count) => count == room.present.len() as u64,
            None => !self.options.list_presence || self.present.as_ref() == Some(&room.present),
        };
        if !is_right {
            return Err(format!(
                "{name} lists {:?} and counts {:?}, but {:?} are present",
                self.present, self.count, room.present
            ));
        }
        Ok(())
    }
}

/// Whether a subscription to a thread may yield an entry.
fn concerns(thread: u64, entry: &Entry) -> bool {
    match entry.kind {
        EntryKind::Message => entry.parent == Some(thread),
        _ => entry.parent.max(entry.erased_seq()) >= Some(thread),
    }
}
