//! A forest, its disk and a model of its contents, driven by one list of steps.

use std::collections::BTreeMap;
use std::rc::Rc;

use proptest::prelude::*;
use tigerchat_core::store::forest::{Checkpoint, Forest, ForestShape, Opening, Standing};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::grid::cache::Cache;
use tigerchat_core::store::history::Key;
use tigerchat_core::store::history::reader::{Direction, Ended, Page, Seek, Sought};
use tigerchat_core::store::history::record::{Record, State};
use tigerchat_core::store::pages::TableShape;
use tigerchat_core::wire::entry::Digest;

use super::disk::{Disk, Rng};

pub(crate) const ROOMS: u32 = 6;
pub(crate) const SLOTS: u32 = 200;
/// More turns than any checkpoint takes, however small its steps.
const TURNS_MAX: usize = 50_000;

/// One-sector blocks and two runs per level, so that a few hundred messages exercise every path.
pub(crate) fn shape() -> ForestShape {
    ForestShape {
        grid: GridShape { offset: 1 << 20, block_sectors: 1, blocks_max: 3000, step: 16 },
        rooms: ROOMS,
        fan_out: 2,
        record_max: 1000,
        page_bytes: 120,
        tables: vec![TableShape { slot_bytes: 24, slots: SLOTS }, TableShape { slot_bytes: 100, slots: 9 }],
        erasures_max: 40,
        erasures_per_work: 16,
        erasure_bytes: 120,
        under_way: 6,
        interval_records: 100,
        interval_bytes: 20_000,
        interval_bytes_max: 27_000,
    }
}

/// One op of the log, or the end of an interval.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Append {
        room: u32,
        size: usize,
    },
    Set {
        slot: u32,
        value: u8,
    },
    /// Cuts a room, keeping its last `left` messages.
    Cut {
        room: u32,
        left: u64,
    },
    /// Erases the message `back` positions before its room's head.
    Erase {
        room: u32,
        back: u64,
    },
    /// Erases a room's last `count` messages: more than one checkpoint handles.
    EraseMany {
        room: u32,
        count: u64,
    },
    End,
}

pub(crate) fn steps(count: usize) -> impl Strategy<Value = Vec<Action>> {
    let step = prop_oneof![
        12 => (0..ROOMS, 0usize..900).prop_map(|(room, size)| Action::Append { room, size: if size < 600 { size / 8 } else { size } }),
        4 => (0..SLOTS, any::<u8>()).prop_map(|(slot, value)| Action::Set { slot, value }),
        1 => (0..ROOMS, 0u64..30).prop_map(|(room, left)| Action::Cut { room, left }),
        1 => (0..ROOMS, 0u64..30).prop_map(|(room, back)| Action::Erase { room, back }),
        1 => (0..ROOMS, 0u64..40).prop_map(|(room, count)| Action::EraseMany { room, count }),
        2 => Just(Action::End),
    ];
    prop::collection::vec(step, 0..count)
}

/// A message in the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) time: u64,
    pub(crate) content: Rc<[u8]>,
    pub(crate) is_erased: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Model {
    pub(crate) rooms: BTreeMap<u32, Vec<Message>>,
    pub(crate) firsts: BTreeMap<u32, u64>,
    pub(crate) slots: BTreeMap<u32, u8>,
    pub(crate) op: u64,
}

impl Model {
    pub(crate) fn head(&self, room: u32) -> u64 {
        self.rooms.get(&room).map_or(0, |stored| stored.len() as u64)
    }

    pub(crate) fn first(&self, room: u32) -> u64 {
        self.firsts.get(&room).copied().unwrap_or(1)
    }
}

