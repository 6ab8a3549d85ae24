//! The levels of the LSM tree, and the scheduling of compaction.
//!
//! Invariant: for each room, runs hold disjoint ranges of sequences. A message is in the run where
//! its room starts latest, at or before its sequence.
//!
//! Each interval's messages become a run in level 0. When a level has `fan_out` runs, they are
//! merged into one run of the next level. A merge is paced by incoming data, so it ends by the time
//! as much has arrived as it merges. With little incoming data that could take forever, so it also
//! has a deadline in intervals, which keeps every level within [`BEHIND`] times the fan-out. See
//! `docs/internals/storage/lsm.md`.

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;

use smallvec::SmallVec;

use super::Key;
use super::extent::Extent;
use super::job::{Input, Job, Purpose};
use super::run::{Builder, Entry, Run};
use crate::store::grid::GridShape;
use crate::store::grid::block::BlockRef;
use crate::store::grid::writer::Writer;
use crate::wire::codec::{Malformed, Reader};

/// Maximum number of levels. With a fan-out of two and one interval per second, this lasts a
/// hundred years.
const LEVELS_MAX: usize = 32;

/// The bound on compaction backlog. When a merge ends, newer runs span at most this many times the
/// intervals it merged. Three is the smallest value that gives each merge as many intervals as it
/// merges, for any fan-out and with sweeps in between.
pub const BEHIND: u64 = 3;

/// A sweep starts when more than one in this many records is dead.
const DEAD: u64 = 4;
/// The same threshold when space is scarce.
const DEAD_SCARCE: u64 = 64;

/// The runs of history, by level, and their compaction jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    pub levels: Vec<Level>,
    /// The number of records that retention has cut but that are still in a run.
    pub dead: u64,
    /// The number of the last checkpoint whose interval had a retention cut.
    pub cut: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Level {
    /// Oldest first, excluding the inputs of `job`.
    pub runs: Vec<Run>,
    pub job: Option<Job>,
}

/// The part of a room's history in one run: from sequence `first` up to, but excluding, `until`.
#[derive(Clone, Copy, Debug)]
pub struct Segment<'a> {
    pub run: &'a Run,
    pub first: u64,
    pub until: Key,
}

/// Segments of one room.
pub(super) type Segments<'a> = SmallVec<Segment<'a>, 32>;

impl Tree {
    /// All runs, including the inputs and outputs of jobs.
    pub fn runs(&self) -> impl Iterator<Item = &Run> {
        self.levels.iter().flat_map(|level| {
            let job = level
                .job
                .iter()
                .flat_map(|job| job.inputs.iter().map(|input| &input.run).chain([&job.output.run]));
            level.runs.iter().chain(job)
        })
    }

    /// The inputs of all jobs.
    pub fn inputs(&self) -> impl Iterator<Item = &Input> {
        self.levels.iter().filter_map(|level| level.job.as_ref()).flat_map(|job| &job.inputs)
    }

    /// The number of records on disk. Those in partly consumed input blocks may count twice.
    #[must_use]
    pub fn records(&self) -> u64 {
        let of_level = |level: &Level| level.runs.iter().map(|run| run.totals.records).sum::<u64>();
        let total: u64 = self.levels.iter().map(of_level).sum();
        // For a job, count its output and the unconsumed blocks of its inputs.
        let jobs = self.levels.iter().filter_map(|level| level.job.as_ref());
        let partial = |job: &Job| {
            let left = job.inputs.iter().flat_map(|input| &input.run.entries[input.consumed..]);
            job.output.run.totals.records + left.map(|entry| u64::from(entry.records)).sum::<u64>()
        };
        total + jobs.map(partial).sum::<u64>()
    }

