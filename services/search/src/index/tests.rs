use std::fs;
use std::path::Path;
use std::time::Duration;

use super::*;
use crate::text::tests::CASES;
use crate::text::{Content, Query, Rules, Text};

const HOUR: Duration = Duration::from_secs(3600);

fn room(name: &str, epoch: u64) -> Room {
    Room { name: name.into(), epoch }
}

fn add(name: &str, seq: u64, text: &str) -> Change {
    let content = Content { text: text.into(), has_attachments: false };
    let message = Message { seq, time: seq / 2, author: "ada".into(), content, is_open: false };
    Change::Add(room(name, 1), message)
}

fn at(cursor: &str) -> Progress {
    Progress { reader: None, rules: Rules::default(), cursor: Some(cursor.into()), is_complete: true }
}

fn commit(writer: &mut Writer, changes: Vec<Change>) -> std::sync::Arc<Snapshot> {
    writer.apply(changes, at("committed")).unwrap();
    writer.commit().unwrap()
}

fn open(folder: &Path) -> Writer {
    Writer::open(&folder.join("a.index"), HOUR).unwrap()
}

/// All pages of two, without the room `hidden`.
fn find(snapshot: &Snapshot, query: &str, order: Order) -> Vec<Place> {
    let mut scan = Scan { query: Some(Query::parse(query)), times: 0..u64::MAX, order, ..Scan::default() };
    let mut all = Vec::new();
    loop {
        let page =
            snapshot.scan(&scan, 2, |room, _| if room.name == "hidden" { u64::MAX } else { 0 }).unwrap();
        let Some(last) = page.last() else { return all };
        scan.after = Some(last.clone());
        all.extend(page);
    }
}

fn seqs(snapshot: &Snapshot, query: &str, order: Order) -> Vec<u64> {
    find(snapshot, query, order).iter().map(|it| it.seq).collect()
}

#[test]
fn the_index_finds_what_the_query_finds_in_the_text() {
    let words = ["red", "Réd fox", "fox", "東京", "東、京", "🐯", "redo"];
    let texts = Vec::from_iter(words.iter().flat_map(|a| words.map(|b| format!("{a} {b}"))));
    let folder = tempfile::tempdir().unwrap();
    let (mut writer, mut changes) =
        (open(folder.path()), (1..).zip(&texts).map(|(seq, text)| add("a", seq, text)));
    // Two messages with the same time are in different segments.
    let [.., snapshot] =
        [20, 10, 19].map(|count| commit(&mut writer, changes.by_ref().take(count).collect()));
    for query in ["red", "fox red", "\"fox red\"", "red* 🐯", "東京", "\"京 東\"", "\"fox fox\"", "f* r*"]
    {
        let matches = (1..)
            .zip(&texts)
            .filter(|it| Query::parse(query).find(&Text::new(it.1, &Rules::default())).is_some());
        let mut expected = Vec::from_iter(matches.map(|it| it.0));
        assert!(!expected.is_empty(), "{query}");
        assert_eq!(seqs(&snapshot, query, Order::Oldest), expected, "{query}");
        let mut by_relevance = seqs(&snapshot, query, Order::Relevance);
        by_relevance.sort_unstable();
        assert_eq!(by_relevance, expected, "{query}");
        expected.reverse();
        assert_eq!(seqs(&snapshot, query, Order::Newest), expected, "{query}");
    }
}