pub(crate) struct Fixture {
    pub(crate) forest: Forest,
    pub(crate) disk: Disk,
    pub(crate) cache: Cache,
    rng: Rng,
    /// Whether work runs in small steps between ops, with writes completing in any order.
    is_busy: bool,
    pub(crate) model: Model,
    /// The model as of the checkpoint that is due or in progress.
    frozen: Model,
    /// What the superblock names, and the model as of then.
    pub(crate) durable: Option<(Checkpoint, Model)>,
    /// Every checkpoint that became durable.
    pub(crate) made: Vec<Checkpoint>,
    /// The power fails after this many writes.
    pub(crate) writes_left: usize,
    submitted: Vec<u64>,
    /// Whether blocks are supplied before the work needs them. A busy run does that for some blocks.
    pub(crate) reads_ahead: bool,
    /// How often the work had to wait for a block.
    pub(crate) waits: usize,
    /// Blocks supplied to the current or last checkpoint.
    pub(crate) given: Vec<BlockRef>,
    /// Blocks that the last [completed](Self::complete) checkpoint was expected to write, and to read.
    pub(crate) expected: [u64; 2],
}

/// The power failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PowerCut;

impl Fixture {
    pub(crate) fn new(shape: ForestShape, seed: u64, cache_blocks: usize, is_busy: bool) -> Self {
        Self {
            disk: Disk::new(shape.grid),
            cache: Cache::new(cache_blocks, shape.grid.payload_max()),
            forest: Forest::new(shape),
            rng: Rng(seed),
            is_busy,
            model: Model::default(),
            frozen: Model::default(),
            durable: None,
            made: Vec::new(),
            writes_left: usize::MAX,
            submitted: Vec::new(),
            reads_ahead: false,
            waits: 0,
            expected: [0; 2],
            given: Vec::new(),
        }
    }

    pub(crate) fn play(&mut self, steps: &[Action]) -> Result<(), PowerCut> {
        steps.iter().try_for_each(|step| self.step(*step))
    }

    pub(crate) fn step(&mut self, step: Action) -> Result<(), PowerCut> {
        self.model.op += 1;
        if self.forest.is_due() {
            self.forest.begin();
        }
        match step {
            Action::Append { room, size } => self.append(room, size),
            Action::Set { slot, value } => {
                self.forest.slot_mut(0, slot)[..2].copy_from_slice(&[value, 1]);
                self.model.slots.insert(slot, value);
            }
            Action::Cut { room, left } => {
                let first = (self.model.head(room) + 1).saturating_sub(left).max(1);
                self.forest.cut(room, first);
                let cut = self.model.firsts.entry(room).or_insert(1);
                *cut = first.max(*cut);
                assert_eq!(self.forest.first(room), *cut);
            }
            Action::Erase { room, back } => self.erase(room, back),
            Action::EraseMany { room, count } => (0..count).for_each(|back| self.erase(room, back)),
            Action::End => {
                self.finish()?;
                self.name();
                self.given.clear();
                self.forest.freeze(self.model.op, &self.model.op.to_le_bytes());
                self.frozen = self.model.clone();
            }
        }
        if self.is_busy && self.rng.below(3) == 0 { self.turn().map(|_| ()) } else { Ok(()) }
    }

    fn append(&mut self, room: u32, size: usize) {
        let (seq, time) = (self.model.head(room) + 1, self.model.op * 10);
        let content = content(room, seq, size);
        let (parent, state, chain) = (seq / 2, State::Whole, chain(room, seq));
        self.forest.append(&Record {
            room,
            seq,
            time,
            parent,
            chain,
            state,
            meta: b"meta",
            content: &content,
        });
        self.model.rooms.entry(room).or_default().push(Message { time, content, is_erased: false });
    }

    fn erase(&mut self, room: u32, back: u64) {
        let head = self.model.head(room);
        let Some(seq) = head.checked_sub(back).filter(|seq| *seq >= self.model.first(room)) else { return };
        if self.forest.erase(Key { room, seq }) {
            self.model.rooms.get_mut(&room).expect("it has messages")[seq as usize - 1].is_erased = true;
        }
    }

    /// Works until the checkpoint that was begun is durable.
    pub(crate) fn finish(&mut self) -> Result<(), PowerCut> {
        for _ in 0..TURNS_MAX {
            if self.forest.is_complete() || self.forest.is_due() {
                return Ok(());
            }
            self.turn()?;
        }
        panic!("the work of checkpoint {} does not end", self.forest.number());
    }

