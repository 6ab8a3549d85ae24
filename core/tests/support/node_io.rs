//! The clock, disk and network of one node of the test cluster.

use std::collections::VecDeque;

use tigerchat_core::clock::ClockState;
use tigerchat_core::io::*;
use tigerchat_core::pool::{Pool, SharedBuffer};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::*;
use tigerchat_core::vsr::replica::{ShardConfig, pool_classes};
use tigerchat_core::wire::frame::Frame;

use super::page_cache::{Cache, reach};

pub(crate) struct NodeIo {
    pub(crate) now: Now,
    pub(crate) clock: Option<ClockState>,
    /// The disk as reads see it, including unflushed writes.
    pub(crate) disk: Vec<u8>,
    pub(super) cache: Cache,
    /// The file's length: the highest offset written.
    pub(crate) written: u64,
    pub(crate) pool: Pool,
    pub(crate) sent: VecDeque<(Address, Address, Frame)>,
    pub(crate) submitted: Vec<DiskOp>,
    /// Length of `submitted` when the last turn flushed its outgoing frames.
    pub(crate) left: Option<usize>,
    pub(crate) stopped: Option<Fatal>,
}

/// Whether two writes overlap in a sector for which their stamps differ.
fn differ((one, written): (u64, &SharedBuffer), (other, also): (u64, &SharedBuffer)) -> bool {
    let stamped = |offset: u64, data: &SharedBuffer| -> Vec<(u64, Vec<u8>)> {
        let stamps = data.chunks(SECTOR).map(|sector| sector[SECTOR - 32..SECTOR - 8].to_vec());
        (offset..).step_by(SECTOR).zip(stamps).collect()
    };
    let is_apart = one + written.len() as u64 <= other || other + also.len() as u64 <= one;
    let also = if is_apart { Vec::new() } else { stamped(other, also) };
    let clash = |(at, stamp)| also.iter().any(|(place, other)| *place == at && *other != stamp);
    !is_apart && stamped(one, written).into_iter().any(clash)
}

impl Clock for NodeIo {
    fn now(&self) -> Now {
        self.now
    }
    fn clock_state(&self) -> Option<ClockState> {
        self.clock
    }
}
impl Network for NodeIo {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        self.sent.push_back((from, to, frame));
    }
}
impl Storage for NodeIo {
    /// Operations complete in any order, so two conflicting writes to one place must never be in flight
    /// together.
    fn submit(&mut self, _: FileId, op: DiskOp) {
        if let DiskOp::Write { offset, data, .. } = &op {
            let clash = |other: &DiskOp| matches!(other, DiskOp::Write { offset: at, data: other, .. } if differ((*offset, data), (*at, other)));
            assert!(!self.submitted.iter().any(clash), "two writes to {offset} are on their way");
        }
        self.submitted.push(op);
    }
    fn turn_ended(&mut self) {
        self.left.get_or_insert(self.submitted.len());
    }
}
impl Clients for NodeIo {
    fn send(&mut self, _: ConnectionId, _: SharedBuffer) {}
    fn close(&mut self, _: ConnectionId, _: CloseCode) {}
}
impl Io for NodeIo {
    fn clients(&mut self) -> &mut dyn Clients {
        self
    }
    fn stop(&mut self, _: FileId, why: Fatal) {
        self.stopped = Some(why);
    }
}

impl NodeIo {
    /// `len` bytes of the disk at `offset`, whether or not they were ever written.
    pub(crate) fn part(&mut self, offset: u64, len: usize) -> &mut [u8] {
        let from = usize::try_from(offset).unwrap();
        reach(&mut self.disk, from + len);
        &mut self.disk[from..from + len]
    }

    pub(super) fn members(&self) -> Members {
        Superblock::open(&self.disk).unwrap().members
    }

    pub(super) fn formatted(config: &ShardConfig, replica: ReplicaId, members: Members, now: Now) -> Self {
        Self::on(&Superblock::born(ShardConfig { replica, ..config.clone() }, members), now)
    }

    pub(super) fn on(superblock: &Superblock, now: Now) -> Self {
        let config = &superblock.config;
        let mut disk = vec![0; usize::try_from(config.layout.hot_size()).unwrap()];
        disk[..SUPERBLOCK_ZONE].copy_from_slice(&superblock.zone());
        let pool = Pool::lazy(&pool_classes(config, 8));
        let (cache, sent, submitted) = (Cache::default(), VecDeque::new(), Vec::new());
        let written = SUPERBLOCK_ZONE as u64;
        Self { now, disk, cache, written, pool, sent, submitted, left: None, clock: None, stopped: None }
    }
}
