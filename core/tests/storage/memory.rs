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
use tigerchat_core::wire::chat::{Command, KIND_MESSAGE, Key, OUTCOME, Outcome, Publish, ROOM_NAME_MAX};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::retention::Retain;
use tigerchat_core::wire::rooms::{
    Action, Capacity, Change, Context, KIND_ROOM, META_MAX, MemberList, Quotas, Role, RoomCommand, RoomKind,
    Settings, TITLE_MAX,
};

const LAYOUT: Layout =
    Layout { wal_slots: 256, slot_sectors: 32, block_sectors: 16, blocks_max: 1 << 20, grid_step: 16 };
const MEMBERS: u32 = 5;
const ROOMS_PER_OP: u32 = 64;
const ROOMS_PER_INTERVAL: u32 = 1024;
/// One in this many rooms stays in use.
const BUSY_SHARE: usize = 8;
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

/// An encoded guard with four regions, the region to detach, and the home.
fn regions_guard(names: [&str; 6]) -> Vec<u8> {
    const NAME_BYTES: usize = 30;
    let mut guard = vec![8, 0, 0, 0, 0, 0x81];
    guard.extend(((names.len() * NAME_BYTES) as u32).to_le_bytes());
    for name in names {
        guard.extend(format!("{name:\0<NAME_BYTES$}").bytes());
    }
    guard.push(0);
    guard
}

fn room_name(room: u32) -> String {
    format!("{room:0ROOM_NAME_MAX$}")
}

#[derive(Debug)]
struct Memory {
    total: usize,
    /// The part that the indexes and filters of blocks take. It grows with the members and messages on disk.
    indexes: usize,
}

/// A state machine whose tables grow as a primary proposes.
struct GrowingShard {
    chat: Chat,
    disk: Payloads,
    op: u64,
    now_ms: u64,
    commands: Vec<u8>,
    /// The messages of each room.
    messages: u32,
    is_global: bool,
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
            messages: 1,
            is_global: false,
        }
    }

    fn queue(&mut self, action: Action<'_>) {
        self.queue_as(Context { is_admin: true, ..Context::default() }, None, action);
    }

    /// Adds a command to the next op. It has the terms of a sole tenant, so that the shard counts bytes.
    fn queue_as(&mut self, context: Context, guard: Option<Vec<u8>>, action: Action<'_>) {
        let mut command = Vec::new();
        RoomCommand { context, action }.encode(&mut command).unwrap();
        if let Some(guard) = guard {
            let len = (guard.len() + command.len()) as u32;
            command = [&len.to_le_bytes()[..], &guard, &command].concat();
        }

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

        for bytes in reply.as_chunks::<OUTCOME>().0 {
            let outcome = Outcome::decode(&mut Reader::new(bytes)).unwrap();
            assert!(outcome.error.is_none() && !outcome.duplicate, "{outcome:?}");
        }
    }

    /// Completes the previous checkpoint only now, so that pages change while they are captured.
    fn end_interval(&mut self) {
        self.execute();
        let forest = self.chat.forest_mut();
        while !forest.is_complete() {
            // Single steps keep the pool of write buffers equal in shards of all sizes.
            forest.advance(1).unwrap();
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
        let name = room_name(room);
        let mut users = Vec::from_iter((0..MEMBERS).map(|nth| format!("user-{}", room + nth)));
        users[0] = format!("{room:064}");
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
        if round > self.messages {
            return self.queue_last_changes(Publish { kind: KIND_ROOM, ..entry });
        }
        if round > 0 {
            return self.queue(Action::Plain(Command::Publish(entry)));
        }

        let mut list = Vec::new();
        let members =
            MemberList::encode(users.iter().map(|user| (&**user, Role::Member)), &mut list).unwrap();
        let text = "x".repeat(META_MAX);
        let settings = Settings {
            title: Some(&text[..TITLE_MAX]),
            meta: Some(&text),
            slow_s: Some(600),
            retain_bytes: Some(16),
            ..Settings::default()
        };
        let change = Change::Create { kind: RoomKind::Private, settings, members };
        let with_quota = Context { is_admin: false, quotas: Quotas { tenant_percent: 0, user_percent: 100 } };
        let guard = self.is_global.then(|| regions_guard(["eu", "us", "", "", "", "eu"]));
        self.queue_as(with_quota, guard, Action::Entry(Publish { kind: KIND_ROOM, ..entry }, change));
    }

    /// Gives a room its own retention, and detaches a peer that would lag forever.
    fn queue_last_changes(&mut self, entry: Publish<'_>) {
        let Publish { tenant, room, user, .. } = entry;
        let retain = Retain { tenant, room, user, messages: Some(999_999), age_s: Some(99_999_999) };
        self.queue(Action::Plain(Command::Retain(retain)));

        if self.is_global {
            let guard = regions_guard(["", "", "", "", "us", ""]);
            let admin = Context { is_admin: true, ..Context::default() };
            self.queue_as(admin, Some(guard), Action::Entry(entry, Change::Update(Settings::default())));
        }
    }

    fn run_round(&mut self, rooms: Range<u32>, round: u32) {
        self.now_ms += HOUR_MS;
        for first in rooms.step_by(ROOMS_PER_OP as usize) {
            (first..first + ROOMS_PER_OP).for_each(|room| self.queue_entry(room, round));
            self.commands.extend(self.chat.growth(u64::MAX).unwrap_or_default());
            self.execute();
        }
    }

    /// Creates private rooms with all settings and the longest texts, each by another user. Their messages are an hour apart.
    fn with_rooms(mut self, rooms: u32) -> Self {
        self.queue(Action::Grow(Capacity { rooms: 512, ..Capacity::default() }));
        self.queue(Action::TrackChanges);
        self.execute();

        for first in (0..rooms).step_by(ROOMS_PER_INTERVAL as usize) {
            (0..=self.messages + 1)
                .for_each(|round| self.run_round(first..first + ROOMS_PER_INTERVAL, round));
            self.end_interval();
        }
        self
    }

    /// Stores all changes, and then sweeps twice, while some rooms are in use.
    fn evict_all_but(&mut self, busy: &[u32]) {
        assert_eq!(self.chat.rooms_with_unmoved_texts(), 0);
        (0..3).for_each(|_| self.end_interval());

        self.chat.evict_idle(0..u32::MAX);
        assert!(busy.iter().all(|room| self.chat.room(TenantId(1), &room_name(*room)).is_some()));
        self.chat.evict_idle(0..u32::MAX);
    }

    /// All memory that the state machine owns, once its rooms are idle.
    fn idle_memory(mut self) -> Memory {
        self.evict_all_but(&[]);
        let indexes = self.chat.forest().index_memory();
        let before = FREED.get();
        drop(self.chat);
        Memory { total: FREED.get() - before, indexes }
    }
}