    /// Ends the interval and works until its checkpoint is durable.
    pub(crate) fn checkpoint(&mut self) -> Result<Checkpoint, PowerCut> {
        self.step(Action::End)?;
        self.complete()
    }

    /// Works until the checkpoint that is due is durable.
    pub(crate) fn complete(&mut self) -> Result<Checkpoint, PowerCut> {
        self.forest.begin();
        self.expected = [self.forest.work_expected(), self.forest.reads_expected()];
        self.finish()?;
        self.name();
        Ok(self.forest.newest().expect("it was made"))
    }

    /// Runs part of the work, some reads and some writes.
    fn turn(&mut self) -> Result<(), PowerCut> {
        let steps = if self.is_busy { self.rng.below(3) as u32 } else { 100 };
        let standing = self.forest.advance(steps).expect("there is room");
        self.waits += usize::from(standing == Standing::Reads);
        while let Some((reference, payload)) = self.forest.writer().next_write() {
            self.writes_left = self.writes_left.checked_sub(1).ok_or(PowerCut)?;
            self.disk.write(&reference, payload);
            self.submitted.push(reference.address);
        }
        let ended =
            if self.is_busy { self.rng.below(self.submitted.len() + 1) } else { self.submitted.len() };
        for _ in 0..ended {
            let nth = if self.is_busy { self.rng.below(self.submitted.len()) } else { 0 };
            let address = self.submitted.remove(nth);
            // The disk occasionally refuses a write, which is retried.
            if self.is_busy && self.rng.below(10) == 0 {
                self.forest.writer().refused(address);
            } else {
                self.forest.writer().written(address);
            }
        }
        self.read_wanted();
        // The superblock write may be delayed until the next freeze waits for it.
        if !self.is_busy || self.rng.below(8) == 0 {
            self.name();
        }
        Ok(())
    }

    fn read_wanted(&mut self) {
        let wanted: Vec<BlockRef> = self.forest.wanted().copied().collect();
        let first = if self.is_busy { self.rng.below(wanted.len()) } else { 0 };
        let ahead: Vec<BlockRef> = self.forest.ahead().copied().collect();
        let (rng, is_busy, all) = (&mut self.rng, self.is_busy, self.reads_ahead);
        let ahead: Vec<_> = ahead.iter().filter(|_| all || is_busy && rng.below(3) == 0).collect();
        // Some come twice, and in any order.
        for reference in
            ahead.iter().rev().copied().chain(wanted.iter().skip(first)).chain(ahead.first().copied())
        {
            let payload = self.payload(reference);
            if !self.given.contains(reference) {
                self.given.push(*reference);
            }
            self.forest.give(reference, &payload).expect("it is one of ours");
        }
    }

    fn payload(&mut self, reference: &BlockRef) -> Vec<u8> {
        if let Some(payload) = self.cache.get(reference) {
            return payload.to_vec();
        }
        let payload = match self.forest.writer().get(reference) {
            Some(payload) => payload.to_vec(),
            None => self.disk.read(reference).expect("what is referenced is whole"),
        };
        self.cache.put(*reference, &payload);
        payload
    }

    /// The superblock names the checkpoint that is complete, unless it does already.
    fn name(&mut self) {
        let Some(checkpoint) = self.forest.newest().filter(|newest| self.made.last() != Some(newest)) else {
            return;
        };
        if !self.forest.is_complete() {
            return;
        }
        self.disk.flush();
        self.disk.protected = self.forest.references().map(|reference| reference.address).collect();
        self.made.push(checkpoint);
        self.durable = Some((checkpoint, self.frozen.clone()));
    }

    /// Crashes and restarts from the superblock's checkpoint. Later ops are lost.
    pub(crate) fn restart(self) -> Self {
        let shape = self.forest.shape().clone();
        self.restart_as(shape)
    }

