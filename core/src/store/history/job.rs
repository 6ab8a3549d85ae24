//! A merge: some runs become one, a bounded part of it in each interval.
//!
//! The one law: **how far a merge gets in an interval follows from the checkpoint before and the log, never from
//! time.** A job counts the blocks that it consumes; its position (the first key that it has not handled) is part of
//! the checkpoint. Keys before the position are read from its output, the others from its inputs, whose blocks are
//! released as they are consumed: a merge of any size takes hardly any space of its own.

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

/// What a job is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The oldest runs of a level become one of the next level.
    Merge,
    /// A run is written anew without what retention cut off, and takes its own place again: the one of this number
    /// among the runs of its level.
    Sweep { place: u32 },
}

/// A run that is consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    pub run: Run,
    /// Blocks, from the first that the run still has, that are wholly handled and released.
    pub consumed: usize,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub purpose: Purpose,
    /// The number of the first checkpoint for which nothing of it may be left to do.
    pub due: u64,
    /// Oldest first.
    pub inputs: Vec<Input>,
    /// The first key that was not handled as of the last checkpoint.
    pub position: Key,
    pub output: Builder,
}

/// Blocks beyond its quota that a step may consume to fill its last block.
const OVERRUN: usize = 64;
/// Blocks of an input that are read while the one before them is merged: inputs of equal rooms run out of theirs one after
/// the other, and a merge that waited for each of them would take a look at the disk for every block.
const AHEAD: usize = 2;
/// Blocks of an input that are asked for together: as a rule they lie side by side, and are one read then.
const TOGETHER: usize = 2;
/// Bytes of an input that are prefetched: two usual records and the head of a third.
const PREFETCHED: usize = 576;

impl Job {
    /// Blocks that are still to be consumed.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.inputs.iter().map(|input| input.run.entries.len() - input.consumed).sum()
    }

    /// Blocks of the inputs that are consumed for checkpoint `number` at least, so that all are when it is due.
    #[must_use]
    pub fn quota(&self, number: u64) -> usize {
        // Sweeps that earlier builds began were due at once, and meant nothing by it.
        if self.due <= self.output.run.totals.filtered {
            return 1;
        }
        let steps = self.due.saturating_sub(number).max(1);
        self.remaining().div_ceil(usize::try_from(steps).unwrap_or(usize::MAX))
    }

    /// Blocks that a step reads which consumes so many: it ends in the midst of one of each input, and has read ahead; of
    /// every other input one block more, which came together with those.
    #[must_use]
    pub fn reads(&self, quota: usize) -> usize {
        let inputs = self.inputs.len();
        (quota + inputs * (1 + AHEAD) + inputs.div_ceil(TOGETHER)).min(self.remaining())
    }

    /// After a checkpoint's work: the index forgets what was consumed.
    pub(super) fn prune(&mut self, mut gone: impl FnMut(&BlockRef)) {
        for input in &mut self.inputs {
            input.consumed -= input.run.prune(input.consumed, &mut gone);
        }
    }
}

/// What becomes of a record on its way from run to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    /// Retention cut it off.
    Drop,
    /// Retention cut behind it: its chain value stays.
    Anchor,
    /// Its content goes.
    Erase,
}

impl Verdict {
    /// Puts what is left of a record into the block under way; false: that does not fit any more.
    fn carry_out(self, record: &Record<'_>, encoded: &[u8], output: &mut Builder, shape: &GridShape) -> bool {
        match self {
            Self::Keep => output.copy(record, encoded, shape),
            Self::Drop => true,
            Self::Anchor => output.append(&record.to_anchor(), shape),
            Self::Erase => output.append(&record.to_erased(&Digest::of(record.content)), shape),
        }
    }
}