    /// All blocks that a checkpoint of this tree references.
    pub fn references(&self) -> impl Iterator<Item = &BlockRef> {
        self.levels.iter().flat_map(|level| {
            let runs = level.runs.iter().flat_map(Run::references);
            let job = level.job.iter().flat_map(|job| {
                let inputs = job.inputs.iter().flat_map(|input| {
                    let index = input.run.index.iter().map(|index| &index.reference);
                    index.chain(input.run.entries[input.consumed..].iter().map(|entry| &entry.reference))
                });
                inputs.chain(job.output.run.references())
            });
            runs.chain(job)
        })
    }

    /// Calls `each` for every segment of a room's history, in no particular order.
    pub fn segments<'a>(&'a self, room: u32, mut each: impl FnMut(Segment<'a>)) {
        for level in &self.levels {
            for run in &level.runs {
                if let Some(first) = run.first_of(room) {
                    each(Segment { run, first, until: Key::END });
                }
            }
            if let Some(job) = &level.job {
                segments_of_job(job, room, &mut each);
            }
        }
    }

    /// At least the segments that hold the room's sequences `low..=high`, in no particular order. For a single message,
    /// it does not search the runs that are older than its holder.
    pub(super) fn segments_between(&self, room: u32, low: u64, high: u64) -> Segments<'_> {
        let mut segments = Segments::new();
        match low.cmp(&high) {
            Ordering::Less => self.segments(room, |segment| segments.push(segment)),
            Ordering::Equal => segments.extend(self.holder(Key { room, seq: low })),
            Ordering::Greater => {}
        }
        segments
    }

    /// Each room's first sequence on disk, or `u64::MAX` if it has none. Scanning each run once is
    /// far cheaper than calling [`Self::segments`] for every room.
    #[must_use]
    pub fn oldest(&self, rooms: u32) -> Vec<u64> {
        let mut oldest = vec![u64::MAX; rooms as usize];
        let mut lower = |Key { room, seq }: Key| {
            // The index came from disk, so it may name rooms that do not exist.
            if let Some(oldest) = oldest.get_mut(room as usize) {
                *oldest = (*oldest).min(seq);
            }
        };
        for level in &self.levels {
            level.runs.iter().flat_map(Run::firsts).for_each(&mut lower);
            let Some(Job { inputs, output, position, .. }) = &level.job else { continue };
            output.run.firsts().take_while(|first| first < position).for_each(&mut lower);
            for input in inputs {
                // Keys before the job's position count in its output.
                let left = input.run.firsts().filter(|first| first.room >= position.room);
                left.for_each(|first| lower(first.max(*position)));
            }
        }
        oldest
    }

    /// The segment that holds this message, if it is on disk. The search begins at the newest run and ends at the
    /// holder, so a recent message costs the same however many older runs there are.
    pub(super) fn holder(&self, key: Key) -> Option<Segment<'_>> {
        let found = self.levels.iter().find_map(|level| level.holder(key));
        debug_assert_eq!(
            found.map(|segment| segment.first),
            self.latest_start(key),
            "a room starts later in newer runs"
        );
        found
    }

    /// The highest sequence up to the key's at which any segment of its room starts.
    fn latest_start(&self, key: Key) -> Option<u64> {
        let mut latest = None;
        self.segments(key.room, |segment| {
            if segment.first <= key.seq {
                latest = latest.max(Some(segment.first));
            }
        });
        latest
    }

    /// The block that holds this message if it is on disk, and the room's first valid sequence
    /// there. A partly consumed input block also holds earlier records, which the job's output
    /// supersedes.
    #[must_use]
    pub fn find(&self, key: Key) -> Option<(&Entry, u64)> {
        let segment = self.holder(key)?;
        segment.run.find(key).map(|entry| (entry, segment.first))
    }

    /// The next key after this one at which a block or a run's part of the room begins, or else the start of the next room.
    pub(crate) fn next_boundary(&self, key: Key) -> Key {
        let mut next = Key { room: key.room + 1, seq: 0 };
        for run in self.runs() {
            let Some(seq) = run.first_of(key.room) else { continue };
            let block = run.entries.get(run.entries.partition_point(|entry| entry.first <= key));
            next =
                next.min(if seq > key.seq { Key { seq, ..key } } else { block.map_or(next, |it| it.first) });
        }
        next
    }

    /// The blocks that hold the room's sequences `low..=high`, in order, as far as they are on
    /// disk.
    #[must_use]
    pub fn holders(&self, room: u32, low: u64, high: u64) -> Vec<BlockRef> {
        self.extents(room, low, high).iter().map(|extent| extent.reference).collect()
    }

    /// Like [`Self::holders`], with the part of each block that has the messages.
    pub(super) fn extents(&self, room: u32, low: u64, high: u64) -> Vec<Extent> {
        let mut segments = self.segments_between(room, low, high);
        segments.sort_unstable_by_key(|segment| segment.first);
        let mut holders = Vec::new();
        for (at, segment) in segments.iter().enumerate() {
            // A segment ends where the next one starts.
            let end = segments.get(at + 1).map_or(high, |next| high.min(next.first.saturating_sub(1)));
            let start = low.max(segment.first);
            if start <= end {
                holders.extend(segment.run.extents(Key { room, seq: start }, Key { room, seq: end }));
            }
        }
        holders
    }

    /// The block in which to look for the room's first message at or after `time`, ignoring keys
    /// before `from`. It is the last block that starts no later than `time`, in the oldest segment
    /// that reaches `time`. Messages that are not on disk are newer than all of these.
    #[must_use]
    pub fn find_since(&self, from: Key, time: u64) -> Option<&Entry> {
        let is_late = |segment: &Segment<'_>| segment.run.totals.last_time >= time;
        let mut oldest = self.holder(from).filter(is_late);
        self.segments(from.room, |segment| {
            let is_newer = segment.first > from.seq && is_late(&segment);
            if is_newer && oldest.is_none_or(|oldest| segment.first < oldest.first) {
                oldest = Some(segment);
            }
        });
        let Segment { run, first, until } = oldest?;
        run.find_since(Key { seq: from.seq.max(first), ..from }, time, until)
    }

    /// Starts the compaction jobs that are due before the work of checkpoint `number`.
    ///
    /// `is_scarce` lowers the threshold for a sweep, and `swept` is the number of blocks that one
    /// checkpoint can sweep. Returns the level whose merge should run faster because it removes
    /// dead records.
    pub fn plan(&mut self, number: u64, fan_out: usize, is_scarce: bool, swept: usize) -> Option<usize> {
        // The number of intervals covered by the levels below this one.
        let mut newer = 0_u64;
        for (at, level) in self.levels.iter_mut().enumerate() {
            let of_run = intervals_of_run(at, fan_out);
            if level.runs.len() >= fan_out && level.job.is_none() {
                let inputs = level.runs.drain(..fan_out).map(Input::whole).collect();
                let merged = of_run.saturating_mul(fan_out as u64);
                let behind = newer.saturating_add(of_run.saturating_mul(level.runs.len() as u64));
                // After a shortage of space the backlog may exceed its bound. Each merge then
                // shortens the level.
                let least = merged - merged / 4;
                let due =
                    number.saturating_add(merged.saturating_mul(BEHIND).saturating_sub(behind).max(least));
                level.job = Some(Job::new(Purpose::Merge, due, inputs, number));
            }
            let runs = level.runs.len() + level.job.as_ref().map_or(0, |job| job.inputs.len());
            newer = newer.saturating_add(of_run.saturating_mul(runs as u64));
        }
        if self.is_worth_a_sweep(is_scarce) { self.plan_sweep(number, fan_out, swept) } else { None }
    }

    fn is_worth_a_sweep(&self, is_scarce: bool) -> bool {
        self.dead.saturating_mul(if is_scarce { DEAD_SCARCE } else { DEAD }) > self.records()
    }

    fn sweeps(&self) -> bool {
        let is_sweep = |job: &Job| matches!(job.purpose, Purpose::Sweep { .. });
        self.levels.iter().any(|level| level.job.as_ref().is_some_and(is_sweep))
    }

    /// Whether a sweep is running or due.
    #[must_use]
    pub fn is_swept(&self, is_scarce: bool) -> bool {
        self.sweeps() || self.is_worth_a_sweep(is_scarce)
    }

    /// Starts a sweep of the run that was filtered longest ago, unless a sweep is running or
    /// nothing has been cut since. If that run is an input of a merge, returns its level instead,
    /// so that the merge speeds up. Otherwise a long merge would hold all dead records while sweeps
    /// rewrote runs that have none.
    ///
    /// The sweep includes the following runs, as many as one checkpoint can handle. Sweeping tiny
    /// leftover runs at one per interval would not keep up with new data. `cargo xtask growth`
    /// exercises both cases.
    fn plan_sweep(&mut self, number: u64, fan_out: usize, swept: usize) -> Option<usize> {
        if self.sweeps() {
            return None;
        }
        let idle = self.levels.iter().enumerate().rev().filter(|(_, level)| level.job.is_none());
        let runs = idle.flat_map(|(at, level)| {
            level.runs.iter().enumerate().map(move |(place, run)| (run.totals.filtered, at, place))
        });
        // On a tie this takes the first run, which has the oldest messages.
        let idle = runs.min_by_key(|(filtered, ..)| *filtered);
        let merged = self.levels.iter().enumerate().filter_map(|(at, level)| {
            let inputs = level.job.iter().flat_map(|job| &job.inputs).filter(|input| !input.is_used_up());
            Some((inputs.map(|input| input.run.totals.filtered).min()?, at))
        });
        if let Some((filtered, at)) = merged.min()
            && idle.is_none_or(|(idle, ..)| filtered <= idle)
        {
            return (filtered < self.cut).then_some(at);
        }
        let (filtered, at, place) = idle?;
        if filtered < self.cut {
            let level = &mut self.levels[at];
            let end = place + swept_together(&level.runs[place..], (self.dead, self.cut), fan_out, swept);
            let inputs = level.runs.drain(place..end).map(Input::whole).collect();
            let purpose = Purpose::Sweep { place: place as u32 };
            // The level cannot merge during the sweep.
            let due = number.saturating_add(intervals_of_run(at, fan_out).saturating_mul(fan_out as u64 - 1));
            level.job = Some(Job::new(purpose, due, inputs, number));
        }
        None
    }

    /// Installs the results of checkpoint work: the new run and each level's job position. Releases
    /// the index blocks that are no longer referenced.
    pub fn install(
        &mut self,
        run: Option<Run>,
        positions: &[Option<Key>],
        dropped: u64,
        writer: &mut Writer,
    ) {
        self.dead -= dropped;
        for (at, position) in positions.iter().enumerate() {
            let Some(position) = *position else { continue };
            let job = self.levels[at].job.as_mut().expect("a job has a position");
            job.position = position;
            job.prune(|reference| writer.release(reference));
            if position == Key::END {
                let job = self.levels[at].job.take().expect("checked above");
                debug_assert!(job.inputs.iter().all(|input| input.run.index.is_empty()), "all is consumed");
                self.complete(at, job);
            }
        }
        if let Some(run) = run {
            self.level(0).runs.push(run);
        }
    }

    fn complete(&mut self, at: usize, job: Job) {
        let run = job.output.run;
        if run.entries.is_empty() {
            return;
        }
        match job.purpose {
            Purpose::Merge => self.level(at + 1).runs.push(run),
            Purpose::Sweep { place } => self.levels[at].runs.insert(place as usize, run),
        }
    }

    fn level(&mut self, at: usize) -> &mut Level {
        while self.levels.len() <= at {
            self.levels.push(Level::default());
        }
        &mut self.levels[at]
    }

    /// Encodes the tree for the manifest.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.dead.to_le_bytes());
        out.extend_from_slice(&self.cut.to_le_bytes());
        out.extend_from_slice(&(self.levels.len() as u32).to_le_bytes());
        for level in &self.levels {
            out.extend_from_slice(&(level.runs.len() as u32).to_le_bytes());
            level.runs.iter().for_each(|run| run.encode(out));
            out.push(u8::from(level.job.is_some()));
            if let Some(job) = &level.job {
                encode_job(job, out);
            }
        }
    }

    /// Decodes a tree from the manifest. Load the run indexes next, then call [`Self::resume`].
    pub fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let mut tree = Self { dead: fields.u64()?, cut: fields.u64()?, levels: Vec::new() };
        let levels = fields.u32()? as usize;
        if levels > LEVELS_MAX {
            return Err(Malformed);
        }
        for _ in 0..levels {
            let mut level = Level::default();
            for _ in 0..fields.u32()? {
                level.runs.push(Run::decode(fields, shape)?);
            }
            level.job = match fields.u8()? {
                0 => None,
                1 => Some(decode_job(fields, shape)?),
                _ => return Err(Malformed),
            };
            tree.levels.push(level);
        }
        Ok(tree)
    }

    /// All runs, in the order in which their indexes are read.
    pub fn runs_mut(&mut self) -> impl Iterator<Item = &mut Run> {
        self.levels.iter_mut().flat_map(|level| {
            let job = level.job.iter_mut().flat_map(|job| {
                job.inputs.iter_mut().map(|input| &mut input.run).chain([&mut job.output.run])
            });
            level.runs.iter_mut().chain(job)
        })
    }

    /// Validates the tree once all indexes are loaded, and prepares job outputs for appending.
    pub fn resume(&mut self) -> Result<(), Malformed> {
        if self.levels.iter().flat_map(|level| &level.runs).any(|run| run.entries.is_empty()) {
            return Err(Malformed);
        }
        for level in &mut self.levels {
            let Some(job) = &mut level.job else { continue };
            let is_beyond = |input: &Input| input.consumed > input.run.entries.len();
            let is_elsewhere = |place: u32| place as usize > level.runs.len();
            if job.inputs.iter().any(is_beyond)
                || matches!(job.purpose, Purpose::Sweep { place } if is_elsewhere(place))
            {
                return Err(Malformed);
            }
            job.output = Builder::resume(core::mem::take(&mut job.output.run));
        }
        if self.dead > self.records() { Err(Malformed) } else { Ok(()) }
    }
}

