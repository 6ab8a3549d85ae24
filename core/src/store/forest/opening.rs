//! The loader of a checkpoint, which rebuilds a forest from the root in the superblock.
//!
//! Invariant: a checkpoint's references and its free set agree exactly. A block that is referenced
//! twice, both referenced and free, or neither, makes the checkpoint invalid (H38). A failed read
//! never causes data to be deleted or treated as empty.
//!
//! Blocks may come from the local disk or from a peer, so state transfer uses this too. It opens
//! the checkpoint first, then fetches the records blocks that [`Forest::references`] lists.

use alloc::vec::Vec;

use super::manifest::{Manifest, Root, require};
use super::{Checkpoint, Forest, ForestShape};
use crate::store::grid::block::{self, BlockRef, Kind};
use crate::store::grid::free_set::FreeSet;
use crate::store::pages::Packing;
use crate::wire::codec::Malformed;

/// A checkpoint being loaded. Supply the [wanted](Self::wanted) blocks until none is left.
#[derive(Debug)]
pub struct Opening {
    forest: Forest,
    checkpoint: Checkpoint,
    stage: Stage,
    /// The blocks of this stage. `loaded` counts those received.
    blocks: Vec<BlockRef>,
    loaded: usize,
    root: Option<Root>,
    stream: Vec<u8>,
    /// For each index block of this stage: its run and its number of entries.
    index: Vec<(usize, u32)>,
    pages: Vec<BlockRef>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Root,
    Manifest,
    FreeSet,
    Index,
    Pages,
    Done,
}

impl Opening {
    /// Starts loading `checkpoint`.
    ///
    /// # Panics
    /// If the shape is not sane.
    #[must_use]
    pub fn new(shape: ForestShape, checkpoint: Checkpoint) -> Self {
        Self::with_packing(shape, checkpoint, Packing::NONE)
    }

    pub(crate) fn with_packing(shape: ForestShape, checkpoint: Checkpoint, packing: Packing) -> Self {
        Self {
            forest: Forest::with_packing(shape, packing),
            checkpoint,
            stage: Stage::Root,
            blocks: [checkpoint.root].into(),
            loaded: 0,
            root: None,
            stream: Vec::new(),
            index: Vec::new(),
            pages: Vec::new(),
        }
    }

    /// The blocks needed next. They may be read ahead, but must be [given](Self::give) in this
    /// order.
    #[must_use]
    pub fn wanted(&self) -> &[BlockRef] {
        &self.blocks[self.loaded..]
    }

    /// Supplies the first [wanted](Self::wanted) block. Fails if the block, or the checkpoint so
    /// far, is invalid.
    ///
    /// The full digest is verified here, not just the prefix in the sector stamps, because all
    /// other blocks are found through these.
    pub fn give(&mut self, payload: &[u8]) -> Result<(), Malformed> {
        let reference = *self.wanted().first().ok_or(Malformed)?;
        let shape = self.forest.shape.grid;
        let block = block::check(&shape, &reference, payload)?;
        let kind = match self.stage {
            Stage::Root => Kind::Root,
            Stage::Manifest => Kind::Manifest,
            Stage::FreeSet => Kind::FreeSet,
            Stage::Index => Kind::Index,
            Stage::Pages => Kind::Pages,
            Stage::Done => return Err(Malformed),
        };
        require(block.kind == kind)?;
        self.loaded += 1;
        match self.stage {
            Stage::Root => self.take_root(block.body)?,
            Stage::Index => {
                let (run, entries) = self.index[self.loaded - 1];
                let Forest { tree, rows, .. } = &mut self.forest;
                match run.checked_sub(tree.runs().count()) {
                    None => tree.runs_mut().nth(run).ok_or(Malformed)?.extend(&shape, block.body, entries)?,
                    Some(run) => {
                        rows.runs_mut().nth(run).ok_or(Malformed)?.extend(&shape, block.body, entries)?;
                    }
                }
            }
            Stage::Pages => {
                let Forest { log, pages, .. } = &mut self.forest;
                log.load(reference, block.body, pages)?;
            }
            _ => self.stream.extend_from_slice(block.body),
        }
        self.next_stage()
    }