    /// Like `restart`, with another shape.
    pub(crate) fn restart_as(self, shape: ForestShape) -> Self {
        let Self { mut disk, mut rng, durable, made, is_busy, cache, reads_ahead, waits, .. } = self;
        disk.cut_power(&mut rng);
        let (forest, model) = match &durable {
            Some((checkpoint, model)) => (open(&disk, shape, *checkpoint), model.clone()),
            None => (Forest::new(shape), Model::default()),
        };
        Self {
            given: Vec::new(),
            expected: [0; 2],
            forest,
            disk,
            cache,
            rng,
            is_busy,
            frozen: model.clone(),
            model,
            durable,
            made,
            writes_left: usize::MAX,
            submitted: Vec::new(),
            reads_ahead,
            waits,
        }
    }

    /// Asserts that no block leaks or is referenced twice: every block is either referenced or free.
    pub(crate) fn check_blocks(&self) {
        let mut named: Vec<u64> = self.forest.references().map(|reference| reference.address).collect();
        named.sort_unstable();
        assert!(self.forest.free_set().referenced().eq(named), "named and not free are the same");
        for reference in self.forest.references() {
            self.disk.read(reference).expect("what is referenced is whole");
        }
        // Runs of higher levels, and earlier ones of a level, are older, in every room.
        for room in 0..ROOMS {
            let levels = self.forest.tree().levels.iter().rev();
            let firsts: Vec<u64> =
                levels.flat_map(|level| &level.runs).filter_map(|run| run.first_of(room)).collect();
            assert!(firsts.is_sorted_by(|one, next| one < next), "room {room}: {firsts:?}");
        }
        // The bulk lookup of each room's oldest record matches the per-room lookups.
        let oldest = self.forest.tree().oldest(ROOMS);
        for (room, oldest) in (0..ROOMS).zip(oldest) {
            let mut first = u64::MAX;
            self.forest.tree().segments(room, |segment| first = first.min(segment.first));
            assert_eq!(oldest, first, "room {room}");
        }
    }

    /// Compares everything with the model, using pages of random position and size in both directions.
    pub(crate) fn check_reads(&mut self, pages: usize) {
        for room in 0..ROOMS {
            self.check_page(room, 0, Direction::Up, u32::MAX);
        }
        for _ in 0..pages {
            let room = self.rng.below(ROOMS as usize) as u32;
            let from = self.rng.below(self.model.head(room) as usize + 2) as u64;
            let direction = [Direction::Up, Direction::Down][self.rng.below(2)];
            let limit = self.rng.below(30) as u32;
            self.check_page(room, from, direction, limit);
            self.check_seek(room);
        }
        for slot in 0..SLOTS {
            let expected = self.model.slots.get(&slot).map_or([0, 0], |value| [*value, 1]);
            assert_eq!(self.forest.slot(0, slot)[..2], expected, "slot {slot}");
        }
    }

    /// The most blocks that a page with these messages and bytes may read.
    fn blocks_at_most(&self, room: u32, seqs: &[u64], bytes: usize) -> usize {
        let messages = seqs.iter().map(|seq| &self.model.rooms[&room][*seq as usize - 1]);
        let erased = Vec::from_iter(messages.filter(|it| it.is_erased).map(|it| it.content.len()));
        let runs = self.forest.tree().runs().count();

        // Blocks are filled to at least three quarters, but an erasure rewrites a block with a digest in place of the content.
        let shrunk_by: usize = erased.iter().map(|size| size.saturating_sub(size_of::<Digest>())).sum();
        let filled = (bytes + shrunk_by) / (self.forest.shape().grid.body_max() * 3 / 4);

        // A digest that is longer than its content can split a block. In a run's first block, it may precede the page.
        let has_grown = |it: &Message| it.is_erased && it.content.len() < size_of::<Digest>();
        let split_before = if self.model.rooms.values().flatten().any(has_grown) { runs } else { 0 };
        let split = erased.iter().filter(|size| **size < size_of::<Digest>()).count();

        2 * runs + filled + split_before + split
    }

