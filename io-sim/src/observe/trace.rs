//! Trace events for human readers: every frame's path, replica states, cut links and disk faults.
//!
//! Checkers get only what users and replicas may know ([`crate::observe::history`]). A diagram needs more,
//! and that cost is paid only when tracing is on.
//!
//! Invariant: tracing changes no random sample, no event and no ordering.

use std::fmt;

use tigerchat_core::types::Instant;
use tigerchat_core::vsr::replica::ReplicaInfo;
use tigerchat_core::wire::frame::Command;

use crate::disk::DiskCounts;
use crate::report::Fate;
use crate::world::World;
use crate::world::network::Place;

/// A trace event. Its places are processes. A node with several replicas shows its replica of the directory or, without
/// one, of the shard with the lowest number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sight {
    /// A frame was sent. `arrives` is `None` if it was dropped.
    Sent {
        number: u64,
        from: Place,
        to: Place,
        command: Command,
        len: usize,
        fate: Fate,
        arrives: Option<Instant>,
    },
    /// The frame with this number reached its destination but was not delivered.
    Unheard {
        number: u64,
    },
    /// A process went up or down, or a replica's status, view, role or checkpoint changed.
    Stands {
        place: Place,
        up: bool,
        view: Option<ReplicaInfo>,
    },
    /// A process is paused until this time.
    Paused {
        place: Place,
        until: Instant,
    },
    Link {
        from: Place,
        to: Place,
        cut: bool,
    },
    /// The latency of a disk is multiplied by `factor`.
    Slow {
        place: Place,
        factor: u32,
    },
    /// A disk is full until this time.
    Full {
        place: Place,
        until: Instant,
    },
    /// An increase in a disk's counters.
    Disk {
        place: Place,
        more: DiskCounts,
    },
    /// A recurring fault begins. Recipes refer to it by its number ([`crate::faults::recipe`]).
    Trouble {
        number: u32,
        kind: String,
    },
}

/// A receiver of trace events.
pub type Tell<'a> = Box<dyn FnMut(Instant, Sight) + 'a>;

/// The receiver of the trace, and the state last reported to it.
pub(crate) struct Tracer<'a> {
    emit: Tell<'a>,
    numbered: u64,
    processes: Vec<Seen>,
    /// Links that are cut, by `from * processes + to`.
    cuts: Vec<bool>,
}

/// What was last seen of a process.
#[derive(Clone, Debug, Default)]
struct Seen {
    up: bool,
    view: Option<ReplicaInfo>,
    paused_until: Instant,
    slowness: u32,
    full_until: Instant,
    disk: DiskCounts,
}

impl fmt::Debug for Tracer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Spectator({} frames)", self.numbered)
    }
}

impl<'a> Tracer<'a> {
    pub(crate) fn new(emit: Tell<'a>, processes: usize) -> Self {
        let seen = Seen { slowness: 1, ..Seen::default() };
        Self { emit, numbered: 0, processes: vec![seen; processes], cuts: vec![false; processes * processes] }
    }
}

impl World<'_> {
    /// Traces a sent frame. Returns its number, or 0 if tracing is off or the frame stays in its process.
    pub(crate) fn trace_sent(
        &mut self,
        (from, to): (Place, Place),
        command: Command,
        len: usize,
        (fate, arrives): (Fate, Option<Instant>),
    ) -> u64 {
        let now = self.now;
        let Some(tracer) = &mut self.tracer else { return 0 };
        let (from, to) = (self.processes[from].host, self.processes[to].host);
        if from == to {
            return 0;
        }
        tracer.numbered += 1;
        let number = tracer.numbered;
        (tracer.emit)(now, Sight::Sent { number, from, to, command, len, fate, arrives });
        number
    }

    pub(crate) fn see(&mut self, sight: impl FnOnce() -> Sight) {
        let now = self.now;
        if let Some(tracer) = &mut self.tracer {
            (tracer.emit)(now, sight());
        }
    }

    /// Traces the state changes after an event.
    pub(crate) fn trace_changes(&mut self) {
        let Some(mut tracer) = self.tracer.take() else { return };
        let hosts = tracer.processes.len();
        for place in 0..hosts {
            self.trace_process(place, &mut tracer);
            for to in (0..hosts).filter(|to| *to != place) {
                let cut = !self.network.is_up(place, to);
                let was = &mut tracer.cuts[place * hosts + to];
                if *was != cut {
                    *was = cut;
                    (tracer.emit)(self.now, Sight::Link { from: place, to, cut });
                }
            }
        }
        self.tracer = Some(tracer);
    }

    fn trace_process(&self, place: Place, tracer: &mut Tracer<'_>) {
        let process = &self.processes[place];
        let running = process.guests.iter().copied().filter(|it| self.processes[*it].is_up());
        let shown = running.min_by_key(|it| self.shard_at(*it)).unwrap_or(place);
        let view = self.view_of(shown);
        let seen = &mut tracer.processes[place];
        let emit = &mut tracer.emit;
        let stance =
            |view: &Option<ReplicaInfo>| view.map(|it| (it.status, it.view, it.is_primary, it.checkpoint));
        if (seen.up, stance(&seen.view)) != (process.is_up(), stance(&view)) {
            (seen.up, seen.view) = (process.is_up(), view);
            emit(self.now, Sight::Stands { place, up: seen.up, view });
        }
        if seen.paused_until != process.paused_until {
            seen.paused_until = process.paused_until;
            if process.paused_until > self.now {
                emit(self.now, Sight::Paused { place, until: process.paused_until });
            }
        }
        let Some(disk) = &self.processes[shown].disk else { return };
        if seen.slowness != disk.slowness {
            seen.slowness = disk.slowness;
            emit(self.now, Sight::Slow { place, factor: disk.slowness });
        }
        if seen.full_until != disk.full_until {
            seen.full_until = disk.full_until;
            if disk.full_until > self.now {
                emit(self.now, Sight::Full { place, until: disk.full_until });
            }
        }
        let counts = self.disk_counts_of(process.guests.iter().copied().chain([place]));
        if seen.disk != counts {
            // A restore gives a machine new disks, whose counts begin at zero.
            let more = DiskCounts {
                damaged: counts.damaged.saturating_sub(seen.disk.damaged),
                repaired: counts.repaired.saturating_sub(seen.disk.repaired),
                errors: counts.errors.saturating_sub(seen.disk.errors),
            };
            seen.disk = counts;
            emit(self.now, Sight::Disk { place, more });
        }
    }
}