#[test]
fn the_index_and_the_check_of_a_hit_agree_in_every_language() {
    let cases = CASES.concat();
    let texts = Vec::from_iter(cases.iter().map(|[_, text, _]| Text::new(text, &Rules::default())));
    let folder = tempfile::tempdir().unwrap();
    let changes = (1..).zip(&cases).map(|(seq, [_, text, _])| add("a", seq, text));
    let snapshot = commit(&mut open(folder.path()), changes.collect());

    let everything = Scan { times: 0..u64::MAX, order: Order::Oldest, ..Scan::default() };
    let found =
        |scan| Vec::from_iter(snapshot.scan(&scan, cases.len(), |_, _| 0).unwrap().iter().map(|it| it.seq));
    for [typed, ..] in &cases {
        let query = Query::parse(typed);
        let with = Vec::from_iter((1..).zip(&texts).filter(|it| query.find(it.1).is_some()).map(|it| it.0));
        let without =
            Vec::from_iter((1..).zip(&texts).filter(|it| !query.has_clause_in(it.1)).map(|it| it.0));

        assert_eq!(found(Scan { query: Some(query.clone()), ..everything.clone() }), with, "{typed}");
        assert_eq!(found(Scan { exclude: query, ..everything.clone() }), without, "{typed}");
    }
}

#[test]
fn the_typed_form_of_a_word_ranks_first() {
    let folder = tempfile::tempdir().unwrap();
    let changes = vec![add("a", 1, "install the new driver"), add("a", 2, "drivers")];
    let snapshot = commit(&mut open(folder.path()), changes);
    assert_eq!(seqs(&snapshot, "driver", Order::Relevance), [1, 2]);
}

#[test]
fn hidden_messages_change_no_score_and_displace_no_term() {
    let folder = tempfile::tempdir().unwrap();
    let mut writer = open(folder.path());
    let texts = ["red fox", "red red fox", "a red fox and a hen", "red fox fox rez"];
    let before = commit(&mut writer, (1..).zip(texts).map(|(seq, text)| add("a", seq, text)).collect());
    let after =
        commit(&mut writer, (1..300).map(|seq| add("hidden", seq, &format!("red rea{seq}"))).collect());
    for query in ["red fox", "\"red fox\"", "re*"] {
        assert_eq!(find(&before, query, Order::Relevance), find(&after, query, Order::Relevance));
    }
    assert_eq!(seqs(&after, "red", Order::Relevance), [2, 1, 4, 3]);
}

#[test]
fn a_removal_takes_only_its_room_epoch_and_positions() {
    let folder = tempfile::tempdir().unwrap();
    let mut writer = open(folder.path());
    commit(
        &mut writer,
        (1..=9).map(|seq| add(["a", "b", "c"][(seq as usize - 1) / 3], seq, "old")).collect(),
    );
    let changes = vec![
        Change::Remove(room("a", 1), 2),
        add("a", 2, "new"),
        Change::Remove(room("a", 1), 6),
        Change::RemoveRoom(room("a", 2)),
        Change::RemoveBefore(room("b", 1), 6),
        Change::RemoveRoom(room("c", 1)),
    ];
    let snapshot = commit(&mut writer, changes);
    assert_eq!(seqs(&snapshot, "old", Order::Oldest), [1, 3, 6]);
    assert_eq!(seqs(&snapshot, "new", Order::Oldest), [2]);
    assert_eq!(commit(&mut writer, vec![Change::RemoveAll, add("a", 1, "new")]).messages(), 1);
}

#[test]
fn the_cursor_survives_with_its_messages_or_not_at_all() {
    let folder = tempfile::tempdir().unwrap();
    let mut writer = open(folder.path());
    commit(&mut writer, vec![add("a", 1, "kept")]);
    writer.apply(vec![add("a", 2, "lost")], at("lost")).unwrap();
    writer.close();
    let mut writer = open(folder.path());
    assert_eq!((writer.progress(), writer.commit().unwrap().messages()), (at("committed"), 1));
    writer.close();

    let mut files = fs::read_dir(folder.path().join("a.index")).unwrap().map(|it| it.unwrap().path());
    let terms = files.find(|it| it.extension().is_some_and(|it| it == "term")).unwrap();
    let mut bytes = fs::read(&terms).unwrap();
    bytes[20] ^= 1;
    fs::write(terms, bytes).unwrap();
    let mut writer = open(folder.path());
    assert_eq!((writer.progress(), writer.commit().unwrap().messages()), (Progress::default(), 0));
}
