//! Compaction jobs. A job merges several runs into one, doing a bounded part in each interval.
//!
//! Invariant: a job's progress in an interval depends on the previous checkpoint and the log, never
//! on time.
//!
//! A job counts the blocks it consumes. Its position, the first key not yet processed, is part of
//! the checkpoint. Keys before the position are read from the output and the rest from the inputs.
//! Input blocks are released as they are consumed, so a compaction of any size needs almost no
//! extra space.

use alloc::vec::Vec;
use core::hint::select_unpredictable;

use super::Key;
use super::record::Record;
use super::run::{Builder, Records, Run};
use crate::prefetch::prefetch;
use crate::store::grid::block::{self, BLOCK_HEADER, BlockRef, Kind};
use crate::store::grid::writer::Writer;
use crate::store::grid::{GridFull, GridShape};
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// The kind of a compaction job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Merges the oldest runs of a level into one run of the next level.
    Merge,
    /// Rewrites runs without the records that retention cut. The output goes to index `place` among
    /// the runs of the same level.
    Sweep { place: u32 },
}

/// An input run of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    pub run: Run,
    /// The number of leading entries of `run` whose blocks are fully processed and released.
    pub consumed: usize,
}

/// A compaction in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub purpose: Purpose,
    /// The deadline: the job must be finished before the checkpoint with this number.
    pub due: u64,
    /// Oldest first.
    pub inputs: Vec<Input>,
    /// The first key not yet processed, as of the last checkpoint.
    pub position: Key,
    pub output: Builder,
}

/// Blocks that a step may consume beyond its quota, to fill its last output block.
const OVERRUN: usize = 64;
/// Blocks of read-ahead per input. Inputs with the same rooms exhaust their blocks one after
/// another, so without read-ahead the merge would wait for the disk at every block.
const AHEAD: usize = 2;
/// Blocks of an input that are requested together. They are usually adjacent and then take one
/// read.
const TOGETHER: usize = 2;
/// Bytes of an input to prefetch: two typical records and the header of a third.
const PREFETCHED: usize = 576;

impl Job {
    /// The number of input blocks left to consume.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.inputs.iter().map(|input| input.run.entries.len() - input.consumed).sum()
    }

    /// The minimum number of input blocks to consume in checkpoint `number` to meet the deadline.
    #[must_use]
    pub fn quota(&self, number: u64) -> usize {
        // Sweeps in older files have no real deadline: `due` is the checkpoint at which they began.
        if self.due <= self.output.run.totals.filtered {
            return 1;
        }
        let steps = self.due.saturating_sub(number).max(1);
        self.remaining().div_ceil(usize::try_from(steps).unwrap_or(usize::MAX))
    }

    /// The blocks read by a step that consumes `quota`. It also reads each input's partly consumed
    /// block and read-ahead, and on average half a block per input because reads are paired.
    #[must_use]
    pub fn reads(&self, quota: usize) -> usize {
        let inputs = self.inputs.len();
        (quota + inputs * (1 + AHEAD) + inputs.div_ceil(TOGETHER)).min(self.remaining())
    }

    /// Drops consumed entries from the input indexes after checkpoint work, passing each freed
    /// index block to `gone`.
    pub(super) fn prune(&mut self, mut gone: impl FnMut(&BlockRef)) {
        for input in &mut self.inputs {
            input.consumed -= input.run.prune(input.consumed, &mut gone);
        }
    }
}

/// What compaction does with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    /// Retention removed the record.
    Drop,
    /// The record is the last one before retention's cut, so its chain value is kept.
    Anchor,
    /// The record's content is replaced by its digest.
    Erase,
}

impl Verdict {
    /// Appends what remains of the record to the open output block. Returns false if it does not
    /// fit.
    fn carry_out(self, record: &Record<'_>, encoded: &[u8], output: &mut Builder, shape: &GridShape) -> bool {
        match self {
            Self::Keep => output.copy(record, encoded, shape),
            Self::Drop => true,
            Self::Anchor => output.append(&record.to_anchor(), shape),
            Self::Erase => output.append(&record.to_erased(&Digest::of(record.content)), shape),
        }
    }
}

/// The part of a job that runs in one checkpoint.
#[derive(Debug)]
pub struct Step {
    streams: Vec<Stream>,
    /// Buffers of consumed blocks, for reuse.
    spare: Vec<Vec<u8>>,
    /// The first block of every input has arrived.
    has_begun: bool,
    quota: usize,
    /// Free blocks that this step must leave.
    kept: u64,
    consumed: usize,
    /// The number of records dropped.
    pub dropped: u64,
    /// The records whose content was erased.
    pub erased: Vec<Key>,
}

