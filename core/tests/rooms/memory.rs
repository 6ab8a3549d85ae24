//! The memory of rooms and the work of growth, as the allocator counts them (`docs/internals/storage/tables.md`).

use std::alloc::{GlobalAlloc, Layout as Allocation, System};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::machine::{At, Machine};
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::{RELEASE, TenantId};
use tigerchat_core::wire::chat::{Command, KIND_MESSAGE, Key, OUTCOME, Outcome, Publish};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::rooms::{
    Action, Capacity, Change, Context, KIND_ROOM, META_MAX, MemberList, Role, RoomCommand, RoomKind,
    Settings, TITLE_MAX,
};

const LAYOUT: Layout =
    Layout { wal_slots: 64, slot_sectors: 32, block_sectors: 16, blocks_max: 1 << 20, grid_step: 16 };
const MEMBERS: u32 = 5;
const ROOMS_PER_OP: u32 = 64;
const ROOMS_PER_INTERVAL: u32 = 1024;
const UUID_BYTES: usize = 36;
const HOUR_MS: u64 = 3_600_000;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    static FREED: Cell<usize> = const { Cell::new(0) };
}

/// Counts each thread's bytes. A reallocation counts as a new allocation.
struct CountingBytes;

// SAFETY: every call is handed to the system's allocator unchanged; the counters need no memory of their own.
unsafe impl GlobalAlloc for CountingBytes {
    unsafe fn alloc(&self, allocation: Allocation) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + allocation.size());
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.alloc(allocation) }
    }

    unsafe fn alloc_zeroed(&self, allocation: Allocation) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + allocation.size());
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.alloc_zeroed(allocation) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, allocation: Allocation, size: usize) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + size);
        FREED.set(FREED.get() + allocation.size());
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.realloc(pointer, allocation, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, allocation: Allocation) {
        FREED.set(FREED.get() + allocation.size());
        // SAFETY: the caller upholds the allocator's contract.
        unsafe { System.dealloc(pointer, allocation) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingBytes = CountingBytes;

/// Payloads by address.
#[derive(Default)]
struct Payloads(BTreeMap<u64, Vec<u8>>);

impl Blocks for Payloads {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.0.get(&reference.address).map(Vec::as_slice)
    }
}

/// A state machine whose tables grow as a primary proposes.
struct GrowingShard {
    chat: Chat,
    disk: Payloads,
    op: u64,
    now_ms: u64,
    commands: Vec<u8>,
    name_bytes: usize,
}

impl GrowingShard {
    fn new(machine: fn(Limits, &Layout) -> Chat) -> Self {
        let mut chat = machine(Limits { rooms: 256, keys: 256, ..Limits::dev() }, &LAYOUT);
        chat.set_release(RELEASE);
        Self {
            chat,
            disk: Payloads::default(),
            op: 0,
            now_ms: 1_800_000_000_000,
            commands: Vec::new(),
            name_bytes: 12,
        }
    }

    /// Adds a command to the next op. It has the terms of a sole tenant, so that the shard counts bytes.
    fn queue(&mut self, action: Action<'_>) {
        let mut command = Vec::new();
        let context = Context { is_admin: true, ..Context::default() };
        RoomCommand { context, action }.encode(&mut command).unwrap();

        self.commands.extend((command.len() as u32 + 5).to_le_bytes());
        self.commands.extend([9, 1, 0, 0, 50]);
        self.commands.extend(command);
    }

    fn execute(&mut self) {
        self.op += 1;
        self.now_ms += 10;
        let at = At { op: self.op, index: 0, time: self.now_ms * 1_000_000 };
        let commands = std::mem::take(&mut self.commands);
        assert!(self.chat.check(&commands));

        let mut reply = Vec::new();
        self.chat.prefetch(at.time, &mut [&commands[..]].into_iter(), &mut 0, &mut self.disk).unwrap();
        self.chat.set_time(at.time, None);
        self.chat.apply(at, 1, &commands, &mut reply, &mut Vec::new());

        for bytes in reply.chunks_exact(OUTCOME) {
            let outcome = Outcome::decode(&mut Reader::new(bytes)).unwrap();
            assert!(outcome.error.is_none() && !outcome.duplicate, "{outcome:?}");
        }
    }

    /// Completes the previous checkpoint only now, so that pages change while they are captured.
    fn end_interval(&mut self) {
        self.execute();
        let forest = self.chat.forest_mut();
        while !forest.is_complete() {
            forest.advance(100).unwrap();
            while let Some((reference, payload)) = forest.writer().next_write() {
                self.disk.0.insert(reference.address, payload.to_vec());
                forest.writer().written(reference.address);
            }
            for reference in Vec::from_iter(forest.wanted().copied()) {
                forest.give(&reference, &self.disk.0[&reference.address]).unwrap();
            }
        }

        forest.freeze(self.op, &[]);
        forest.begin();
    }

    /// Queues a room's creation in round zero, and a member's message in each later round.
    fn queue_entry(&mut self, room: u32, round: u32) {
        let name = format!("{room:0width$}", width = self.name_bytes);
        let users = Vec::from_iter((0..MEMBERS).map(|nth| format!("user-{}", room + nth)));
        let entry = Publish {
            tenant: TenantId(1),
            room: &name,
            user: &users[(round % MEMBERS) as usize],
            key: Key::new(self.now_ms, [room as u8; 10]),
            kind: KIND_MESSAGE,
            parent: 0,
            expect_seq: None,
            salt: [1; 16],
            content_type: "application/json",
            body: b"{}",
        };
        if round > 0 {
            return self.queue(Action::Plain(Command::Publish(entry)));
        }

        let mut list = Vec::new();
        let members =
            MemberList::encode(users.iter().map(|user| (&**user, Role::Member)), &mut list).unwrap();
        let text = "x".repeat(META_MAX);
        let settings = Settings { title: Some(&text[..TITLE_MAX]), meta: Some(&text), ..Settings::default() };
        let change = Change::Create { kind: RoomKind::Private, settings, members };
        self.queue(Action::Entry(Publish { kind: KIND_ROOM, ..entry }, change));
    }

    fn run_round(&mut self, rooms: Range<u32>, round: u32) {
        self.now_ms += HOUR_MS;
        for first in rooms.step_by(ROOMS_PER_OP as usize) {
            (first..first + ROOMS_PER_OP).for_each(|room| self.queue_entry(room, round));
            self.commands.extend(self.chat.growth(u64::MAX).unwrap_or_default());
            self.execute();
        }
    }

    /// Creates private rooms with the longest title and `meta`, in which each member writes once, an hour after the previous one.
    fn with_rooms(mut self, rooms: u32) -> Self {
        self.queue(Action::Grow(Capacity { rooms: 512, ..Capacity::default() }));
        self.execute();

        for first in (0..rooms).step_by(ROOMS_PER_INTERVAL as usize) {
            (0..=MEMBERS).for_each(|round| self.run_round(first..first + ROOMS_PER_INTERVAL, round));
            self.end_interval();
        }
        self
    }

    /// All memory that the state machine owns, once its last changes are in a checkpoint.
    fn idle_memory(mut self) -> usize {
        assert_eq!(self.chat.rooms_with_unmoved_texts(), 0);
        (0..3).for_each(|_| self.end_interval());
        let before = FREED.get();
        drop(self.chat);
        FREED.get() - before
    }
}

#[test]
fn an_idle_private_room_takes_at_most_300_bytes() {
    const FEW: u32 = 4 * ROOMS_PER_INTERVAL;
    const MANY: u32 = 16 * ROOMS_PER_INTERVAL;
    let memory = |rooms| {
        GrowingShard { name_bytes: UUID_BYTES, ..GrowingShard::new(Chat::packed) }
            .with_rooms(rooms)
            .idle_memory()
    };

    let per_room = (memory(MANY) - memory(FEW)) / (MANY - FEW) as usize;
    println!("{per_room} bytes per room");
    assert!((100..=300).contains(&per_room), "{per_room} bytes");
}

#[test]
fn growth_allocates_less_than_a_byte_per_slot_and_frees_no_table() {
    let mut shard = GrowingShard::new(Chat::new).with_rooms(2 * ROOMS_PER_INTERVAL);
    let sizes = Capacity { rooms: 5_000_000, keys: 1 << 20, present: 1 << 20, ..Capacity::default() };
    shard.queue(Action::Grow(sizes));

    let allocated = ALLOCATED.get();
    let freed = FREED.get();
    shard.execute();
    assert!(ALLOCATED.get() - allocated < 2_000_000, "{}", ALLOCATED.get() - allocated);
    assert!(FREED.get() - freed < 200_000, "{}", FREED.get() - freed);

    assert_eq!(shard.chat.capacity().rooms, sizes.rooms);
    shard.run_round(0..ROOMS_PER_OP, 1);
}

#[test]
fn h39_packing_changes_no_checkpoint() {
    let checkpoint = |machine: fn(Limits, &Layout) -> Chat| {
        let mut shard = GrowingShard::new(machine).with_rooms(2 * ROOMS_PER_INTERVAL);
        shard.run_round(0..2 * ROOMS_PER_INTERVAL, 1);
        shard.end_interval();
        shard.chat.forest().newest().unwrap()
    };

    assert_eq!(checkpoint(Chat::packed), checkpoint(Chat::new));
}