/// The number of leading runs to sweep together, at least one. It takes runs until they have as
/// many records as are dead, since dead records are usually the oldest. It stops at a run filtered
/// since the last cut, which has nothing to drop, and at `most` blocks, which is all that one
/// checkpoint can sweep.
fn swept_together(runs: &[Run], (dead, cut): (u64, u64), fan_out: usize, most: usize) -> usize {
    let (mut records, mut blocks) = (0, 0);
    let is_swept = |run: &&Run| {
        let is_worth_it = records < dead && run.totals.filtered < cut;
        records += run.totals.records;
        blocks += run.entries.len();
        is_worth_it && blocks <= most
    };
    runs.iter().take(fan_out).take_while(is_swept).count().max(1)
}

/// The maximum number of intervals in a run of this level, unless a sweep combined several runs.
fn intervals_of_run(level: usize, fan_out: usize) -> u64 {
    (fan_out as u64).saturating_pow(level as u32)
}

impl Level {
    /// This level's newest segment that starts at or before the key.
    fn holder(&self, key: Key) -> Option<Segment<'_>> {
        let best = newest_holder(self.runs.iter(), key);

        // A merge has the level's oldest runs, but a sweep can have any.
        let job = self.job.as_ref().filter(|job| best.is_none() || job.purpose != Purpose::Merge);
        let in_job = job.and_then(|job| holder_in_job(job, key));
        in_job.into_iter().chain(best).max_by_key(|segment| segment.first)
    }
}