/// A read cursor over one input.
#[derive(Debug, Default)]
struct Stream {
    payload: Vec<u8>,
    /// Offset of the current record in the payload, or `None` if the block has not arrived.
    at: Option<usize>,
    /// The current record's key, cached so that choosing the lowest stream touches no payload.
    key: Option<Key>,
    /// The index entry of the current block.
    entry: usize,
    /// Payloads that were read ahead, with their index entries.
    ahead: Vec<(usize, Vec<u8>)>,
}

/// Why copying from an input stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    /// Another input has a lower key.
    Row,
    /// The input's block is exhausted.
    UsedUp,
    /// The next record does not fit in the open output block.
    Full,
}

/// The status of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A block was created, and there is more to do.
    More,
    /// Blocks of the inputs are needed: see [`Step::wants`].
    Reads,
    /// The step is finished and its blocks are queued. The whole job is finished if `position` is
    /// [`Key::END`].
    Done { position: Key },
}

/// Why checkpoint work cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkError {
    Full,
    /// A block matches its digest but its contents are invalid. This indicates a bug on some
    /// replica.
    Malformed,
}

impl From<GridFull> for WorkError {
    fn from(_: GridFull) -> Self {
        Self::Full
    }
}

impl From<Malformed> for WorkError {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl Step {
    /// Creates a step that consumes about `quota` blocks. It stops early when only `kept` blocks
    /// are free.
    #[must_use]
    pub fn new(job: &Job, quota: usize, kept: u64) -> Self {
        let stream = |input: &Input| Stream { entry: input.consumed, ..Stream::default() };
        Self {
            streams: job.inputs.iter().map(stream).collect(),
            spare: Vec::new(),
            has_begun: false,
            quota,
            kept,
            consumed: 0,
            dropped: 0,
            erased: Vec::new(),
        }
    }

    /// The blocks that the step is waiting for.
    pub fn wants<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a BlockRef> {
        let missing = self.streams.iter().zip(&job.inputs).filter(|(stream, _)| stream.at.is_none());
        missing
            .filter_map(|(stream, input)| input.run.entries.get(stream.entry).map(|entry| &entry.reference))
    }

    /// The blocks to read ahead, input by input. Give each as soon as it arrives.
    pub fn ahead<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a BlockRef> {
        self.streams.iter().zip(&job.inputs).flat_map(|(stream, input)| {
            let missing = (stream.entry + 1..stream.reach()).filter(|entry| !stream.has_ahead(*entry));
            missing.filter_map(|entry| input.run.entries.get(entry).map(|entry| &entry.reference))
        })
    }

    /// Supplies a verified block from [`Self::wants`] or [`Self::ahead`]. The buffer may be swapped
    /// for one with arbitrary contents. Fails if it is not a records block.
    pub fn give(
        &mut self,
        job: &Job,
        shape: &GridShape,
        reference: &BlockRef,
        payload: &mut Vec<u8>,
    ) -> Result<(), Malformed> {
        for (stream, input) in self.streams.iter_mut().zip(&job.inputs) {
            let upcoming = input.run.entries.iter().take(stream.reach()).skip(stream.entry);
            let Some(far) = upcoming.map(|entry| &entry.reference).position(|upcoming| upcoming == reference)
            else {
                continue;
            };
            let (entry, is_next) = (stream.entry + far, far == 0);
            if if is_next { stream.at.is_some() } else { stream.has_ahead(entry) } {
                continue;
            }
            let block = block::parse_verified(shape, reference.address, payload)?;
            if block.kind != Kind::Records {
                return Err(Malformed);
            }
            stream.ahead.push((entry, core::mem::replace(payload, self.spare.pop().unwrap_or_default())));
            if is_next {
                stream.begin(job.position, &mut self.spare);
            }
            // A block belongs to only one input.
            break;
        }
        Ok(())
    }