/// A step of a job: its part of one checkpoint's work.
#[derive(Debug)]
pub struct Step {
    streams: Vec<Stream>,
    /// Buffers of blocks that were used up.
    spare: Vec<Vec<u8>>,
    /// The first blocks of all inputs were here.
    has_begun: bool,
    quota: usize,
    /// Blocks that stay free for others.
    kept: u64,
    consumed: usize,
    /// Records that were dropped.
    pub dropped: u64,
    /// Records whose content went.
    pub erased: Vec<Key>,
}

/// One input as it is read.
#[derive(Debug, Default)]
struct Stream {
    payload: Vec<u8>,
    /// Where in the payload the current record begins; `None`: the block is not here.
    at: Option<usize>,
    /// The key of that record, so that choosing the lowest of all streams reads none of them.
    key: Option<Key>,
    /// The block of this entry.
    entry: usize,
    /// Payloads of the blocks of later entries that came already.
    ahead: Vec<(usize, Vec<u8>)>,
}

/// Why no more records are taken over for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    /// The next one comes behind one of another input.
    Row,
    /// The block of an input is used up.
    UsedUp,
    /// The next one does not go into the block under way.
    Full,
}

/// How a step stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A block was made, and there is more to do.
    More,
    /// Blocks of the inputs are needed: see [`Step::wants`].
    Reads,
    /// The step is done, and its blocks are made. All inputs are used up when the position is [`Key::END`].
    Done { position: Key },
}