    /// Asserts that a page matches the model and stays within its read bound.
    pub(crate) fn check_page(&mut self, room: u32, from: u64, direction: Direction, limit: u32) -> u32 {
        let (first, last) = (self.model.first(room), self.model.head(room));
        let mut page = Page::new(room, from, direction, limit, first, last);
        let (mut seqs, mut bytes) = (Vec::new(), 0);
        let model = self.model.rooms.get(&room).map_or(&[][..], |stored| stored);
        loop {
            let mut sink = |record: &Record<'_>| {
                let stored = &model[record.seq as usize - 1];
                assert_eq!(
                    (record.room, record.time, record.chain),
                    (room, stored.time, chain(room, record.seq))
                );
                if stored.is_erased {
                    assert_eq!(record.state, State::Erased);
                    assert_eq!(record.content, Digest::of(&stored.content).0);
                } else {
                    assert_eq!((record.state, record.content), (State::Whole, &stored.content[..]));
                }
                seqs.push(record.seq);
                bytes += record.size();
                true
            };
            match page.go_on(&self.forest.view(), &mut self.cache, &mut sink).expect("it is there") {
                Ended::Done => break,
                Ended::Needs(reference) => {
                    let payload = match self.forest.writer().get(&reference) {
                        Some(payload) => payload.to_vec(),
                        None => self.disk.read(&reference).expect("what is referenced is whole"),
                    };
                    self.cache.put(reference, &payload);
                }
            }
        }
        let expected: Vec<u64> = match direction {
            Direction::Up => (from.max(first)..=last).take(limit as usize).collect(),
            Direction::Down => (first..=from.min(last)).rev().take(limit as usize).collect(),
        };
        assert_eq!(seqs, expected, "room {room} from {from} {direction:?} limit {limit}");
        let bound = self.blocks_at_most(room, &seqs, bytes);
        assert!(page.blocks as usize <= bound, "{} blocks for {bytes} bytes", page.blocks);
        let is_on_disk = |seq: &u64| {
            self.forest.view().memory.iter().all(|table| table.get(Key { room, seq: *seq }).is_none())
        };
        assert!(page.blocks > 0 || !seqs.iter().any(is_on_disk), "blocks are counted");
        page.blocks
    }

    fn check_seek(&mut self, room: u32) {
        let (first, last) = (self.model.first(room), self.model.head(room));
        let time = self.rng.below(self.model.op as usize * 10 + 20) as u64;
        let mut seek = Seek::new(room, time, first, last);
        let mut needs = 0;
        let found = loop {
            match seek.look(&self.forest.view(), &mut self.cache).expect("it is there") {
                Sought::Seq(seq) => break seq,
                Sought::Needs(reference) => {
                    needs += 1;
                    let payload = self.payload(&reference);
                    self.cache.put(reference, &payload);
                }
            }
        };
        assert!(needs <= 3, "a seek reads three blocks at most");
        let stored = self.model.rooms.get(&room).map_or(&[][..], |stored| stored);
        let expected = (first..=last).find(|seq| stored[*seq as usize - 1].time >= time).unwrap_or(last + 1);
        assert_eq!(found, expected, "room {room} since {time} {first} {last}");
    }
}

fn content(room: u32, seq: u64, size: usize) -> Rc<[u8]> {
    format!("<{room}.{seq}>").bytes().cycle().take(size.max(9)).collect()
}

fn chain(room: u32, seq: u64) -> Digest {
    Digest::of(format!("{room} {seq}").as_bytes())
}

/// Opens a checkpoint from a disk.
pub(crate) fn open(disk: &Disk, shape: ForestShape, checkpoint: Checkpoint) -> Forest {
    let mut opening = Opening::new(shape, checkpoint);
    while let Some(reference) = opening.wanted().first().copied() {
        let payload = disk.read(&reference).expect("what is referenced is whole");
        opening.give(&payload).expect("it is one of ours");
    }
    opening.done().expect("nothing is wanted any more")
}