    /// Merges until a records block is created or a read is needed. A call creates at most two
    /// blocks, counting the index, or three at the end of the step.
    pub fn advance(
        &mut self,
        job: &mut Job,
        writer: &mut Writer,
        judge: &dyn Fn(&Record<'_>) -> Verdict,
    ) -> Result<Progress, WorkError> {
        loop {
            self.finish_blocks(job, writer);
            // An erasure may have split a partly consumed block in two. The first half is then
            // consumed immediately, which may use up the quota. The step's position is known only
            // once every input's first block has arrived.
            let waits = self.wants(job).next().is_some();
            self.has_begun |= !waits;
            if self.has_begun && self.is_at_end(job, writer.free.free()) {
                job.output.close(writer)?;
                return Ok(Progress::Done { position: self.position(job) });
            }
            if waits {
                return Ok(Progress::Reads);
            }
            // The conditions above cannot change until a block is filled or exhausted.
            if self.take_records(&mut job.output, &writer.shape, judge)? == Taken::Full {
                job.output.close_block(writer)?;
                return Ok(Progress::More);
            }
        }
    }

    /// Copies records in key order until the output block is full or an input block is exhausted.
    fn take_records(
        &mut self,
        output: &mut Builder,
        shape: &GridShape,
        judge: &dyn Fn(&Record<'_>) -> Verdict,
    ) -> Result<Taken, WorkError> {
        loop {
            // Every input has its block. If none yields a record, an unconsumed block is malformed.
            let (lowest, others) = self.lowest().ok_or(WorkError::Malformed)?;
            let stream = &mut self.streams[lowest];
            let mut at = stream.at.ok_or(WorkError::Malformed)?;
            // A room's messages are contiguous in each input, so copy them without consulting the
            // other inputs.
            let taken = loop {
                let rest = &stream.payload[at..];
                let Some(record) = Records::new(rest).next() else {
                    break if rest.is_empty() { Taken::UsedUp } else { return Err(WorkError::Malformed) };
                };
                let (key, size) = (record.key(), record.size());
                if key.number() >= others {
                    stream.key = Some(key);
                    // This input is next read after the others have had their turn.
                    prefetch(&rest[..rest.len().min(PREFETCHED)]);
                    break Taken::Row;
                }
                let verdict = judge(&record);
                if !verdict.carry_out(&record, &rest[..size], output, shape) {
                    stream.key = Some(key);
                    break Taken::Full;
                }
                self.dropped += u64::from(verdict == Verdict::Drop);
                if verdict == Verdict::Erase {
                    self.erased.push(key);
                }
                at += size;
            };
            stream.at = Some(at);
            if taken != Taken::Row {
                return Ok(taken);
            }
        }
    }

    /// Releases exhausted input blocks.
    fn finish_blocks(&mut self, job: &mut Job, writer: &mut Writer) {
        for (stream, input) in self.streams.iter_mut().zip(&mut job.inputs) {
            while stream.at == Some(stream.payload.len()) {
                writer.release(&input.run.entries[stream.entry].reference);
                stream.entry += 1;
                stream.begin(job.position, &mut self.spare);
                input.consumed += 1;
                self.consumed += 1;
            }
        }
    }

    /// Whether the step should end. It prefers to end on a full output block, so that merging many
    /// small runs yields full blocks.
    fn is_at_end(&self, job: &Job, free: u64) -> bool {
        let enough = (self.consumed >= self.quota || free <= self.kept) && job.output.is_at_boundary();
        enough || self.consumed >= self.quota + OVERRUN || job.remaining() == 0
    }

    /// The stream with the lowest key, and the [number](Key::number) of the lowest key among the
    /// others. Every stream must have its block.
    fn lowest(&self) -> Option<(usize, u128)> {
        let (mut lowest, mut least, mut others) = (0, Key::END.number(), Key::END.number());
        // Branchless: the winner is unpredictable, and with many rooms this runs for most records.
        for (at, stream) in self.streams.iter().enumerate() {
            let key = stream.key.unwrap_or(Key::END).number();
            let is_lower = key < least;
            others = others.min(select_unpredictable(is_lower, least, key));
            (lowest, least) = select_unpredictable(is_lower, (at, key), (lowest, least));
        }
        // No two inputs hold the same message.
        (least < others).then_some((lowest, others))
    }

    /// The first key not yet processed.
    fn position(&self, job: &Job) -> Key {
        let next = self.streams.iter().zip(&job.inputs).map(|(stream, input)| {
            stream.key.or_else(|| input.run.entries.get(stream.entry).map(|entry| entry.first))
        });
        next.flatten().min().unwrap_or(Key::END)
    }
}

impl Stream {
    /// The first entry beyond the read-ahead window.
    fn reach(&self) -> usize {
        (self.entry + 1 + AHEAD).next_multiple_of(TOGETHER)
    }

    fn has_ahead(&self, entry: usize) -> bool {
        self.ahead.iter().any(|(of, _)| *of == entry)
    }

    /// Moves to the block of the current entry, if it has arrived.
    fn begin(&mut self, position: Key, spare: &mut Vec<Vec<u8>>) {
        let entry = self.entry;
        let Some(at) = self.ahead.iter().position(|(of, _)| *of == entry) else { return self.move_to(None) };
        let (_, payload) = self.ahead.swap_remove(at);
        spare.push(core::mem::replace(&mut self.payload, payload));
        // Skip records that an earlier step processed.
        let records = Records::new(&self.payload[BLOCK_HEADER..]);
        let handled = records.take_while(|record| record.key() < position);
        self.move_to(Some(BLOCK_HEADER + handled.map(|record| record.size()).sum::<usize>()));
    }

    fn move_to(&mut self, at: Option<usize>) {
        self.at = at;
        self.key = self.record().map(|record| record.key());
    }

    fn record(&self) -> Option<Record<'_>> {
        Records::new(&self.payload[self.at?..]).next()
    }
}