/// Why work can't go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkError {
    Full,
    /// A block has the digest that its referrer says and yet is none of ours: our own bug, on some replica.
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
    /// A step that consumes about `quota` blocks, and fewer when so many are left free that are `kept` for others.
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

    /// The blocks without which the step can't go on.
    pub fn wants<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a BlockRef> {
        let missing = self.streams.iter().zip(&job.inputs).filter(|(stream, _)| stream.at.is_none());
        missing
            .filter_map(|(stream, input)| input.run.entries.get(stream.entry).map(|entry| &entry.reference))
    }

    /// The blocks that it will need next, input by input: to be given as soon as they are here.
    pub fn ahead<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a BlockRef> {
        self.streams.iter().zip(&job.inputs).flat_map(|(stream, input)| {
            let missing = (stream.entry + 1..stream.reach()).filter(|entry| !stream.has_ahead(*entry));
            missing.filter_map(|entry| input.run.entries.get(entry).map(|entry| &entry.reference))
        })
    }

    /// A block that was wanted, or will be, and was checked. Of the buffer it makes use, and leaves another one that means
    /// nothing.
    pub fn give(
        &mut self,
        job: &Job,
        shape: &GridShape,
        reference: &BlockRef,
        payload: &mut Vec<u8>,
    ) -> Result<(), Malformed> {
        for (stream, input) in self.streams.iter_mut().zip(&job.inputs) {
            let coming = input.run.entries.iter().take(stream.reach()).skip(stream.entry);
            let Some(far) = coming.map(|entry| &entry.reference).position(|coming| coming == reference)
            else {
                continue;
            };
            let (entry, is_next) = (stream.entry + far, far == 0);
            if if is_next { stream.at.is_some() } else { stream.has_ahead(entry) } {
                continue;
            }
            let block = block::look(shape, reference.address, payload)?;
            if block.kind != Kind::Records {
                return Err(Malformed);
            }
            stream.ahead.push((entry, core::mem::replace(payload, self.spare.pop().unwrap_or_default())));
            if is_next {
                stream.begin(job.position, &mut self.spare);
            }
            // It is a block of one input.
            break;
        }
        Ok(())
    }

    /// Goes on until a block is made (two with one of the index; three at the end of the step), or reads are needed.
    pub fn advance(
        &mut self,
        job: &mut Job,
        writer: &mut Writer,
        judge: &dyn Fn(&Record<'_>) -> Verdict,
    ) -> Result<Progress, WorkError> {
        loop {
            self.finish_blocks(job, writer);
            // An erasure may have made two blocks of one that was handled in part: the first of them is used up at once, and
            // that may be all of the quota. Where the step stands is known only when every input has said where it does.
            let waits = self.wants(job).next().is_some();
            self.has_begun |= !waits;
            if self.has_begun && self.is_at_end(job, writer.free.free()) {
                job.output.close(writer)?;
                return Ok(Progress::Done { position: self.position(job) });
            }
            if waits {
                return Ok(Progress::Reads);
            }
            // Until a block is made or used up nothing of this changes.
            if self.take_records(&mut job.output, &writer.shape, judge)? == Taken::Full {
                job.output.close_block(writer)?;
                return Ok(Progress::More);
            }
        }
    }

    /// Takes records over in their order, until one does not fit or the block of an input is used up.
    fn take_records(
        &mut self,
        output: &mut Builder,
        shape: &GridShape,
        judge: &dyn Fn(&Record<'_>) -> Verdict,
    ) -> Result<Taken, WorkError> {
        loop {
            // Every block is here. Where none has a record, one that is not used up is none of ours.
            let (lowest, others) = self.lowest().ok_or(WorkError::Malformed)?;
            let stream = &mut self.streams[lowest];
            let mut at = stream.at.ok_or(WorkError::Malformed)?;
            // Messages of a room lie in a row in each input: so many are taken without a look at the others.
            let taken = loop {
                let rest = &stream.payload[at..];
                let Some(record) = Records::new(rest).next() else {
                    break if rest.is_empty() { Taken::UsedUp } else { return Err(WorkError::Malformed) };
                };
                let (key, size) = (record.key(), record.size());
                if key.number() >= others {
                    stream.key = Some(key);
                    // Its turn comes when all other inputs have had theirs.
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

    /// Releases the blocks that are used up.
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

    /// A step ends with a full block of its output where it can, so that merging many small runs makes large blocks.
    fn is_at_end(&self, job: &Job, free: u64) -> bool {
        let enough = (self.consumed >= self.quota || free <= self.kept) && job.output.is_at_boundary();
        enough || self.consumed >= self.quota + OVERRUN || job.remaining() == 0
    }

    /// The stream with the lowest record, and the [number](Key::number) of the lowest key of all others. All blocks are here.
    fn lowest(&self) -> Option<(usize, u128)> {
        let (mut lowest, mut least, mut others) = (0, Key::END.number(), Key::END.number());
        // Without a branch: which input is next can't be foreseen, and where rooms are many it is asked for most records.
        for (at, stream) in self.streams.iter().enumerate() {
            let key = stream.key.unwrap_or(Key::END).number();
            let is_lower = key < least;
            others = others.min(select_unpredictable(is_lower, least, key));
            (lowest, least) = select_unpredictable(is_lower, (at, key), (lowest, least));
        }
        // No two inputs have the same message.
        (least < others).then_some((lowest, others))
    }

    /// The first key that was not handled.
    fn position(&self, job: &Job) -> Key {
        let next = self.streams.iter().zip(&job.inputs).map(|(stream, input)| {
            stream.key.or_else(|| input.run.entries.get(stream.entry).map(|entry| entry.first))
        });
        next.flatten().min().unwrap_or(Key::END)
    }
}

impl Stream {
    /// The first entry whose block is not asked for yet.
    fn reach(&self) -> usize {
        (self.entry + 1 + AHEAD).next_multiple_of(TOGETHER)
    }

    fn has_ahead(&self, entry: usize) -> bool {
        self.ahead.iter().any(|(of, _)| *of == entry)
    }

    /// Goes on with the block of its entry, if that is here.
    fn begin(&mut self, position: Key, spare: &mut Vec<Vec<u8>>) {
        let entry = self.entry;
        let Some(at) = self.ahead.iter().position(|(of, _)| *of == entry) else { return self.move_to(None) };
        let (_, payload) = self.ahead.swap_remove(at);
        spare.push(core::mem::replace(&mut self.payload, payload));
        // What was handled in an earlier step is passed over.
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