    /// Advances to the next stage that needs blocks.
    fn next_stage(&mut self) -> Result<(), Malformed> {
        while self.loaded == self.blocks.len() && self.stage != Stage::Done {
            let root = self.root.as_ref().ok_or(Malformed)?;
            (self.loaded, self.stage) = (
                0,
                match self.stage {
                    Stage::Root => Stage::Manifest,
                    Stage::Manifest => {
                        require(self.stream.len() as u64 == root.manifest_size)?;
                        self.blocks.clone_from(&root.free_set);
                        self.take_manifest()?;
                        self.stream.clear();
                        Stage::FreeSet
                    }
                    Stage::FreeSet => {
                        require(self.stream.len() as u64 == root.free_set_size)?;
                        let blocks_max = self.forest.shape.grid.blocks_max;
                        self.forest.writer.free = FreeSet::decode(&self.stream, blocks_max)?;
                        self.plan_index();
                        Stage::Index
                    }
                    Stage::Index => {
                        self.forest.tree.resume()?;
                        self.blocks = core::mem::take(&mut self.pages);
                        Stage::Pages
                    }
                    Stage::Pages | Stage::Done => {
                        self.blocks.clear();
                        self.finish()?;
                        Stage::Done
                    }
                },
            );
        }
        Ok(())
    }

    fn take_root(&mut self, body: &[u8]) -> Result<(), Malformed> {
        let root = Root::decode(body, &self.forest.shape.grid)?;
        require(root.number == self.checkpoint.number && root.op == self.checkpoint.op)?;
        self.blocks.clone_from(&root.manifest);
        (self.loaded, self.stage) = (0, Stage::Manifest);
        self.root = Some(root);
        Ok(())
    }

    fn take_manifest(&mut self) -> Result<(), Malformed> {
        let manifest = Manifest::decode(&self.stream, &self.forest.shape)?;
        let forest = &mut self.forest;
        (forest.tree, forest.tail) = (manifest.tree, manifest.tail);
        forest.erasures.order = manifest.pending.iter().map(|key| (*key, 0)).collect();
        (forest.erasures.pending, forest.erasures.done) = (manifest.pending, manifest.done);
        forest.erasures.pending.sort_unstable();
        // Reject duplicates.
        require(forest.erasures.pending.is_sorted_by(|one, next| one < next))?;
        (forest.number, forest.op) = (self.checkpoint.number, self.checkpoint.op);
        (forest.wipe, forest.wipe_again) = (manifest.wipe, manifest.wipe_again);
        (forest.high_water, forest.admits) = (manifest.high_water, manifest.admits);
        forest.restore_growth(manifest.growth);
        (forest.rows, forest.purge) = (manifest.rows, manifest.purge);
        forest.allow_rows();
        self.pages = manifest.pages;
        Ok(())
    }

    fn plan_index(&mut self) {
        self.blocks.clear();
        let history = self.forest.tree.runs_mut().map(|run| &run.index);
        for (at, indexes) in history.chain(self.forest.rows.runs_mut().map(|run| &run.index)).enumerate() {
            for index in indexes {
                self.blocks.push(index.reference);
                self.index.push((at, index.entries));
            }
        }
    }

    /// Checks the module's invariant once all blocks are loaded.
    fn finish(&mut self) -> Result<(), Malformed> {
        let root = self.root.take().ok_or(Malformed)?;
        let forest = &mut self.forest;
        for reference in root.free_set.iter().chain([&self.checkpoint.root]) {
            require(forest.writer.free.take_at(reference.address))?;
        }
        forest.trailer.extend(root.manifest.iter().chain(&root.free_set).chain([&self.checkpoint.root]));
        let mut named = FreeSet::new(forest.shape.grid.blocks_max);
        for reference in forest.references() {
            let is_once = named.take_at(reference.address);
            require(is_once && forest.writer.free.is_referenced(reference.address))?;
        }
        require(named.used() == forest.writer.free.used())?;
        for room in 0..forest.rooms() {
            forest.cuts.set_first(room, forest.first(room));
        }
        forest.newest = Some(self.checkpoint);
        Ok(())
    }

    /// The loaded forest, or `None` if blocks are still wanted.
    #[must_use]
    pub fn done(self) -> Option<Forest> {
        (self.stage == Stage::Done).then_some(self.forest)
    }
}
