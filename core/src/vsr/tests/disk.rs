//! A test replica with an in-memory disk that completes operations only when the test says so.

use super::*;
use crate::store::layout::{PAYLOAD, SUPERBLOCK_ZONE};
use crate::store::sector::{self, Stamp, Zone};
use crate::store::superblock::OpenError;
use crate::wire::chat::{Command as ChatCommand, Key, Publish};

pub(super) struct Stored {
    pub(super) one: One,
    pub(super) file: Vec<u8>,
    /// Disk operations that are submitted and not completed.
    pub(super) asked: Vec<DiskOp>,
    /// Completed disk operations.
    pub(super) done: Vec<Waits>,
    /// All other effects.
    pub(super) effects: Effects,
}

pub(super) fn waits(op: &DiskOp) -> Waits {
    let (DiskOp::Read { token, .. }
    | DiskOp::Write { token, .. }
    | DiskOp::Sync { token }
    | DiskOp::Discard { token, .. }) = op;
    Waits::of(*token)
}

/// A publish of `bytes` bytes to the room `general`, with a distinct idempotency key per op and number.
pub(super) fn publish(op: u64, number: u8, bytes: usize) -> Vec<u8> {
    let mut command = Vec::new();
    let publish = Publish {
        tenant: TenantId(1),
        room: "general",
        user: "ada",
        key: Key::new(NOW.wall.0 / 1_000_000 + op, [number; 10]),
        kind: 1,
        parent: 0,
        expect_seq: None,
        salt: [7; 16],
        content_type: "text/plain",
        body: &vec![b'x'; bytes],
    };
    ChatCommand::Publish(publish).encode(&mut command).unwrap();
    command
}

/// The requests of an op in the shared scenario: a session, a room, and then three long messages per op.
pub(super) fn requests_of(op: u64) -> Vec<u8> {
    let mut commands = Vec::new();
    let open = ChatCommand::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" };
    match op {
        1 => return request(RequestKind::Register, 0, 0, &[]),
        2 => open.encode(&mut commands).unwrap(),
        _ => commands.extend((0..3).flat_map(|number| publish(op, number, 1_000))),
    }
    request(RequestKind::Commands, 1, op - 1, &commands)
}

impl Stored {
    pub(super) fn new(one: One) -> Self {
        let file = one.superblock.durable().zone();
        Self { one, file, asked: Vec::new(), done: Vec::new(), effects: Vec::new() }
    }

    /// Replica 1 after executing the scenario up to `op`, with all earlier checkpoints complete.
    pub(super) fn at(op: u64) -> Self {
        let mut stored = Self::new(replica(1));
        stored.execute_through(op);
        stored.done.clear();
        stored
    }

    /// Like [`Self::at`], with the checkpoint of `op` just started.
    pub(super) fn working_at(op: u64) -> Self {
        let mut stored = Self::at(op);
        stored.execute_next();
        stored
    }

    /// Starts recovery from this file.
    pub(super) fn open(file: Vec<u8>) -> Result<Self, OpenError> {
        let (config, mut effects) = (config(0), Effects::new());
        let (chat, pool) = (Chat::new(config.limits, &config.layout), Pool::lazy(&pool_classes(&config, 8)));
        let start = StartOptions::with_seed([7; 32]);
        let one = Replica::open(&file[..SUPERBLOCK_ZONE], chat, pool, start, NOW, &mut effects)?;
        let mut stored = Self { file, ..Self::new(one) };
        stored.act(|_, all| all.append(&mut effects));
        Ok(stored)
    }

    pub(super) fn started(file: Vec<u8>) -> Self {
        let mut stored = Self::open(file).unwrap();
        stored.settle();
        stored
    }

    pub(super) fn execute_through(&mut self, op: u64) {
        while self.one.journal.head < op {
            self.execute_next();
            self.idle();
        }
        self.effects.clear();
    }

    pub(super) fn execute_next(&mut self) {
        let op = self.one.journal.head + 1;
        execute(&mut self.one, &requests_of(op));
        self.act(|one, effects| one.write_entry(op, effects));
    }

    /// Stays idle until all checkpoint work is done.
    pub(super) fn idle(&mut self) {
        self.settle();
        pass(&mut self.one, ms(20));
        self.settle();
    }

    pub(super) fn act(&mut self, act: impl FnOnce(&mut One, &mut Effects)) {
        for effect in effects_of(|effects| act(&mut self.one, effects)) {
            match effect {
                Effect::Disk(op) => self.asked.push(op),
                other => self.effects.push(other),
            }
        }
    }

    pub(super) fn waits(&self) -> Vec<Waits> {
        self.asked.iter().map(waits).collect()
    }