/// The newest segment that starts at or before the key. The oldest run comes first.
fn newest_holder<'a>(runs: impl DoubleEndedIterator<Item = &'a Run>, key: Key) -> Option<Segment<'a>> {
    runs.rev().find_map(|run| {
        let first = run.first_of(key.room).filter(|first| *first <= key.seq)?;
        Some(Segment { run, first, until: Key::END })
    })
}

/// A job's newest segment that starts at or before the key.
fn holder_in_job(job: &Job, key: Key) -> Option<Segment<'_>> {
    if key.room > job.position.room {
        return newest_holder(job.inputs.iter().map(|input| &input.run), key);
    }

    let mut best: Option<Segment<'_>> = None;
    segments_of_job(job, key.room, &mut |segment| {
        if segment.first <= key.seq && best.is_none_or(|best| best.first < segment.first) {
            best = Some(segment);
        }
    });
    best
}

impl Input {
    fn whole(run: Run) -> Self {
        Self { run, consumed: 0 }
    }

    fn is_used_up(&self) -> bool {
        self.consumed == self.run.entries.len()
    }
}

impl Job {
    fn new(purpose: Purpose, due: u64, inputs: Vec<Input>, number: u64) -> Self {
        let mut output = Builder::default();
        output.run.totals.filtered = number;
        Self { purpose, due, inputs, position: Key::MIN, output }
    }
}