fn memory_per_room(messages: u32, is_global: bool) -> Memory {
    const FEW: u32 = 4 * ROOMS_PER_INTERVAL;
    const MANY: u32 = 16 * ROOMS_PER_INTERVAL;
    let memory = |rooms| {
        GrowingShard { messages, is_global, ..GrowingShard::new(Chat::packed) }
            .with_rooms(rooms)
            .idle_memory()
    };

    let [many, few] = [MANY, FEW].map(memory);
    let rooms = (MANY - FEW) as usize;
    let per_room =
        Memory { total: (many.total - few.total) / rooms, indexes: (many.indexes - few.indexes) / rooms };
    println!("{per_room:?}");
    per_room
}

#[test]
fn an_idle_room_with_all_marks_and_settings_takes_at_most_300_bytes() {
    let Memory { total, indexes } = memory_per_room(Limits::dev().marks, false);
    assert!((100..=300).contains(&total), "{total} bytes, of which {indexes} are in indexes");
}

#[test]
fn an_idle_global_room_takes_at_most_300_bytes() {
    let Memory { total, indexes } = memory_per_room(MEMBERS, true);
    assert!((100..=300).contains(&total), "{total} bytes, of which {indexes} are in indexes");
}

#[test]
fn growth_allocates_less_than_a_byte_per_slot_and_frees_no_table() {
    let mut shard = GrowingShard::new(Chat::new).with_rooms(2 * ROOMS_PER_INTERVAL);
    let sizes = Capacity { rooms: 5_000_000, keys: 1 << 20, present: 1 << 20, ..Capacity::default() };
    shard.queue(Action::Grow(sizes));

    let allocated = ALLOCATED.get();
    let freed = FREED.get();
    shard.execute();
    assert!(ALLOCATED.get() - allocated < 2_500_000, "{}", ALLOCATED.get() - allocated);
    assert!(FREED.get() - freed < 200_000, "{}", FREED.get() - freed);

    assert_eq!(shard.chat.capacity().rooms, sizes.rooms);
    shard.run_round(0..ROOMS_PER_OP, 1);
}

#[test]
fn h39_busy_rooms_leave_their_neighbors_evicted_and_no_checkpoint_shows_it() {
    let busy = Vec::from_iter((0..ROOMS_PER_INTERVAL).step_by(BUSY_SHARE));
    let [evicting, plain] = [Chat::packed, Chat::new].map(|machine| {
        let mut shard = GrowingShard::new(machine).with_rooms(ROOMS_PER_INTERVAL);
        shard.evict_all_but(&busy);
        for _ in 0..3 {
            shard.now_ms += HOUR_MS;
            busy.iter().for_each(|room| shard.queue_entry(*room, 1));
            shard.end_interval();
        }
        shard.chat
    });

    let idle = u64::from(ROOMS_PER_INTERVAL) - busy.len() as u64;
    assert_eq!([evicting.evicted_rows(), plain.evicted_rows()], [4 * idle, 0]);
    assert_eq!(evicting.forest().newest(), plain.forest().newest());
}

#[test]
fn a_shard_that_was_formatted_for_many_rooms_evicts_the_later_names() {
    const RESIDENT: u32 = 1 << 17;
    const ROOMS: u32 = RESIDENT + ROOMS_PER_OP;
    let mut shard =
        GrowingShard::new(|limits, layout| Chat::packed(Limits { rooms: 2 * RESIDENT, ..limits }, layout));
    for room in 0..ROOMS {
        let open = Command::RoomOpen { tenant: TenantId(1), room: &room.to_string(), user: "ada" };
        open.encode(&mut shard.commands).unwrap();
        if (room + 1).is_multiple_of(ROOMS_PER_OP) {
            shard.execute();
        }
    }
    assert!(shard.chat.rooms().map(|room| room.name.parse()).eq((0..ROOMS).map(Ok)));

    shard.evict_all_but(&[]);
    assert_eq!(shard.chat.evicted_rows(), u64::from(ROOMS - RESIDENT));
}
