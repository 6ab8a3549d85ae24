//! Tests of history records, their indexes and blocks of table pages: malformed data is rejected even if its
//! digest matches.

use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::Key;
use tigerchat_core::store::history::record::{Record, SEQ_MAX, State};
use tigerchat_core::store::history::run::Run;
use tigerchat_core::store::history::tree::Tree;
use tigerchat_core::store::pages::{PageLog, Pages, TableShape};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::Digest;

const SHAPE: GridShape = GridShape { offset: 0, block_sectors: 1, blocks_max: 50, step: 1 };

#[test]
fn a_record_needs_a_valid_position_and_content_that_matches_its_state() {
    let intact = Record {
        room: 3,
        seq: 9,
        time: 1,
        parent: 0,
        chain: Digest([4; 32]),
        state: State::Whole,
        meta: b"meta",
        content: b"content",
    };
    let is_taken = |record: Record<'_>| {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let read = Record::decode(&mut Reader::new(&bytes));
        assert!(read.is_err() || read == Ok(record));
        read.is_ok()
    };
    for (room, is_room) in [(0, true), (u32::MAX - 1, true), (u32::MAX, false)] {
        assert_eq!(is_taken(Record { room, ..intact }), is_room, "room {room}");
    }
    for (seq, is_seq) in [(0, false), (1, true), (SEQ_MAX - 1, true), (SEQ_MAX, false)] {
        assert_eq!(is_taken(Record { seq, ..intact }), is_seq, "message {seq}");
    }
    for (parent, is_parent) in [(1, true), (8, true), (9, false), (10, false)] {
        assert_eq!(is_taken(Record { parent, ..intact }), is_parent, "an answer to {parent}");
    }
    for (len, is_digest) in [(0, false), (31, false), (32, true), (33, false)] {
        let erased = Record { state: State::Erased, content: &[5; 40][..len], ..intact };
        assert_eq!(is_taken(erased), is_digest, "{len} bytes of a digest");
    }
    let anchor = intact.to_anchor();
    assert!(is_taken(anchor));
    assert!(!is_taken(Record { meta: b"m", ..anchor }) && !is_taken(Record { content: b"c", ..anchor }));
    assert!(!is_taken(Record { parent: 1, ..anchor }));
    assert!(!is_taken(Record { meta: b"m", content: b"c", parent: 1, ..anchor }));
}

/// An index entry: its block's first message, its message count, and the rooms that start in it.
type Entry<'a> = (Key, u32, &'a [Key]);

fn index(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    let key = |key: Key, out: &mut Vec<u8>| {
        out.extend(key.room.to_le_bytes());
        out.extend(key.seq.to_le_bytes());
    };
    for (address, (first, records, starts)) in (1..).zip(entries) {
        BlockRef { address, digest: Digest::ZERO }.encode(&mut out);
        key(*first, &mut out);
        out.extend(7_u64.to_le_bytes());
        out.extend(records.to_le_bytes());
        out.extend((starts.len() as u32).to_le_bytes());
        starts.iter().for_each(|start| key(*start, &mut out));
    }
    out
}

fn at(room: u32, seq: u64) -> Key {
    Key { room, seq }
}