    pub(super) fn part(&mut self, offset: u64, len: usize) -> &mut [u8] {
        let end = offset as usize + len;
        self.file.extend_from_slice(&vec![0; end.saturating_sub(self.file.len())]);
        &mut self.file[offset as usize..end]
    }

    pub(super) fn corrupt(&mut self, offset: u64) {
        self.part(offset, 1)[0] ^= 1;
    }

    pub(super) fn corrupt_block(&mut self, address: u64) {
        self.corrupt(self.one.config.layout.grid().offset_of(address));
    }

    /// Puts a valid sector of an older block after the root block's payload, as a partial write leaves it.
    /// Returns the sector's offset.
    pub(super) fn leave_text_in_padding(&mut self, root: BlockRef) -> u64 {
        let offset = self.one.config.layout.grid().offset_of(root.address) + SECTOR as u64;
        assert!(!self.has_data_at(offset), "the payload ends in the first sector");

        let stamp = Stamp { op: 0, view: root.address, witness: 7, index: 1 };
        let mut image = [0; SECTOR];
        sector::seal(self.one.config.place(Zone::Grid), offset, stamp, b"erased text", &mut image);
        self.part(offset, SECTOR).copy_from_slice(&image);
        offset
    }

    pub(super) fn has_data_at(&mut self, offset: u64) -> bool {
        !sector::is_zero(self.part(offset, PAYLOAD))
    }

    /// The blocks of its checkpoint, in address order.
    pub(super) fn blocks(&self) -> Vec<BlockRef> {
        let mut blocks: Vec<BlockRef> = self.one.machine.forest().references().copied().collect();
        blocks.sort_unstable();
        blocks
    }

    /// Completes the oldest disk operation, without ending the turn.
    pub(super) fn complete(&mut self) {
        let op = self.asked.remove(0);
        let (waits, mut read) = (waits(&op), None);
        match op {
            DiskOp::Read { offset, mut into, .. } => {
                let len = into.len();
                into.bytes_mut().copy_from_slice(self.part(offset, len));
                read = Some(into.seal());
            }
            DiskOp::Write { offset, data, .. } => self.part(offset, data.len()).copy_from_slice(&data),
            DiskOp::Discard { offset, len, .. } => self.part(offset, len as usize).fill(0),
            DiskOp::Sync { .. } => {}
        }
        self.done.push(waits);
        self.deliver(waits, Ok(read));
    }

    /// Fails the oldest disk operation.
    pub(super) fn refuse(&mut self, why: DiskError) {
        let waits = waits(&self.asked.remove(0));
        self.deliver(waits, Err(why));
    }

    fn deliver(&mut self, waits: Waits, result: Result<Option<SharedBuffer>, DiskError>) {
        self.act(|one, effects| {
            one.on_event(one.now, Event::Stored { token: waits.token(), result }, effects);
        });
    }

    /// Completes all disk operations and those they trigger, without ending the turn.
    pub(super) fn complete_all(&mut self) {
        while !self.asked.is_empty() {
            self.complete();
        }
    }

    pub(super) fn turn(&mut self) {
        self.act(|one, effects| one.turn_ended(one.now, effects));
        self.act(One::work);
    }

    /// Completes one operation per turn until none is left or the next matches `stops`. Returns whether it
    /// matched.
    pub(super) fn run_until(&mut self, stops: impl Fn(Waits) -> bool) -> bool {
        for _ in 0..10_000 {
            self.turn();
            match self.asked.first().map(waits) {
                Some(next) if !stops(next) => self.complete(),
                next => return next.is_some(),
            }
        }
        panic!("disk operations never stop");
    }

    pub(super) fn settle(&mut self) {
        self.run_until(|_| false);
    }

    /// Lets `peer` answer all pending block requests. Returns whether there were any.
    pub(super) fn be_served_by(&mut self, peer: &mut Self) -> bool {
        let frames = |of: &mut Self, command| {
            let all = frames_of(|effects| effects.append(&mut of.effects));
            all.into_iter().filter(|(_, frame)| frame.header.command() == command).collect::<Vec<_>>()
        };
        let requests = frames(self, Command::RequestBlocks);
        for (to, request) in &requests {
            peer.act(|one, effects| one.on_request_blocks(self.one.me, request, effects));
            peer.complete_all();
            for (_, mut block) in frames(peer, Command::Block) {
                block.seal(peer.one.address(), self.one.address(), 1, 1);
                self.act(|one, effects| one.on_block(ReplicaId(*to), &block, effects));
            }
        }
        !requests.is_empty()
    }
}