fn segments_of_job<'a>(job: &'a Job, room: u32, each: &mut impl FnMut(Segment<'a>)) {
    let position = job.position;
    // The output may have grown since the last checkpoint. Keys at or after the position do not
    // count yet.
    let output = &job.output.run;
    if let Some(first) = output.first_of(room).filter(|seq| Key { room, seq: *seq } < position) {
        each(Segment { run: output, first, until: position });
    }
    if room < position.room {
        return;
    }
    // Among the inputs whose room starts at or before the position, only the one that starts last
    // holds it.
    let at = if room == position.room { position.seq } else { 0 };
    let mut holds: Option<(u64, &Run)> = None;
    for run in job.inputs.iter().map(|input| &input.run) {
        match run.first_of(room) {
            Some(first) if first > at => each(Segment { run, first, until: Key::END }),
            Some(first) if holds.is_none_or(|(best, _)| best < first) => holds = Some((first, run)),
            _ => {}
        }
    }
    if let Some((_, run)) = holds {
        each(Segment { run, first: at, until: Key::END });
    }
}

fn encode_job(job: &Job, out: &mut Vec<u8>) {
    let place = match job.purpose {
        Purpose::Merge => 0,
        Purpose::Sweep { place } => place + 1,
    };
    out.extend_from_slice(&place.to_le_bytes());
    out.extend_from_slice(&job.due.to_le_bytes());
    out.extend_from_slice(&job.position.room.to_le_bytes());
    out.extend_from_slice(&job.position.seq.to_le_bytes());
    out.extend_from_slice(&(job.inputs.len() as u32).to_le_bytes());
    for input in &job.inputs {
        out.extend_from_slice(&(input.consumed as u64).to_le_bytes());
        input.run.encode(out);
    }
    job.output.run.encode(out);
}

fn decode_job(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Job, Malformed> {
    let purpose = match fields.u32()?.checked_sub(1) {
        None => Purpose::Merge,
        Some(place) => Purpose::Sweep { place },
    };
    let (due, position) = (fields.u64()?, Key { room: fields.u32()?, seq: fields.u64()? });
    let mut inputs = Vec::new();
    for _ in 0..fields.u32()? {
        let consumed = usize::try_from(fields.u64()?).map_err(|_| Malformed)?;
        inputs.push(Input { run: Run::decode(fields, shape)?, consumed });
    }
    let output = Builder::unread(Run::decode(fields, shape)?);
    Ok(Job { purpose, due, inputs, position, output })
}