#[test]
fn an_index_is_sorted_and_marks_the_start_of_each_room() {
    let read = |entries: &[Entry<'_>], count: u32| {
        let mut run = Run::default();
        run.extend(&SHAPE, &index(entries), count).is_ok().then_some(run)
    };
    let run = read(&[(at(1, 5), 2, &[at(1, 5), at(2, 9)]), (at(2, 10), 1, &[at(4, 1)])], 2).unwrap();
    assert_eq!(
        [0, 1, 2, 3, 4, 5].map(|room| run.first_of(room)),
        [None, Some(5), Some(9), None, Some(1), None]
    );
    let found = |room, seq| run.find(at(room, seq)).map(|entry| entry.reference.address);
    assert_eq!(
        [found(1, 4), found(1, 5), found(2, 9), found(2, 10), found(9, 9)],
        [None, Some(1), Some(1), Some(2), Some(2)]
    );
    let between =
        |from, to| run.between(from, to).iter().map(|entry| entry.reference.address).collect::<Vec<_>>();
    assert_eq!(between(at(1, 5), at(2, 9)), [1]);
    assert_eq!(between(at(1, 6), at(2, 10)), [1, 2]);
    assert_eq!(between(at(2, 10), at(2, 11)), [2]);
    assert_eq!(between(at(1, 1), at(1, 4)), [] as [u64; 0]);
    assert_eq!(run.memory(), 2 * 88 + 3 * 12, "as docs/internals/storage/lsm.md counts it");
    // If a run starts in the middle of a room, the index gives that room's first message.
    assert_eq!(read(&[(at(1, 5), 2, &[])], 1).unwrap().first_of(1), Some(5));

    let wrong: [(&[Entry<'_>], &str); 7] = [
        (&[(at(1, 5), 0, &[])], "a block without messages"),
        (&[(at(1, 5), 1, &[]), (at(1, 5), 1, &[])], "a block that begins as the one before does"),
        (&[(at(1, 5), 1, &[]), (at(1, 4), 1, &[])], "a block that begins before"),
        (&[(at(1, 5), 1, &[at(1, 4)])], "a room that begins before its block"),
        (&[(at(1, 5), 1, &[at(0, 9)])], "the same with a room before it"),
        (&[(at(1, 5), 1, &[at(1, 5), at(1, 6)])], "a room that begins twice"),
        (&[(at(1, 5), 1, &[at(2, 5), at(1, 6)])], "rooms that go down"),
    ];
    for (entries, what) in wrong {
        assert_eq!(read(entries, entries.len() as u32), None, "{what}");
    }
    assert_eq!(read(&[(at(1, 5), 1, &[]), (at(1, 6), 1, &[])], 1), None, "more than it was said to hold");
}

/// A block of this grid holds 58 index entries.
#[test]
fn the_lists_of_a_manifest_are_bounded() {
    let run = |entries: u32| {
        let mut bytes = vec![0; 4 * 8];
        bytes.extend(1_u32.to_le_bytes());
        BlockRef { address: 50, digest: Digest::ZERO }.encode(&mut bytes);
        bytes.extend(entries.to_le_bytes());
        bytes
    };
    for (entries, is_one) in [(0, false), (1, true), (58, true), (59, false)] {
        let bytes = run(entries);
        let read = Run::decode(&mut Reader::new(&bytes), &SHAPE);
        assert_eq!(read.is_ok(), is_one, "{entries} entries in a block");
        assert!(read.is_err() || written(&read.unwrap()) == bytes);
    }
    let tree = |levels: u32, job: u8| {
        let mut bytes = vec![0; 2 * 8];
        bytes.extend(levels.to_le_bytes());
        (0..levels).for_each(|_| bytes.extend([0, 0, 0, 0, job]));
        Tree::decode(&mut Reader::new(&bytes), &SHAPE).map(|tree| tree.levels.len())
    };
    assert_eq!((tree(0, 0), tree(32, 0)), (Ok(0), Ok(32)));
    assert!(tree(33, 0).is_err() && tree(1, 2).is_err());
}

fn written(run: &Run) -> Vec<u8> {
    let mut bytes = Vec::new();
    run.encode(&mut bytes);
    bytes
}

/// Two tables of two pages each. A block has space for nine pages.
#[test]
fn a_page_block_holds_only_valid_distinct_complete_pages() {
    const PAGE: usize = 400;
    let tables = [TableShape { slot_bytes: 200, slots: 20 }, TableShape { slot_bytes: 400, slots: 3 }];
    let load = |numbers: &[u32], bytes: usize| {
        let mut pages = Pages::new(PAGE, &tables);
        let mut log = PageLog::new(&SHAPE, &pages);
        let mut body = (numbers.len() as u32).to_le_bytes().to_vec();
        numbers.iter().for_each(|number| body.extend(number.to_le_bytes()));
        body.extend((0..bytes).map(|at| (at / PAGE + 1) as u8));
        log.load(BlockRef { address: 1, digest: Digest::ZERO }, &body, &mut pages).ok()?;
        let held: Vec<u8> = pages.bytes().as_chunks::<PAGE>().0.iter().map(|page| page[0]).collect();
        Some((log.blocks(), held))
    };
    let all = |numbers: &[u32]| load(numbers, numbers.len() * PAGE);
    let mut held = vec![0; 13];
    (held[12], held[0]) = (1, 2);
    assert_eq!(all(&[12, 0]), Some((1, held)));
    assert!(all(&[0, 1, 2, 3, 4, 5, 6, 7, 8]).is_some() && all(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]).is_none());
    assert!(all(&[]).is_none() && all(&[13]).is_none() && all(&[1, 2, 1]).is_none());
    assert!(load(&[1, 2], 2 * PAGE - 1).is_none() && load(&[1, 2], 2 * PAGE + 1).is_none());
    let listed = |count: u32, blocks: u64| {
        let mut bytes = count.to_le_bytes().to_vec();
        (1..=blocks).for_each(|address| BlockRef { address, digest: Digest::ZERO }.encode(&mut bytes));
        PageLog::decode(&mut Reader::new(&bytes), &SHAPE).map(|blocks| blocks.len())
    };
    assert_eq!((listed(0, 0), listed(3, 3), listed(2, 3)), (Ok(0), Ok(3), Ok(2)));
    assert!(listed(4, 3).is_err() && listed(u32::MAX, 3).is_err());
}

#[test]
fn a_table_that_a_shard_lacks_has_no_used_slots() {
    let mut pages = Pages::new(400, &[TableShape { slot_bytes: 200, slots: 4 }]);
    pages.slot_mut(0, 3).fill(1);

    assert_eq!(Vec::from_iter(pages.used_slots(0)), [2, 3]);
    assert_eq!(pages.used_slots(1).count(), 0);
}
