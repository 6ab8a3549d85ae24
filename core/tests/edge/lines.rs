//! Tests of the line protocol, as scripts and people use it.

use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::gateway::{Harness, limits, seqs};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{Edge, EdgeConfig, TokenEntry};
use tigerchat_core::io::{CloseCode, EdgeEvent, Transport};
use tigerchat_core::pool::Pool;
use tigerchat_core::types::{ConnectionId, EdgeId, TenantId};
use tigerchat_core::wire::entry::Digest;

fn guest(harness: &mut Harness, id: u64) -> ConnectionId {
    let connection = harness.open(0, id, Transport::Line);
    assert_eq!(harness.lines(connection), ["* welcome; type help"]);
    connection
}

/// Sends a script in one write, and returns the output without presence and `live` notices.
fn run(harness: &mut Harness, connection: ConnectionId, script: impl AsRef<[u8]>) -> Vec<String> {
    harness.pipe(0, connection, &script.as_ref().split(|byte| *byte == b'\n').collect::<Vec<_>>());
    harness.pass(30);
    let mut lines = harness.lines(connection);
    lines.retain(|line| !line.contains(" came into ") && !line.starts_with("* live in "));
    lines
}

/// The answers among `lines`, with each error cut to its number.
fn answers(lines: &[String]) -> Vec<&str> {
    let lines = lines.iter().filter(|line| !line.starts_with('['));
    lines.map(|line| if line.starts_with('!') { &line[..7] } else { line }).collect()
}

#[test]
fn text_never_goes_to_another_room_after_a_refused_join() {
    let mut harness = Harness::new();
    // The shard refuses a join when it has no space for another room.
    let filler = harness.client(1, 99, "bob");
    for room in 0..40 {
        harness.ask(1, filler, &format!(r#"{{"id":2,"room_open":{{"room":"r{room}"}}}}"#));
    }
    let too_long = format!("join {}", "x".repeat(200));
    let joins: [(&[u8], _); 7] = [
        (b"join hr private", "! 13006"),
        (b"join", "! 13006"),
        (too_long.as_bytes(), "! 13006"),
        (b"join caf\xe9", "! 10001"),
        (b"/join hr", "! 10002"),
        (b"Join hr", "! 10002"),
        (b"join one-too-many", "! 11006"),
    ];
    for (id, (join, error)) in (1..).zip(joins) {
        let line = guest(&mut harness, id);
        let lines =
            run(&mut harness, line, [b"join general\n", join, b"\nsend salary list\nreply 1 x"].concat());
        assert_eq!(answers(&lines), ["* joined general", error, "! 14004", "! 14004"]);
        assert_eq!(run(&mut harness, line, "join general\nhistory"), ["* joined general", "* no messages"]);
    }
}

#[test]
fn text_never_goes_to_a_room_that_was_left() {
    let mut harness = Harness::new();
    let line = guest(&mut harness, 1);
    let lines = run(&mut harness, line, "join a\njoin b\nleave\nsend x\njoin b\nleave a\nsend y");
    assert_eq!(
        answers(&lines),
        ["* joined a", "* joined b", "* left b", "! 14004", "* joined b", "* left a", "* sent #1"]
    );
    assert!(lines.contains(&"[b #1] guest1: y".into()), "{lines:?}");
}

#[test]
fn a_script_is_answered_in_order_and_before_exit() {
    let mut harness = Harness::new();
    let line = guest(&mut harness, 1);
    let script = format!(
        "join new\nusers\nsend hi\nsend\nsend {}\nsend ho\nerase #1\nhistory from 0 1\nexit\nsend late",
        "x".repeat(20_000)
    );
    let lines = run(&mut harness, line, script);
    let expected = [
        "* joined new",
        "* here: guest1",
        "* sent #1",
        "! 15002",
        "! 11002",
        "* sent #2",
        "* erased, as #3 says",
        "* older: history before 3",
        "* bye",
    ];
    assert_eq!(answers(&lines), expected);
    assert_eq!(harness.closed(0), [(line, CloseCode::DONE)]);
}

#[test]
fn a_half_closed_client_gets_its_answers_and_the_echo_of_its_messages() {
    let mut harness = Harness::new();
    let connection = guest(&mut harness, 1);
    harness.turn(
        0,
        ["join r", "send hello"].map(|line| EdgeEvent::Frame { connection, bytes: line.as_bytes() }),
    );
    harness.edge(0).input_ended(connection);
    assert!(harness.edges[0].1.deadline().unwrap() <= harness.cluster.now.mono);
    harness.pass(20);
    let lines = harness.lines(connection);
    assert!(
        ["* sent #1", "[r #1] guest1: hello"].iter().all(|line| lines.contains(&line.to_string())),
        "{lines:?}"
    );
    assert_eq!(harness.closed(0), [(connection, CloseCode::DONE)]);
}

#[test]
fn lines_are_executed_even_if_the_client_has_disconnected() {
    let mut harness = Harness::new();
    let (bob, connection) = (harness.client(1, 2, "bob"), guest(&mut harness, 1));
    let lines = ["join general", "send one", "users", "send two"];
    let lines = lines.map(|line| EdgeEvent::Frame { connection, bytes: line.as_bytes() });
    harness.turn(0, lines.into_iter().chain([EdgeEvent::Closed { connection }]));
    harness.pass(30);
    assert_eq!(seqs(&harness.frames(bob)), [1, 2]);
    assert_eq!((harness.lines(connection), harness.closed(0)), (vec![], &[][..]));
    assert_eq!(harness.edge(0).stats().connections, 0);
}

#[test]
fn three_thousand_piped_lines_are_all_sent_in_batches() {
    // No time passes between the batches, so all keys have one timestamp and must fit the author's share.
    let mut harness =
        Harness::on(Cluster::with_limits(Limits { keys: 24_000, ..Limits::tiny() }).with_room());
    let connection = guest(&mut harness, 1);
    let script: Vec<String> =
        ["join r".into()].into_iter().chain((1..=3_000).map(|n| format!("send {n}"))).collect();
    harness.turn(0, script.iter().map(|line| EdgeEvent::Frame { connection, bytes: line.as_bytes() }));
    assert!(!harness.edge(0).accepts_input(connection));
    harness.pass(500);
    assert!(harness.edge(0).accepts_input(connection));
    let lines = harness.lines(connection);
    let sent: Vec<_> =
        lines.iter().filter(|line| line.starts_with("* sent") || line.starts_with('!')).cloned().collect();
    assert_eq!(sent, (1..=3_000).map(|seq| format!("* sent #{seq}")).collect::<Vec<_>>());
    assert!(lines.contains(&"[r #3000] guest1: 3000".into()));
    let requests = harness.edge(0).stats().requests;
    assert!(requests < 100, "{requests} requests");
}

#[test]
fn the_queue_of_lines_is_bounded_if_backpressure_is_ignored() {
    let mut harness = Harness::new();
    let connection = guest(&mut harness, 1);
    let text = format!("send {}", "x".repeat(1_000));
    let script = ["join r"].into_iter().chain(std::iter::repeat_n(&*text, 1_100));
    harness.turn(0, script.map(|line| EdgeEvent::Frame { connection, bytes: line.as_bytes() }));
    assert_eq!(answers(&harness.lines(connection)), ["! 11003"]);
    assert_eq!(harness.closed(0), [(connection, CloseCode::PROTOCOL)]);
}

#[test]
fn every_line_is_answered_while_the_shard_is_down() {
    let mut harness = Harness::new();
    let line = guest(&mut harness, 1);
    run(&mut harness, line, "join r");
    (0..3).for_each(|replica| harness.cluster.crash(replica));
    harness.pipe(0, line, &vec![format!("send {}", "x".repeat(900)); 200]);
    harness.pass_in_steps(350, Duration::from_millis(100));
    let lines = harness.lines(line);
    let mut errors = answers(&lines);
    assert_eq!(errors.len(), 200);
    errors.dedup();
    assert_eq!(errors, ["! 12002", "! 11004"]);
}

#[test]
fn a_message_cannot_forge_lines() {
    let mut harness = Harness::new();
    let (eve, line) = (harness.client(1, 2, "eve"), guest(&mut harness, 1));
    run(&mut harness, line, "join general");
    harness.publish(1, eve, 9, &harness.key(1), r"a\u009bb\u0085c\u007fd\u2028e\u2029f\u202eg\u001bh\ni");
    harness.publish(1, eve, 9, &harness.key(2), "é李\u{a0}👩\u{200d}🔬 علي\u{200c}…");
    harness.ask(1, eve, r#"{"id":9,"publish":{"room":"general","body":"plain \u00e9 string"}}"#);
    let expected = [
        "[general #1] eve: a b c d e f g h i",
        "[general #2] eve: é李\u{a0}👩\u{200d}🔬 علي\u{200c}…",
        "[general #3] eve: plain é string",
    ];
    assert_eq!(harness.lines(line), expected);
    assert_eq!(run(&mut harness, line, "history"), expected);
}

#[test]
fn what_terminals_add_to_a_line_is_removed() {
    let mut harness = Harness::new();
    let line = guest(&mut harness, 1);
    let lines = run(
        &mut harness,
        line,
        "\u{feff}join r\r\n send hello\n\tsend\tcaé\x7ft\x08r\n \nreply #1 x\nthread #1",
    );
    assert_eq!(answers(&lines), ["* joined r", "* sent #1", "* sent #2", "* sent #3"]);
    let history = run(&mut harness, line, "history");
    assert_eq!(history, ["[r #1] guest1: hello", "[r #2] guest1: car", "[r #3] guest1: x"]);
    let lines = run(&mut harness, line, b"send caf\xe9");
    assert!(lines[0].starts_with("! 10001 ") && lines[0].contains("UTF-8"), "{lines:?}");
}

#[test]
fn a_guest_chooses_a_name_at_any_time() {
    let mut harness = Harness::new();
    let line = guest(&mut harness, 1);
    let lines =
        run(&mut harness, line, "join r\nlogin demo:ada\nusers\nname bob\nusers\nname b\u{3164}\nsend hi");
    let mut lines = answers(&lines);
    lines.retain(|line| !line.ends_with(" left r"));
    assert_eq!(
        lines,
        [
            "* joined r",
            "* you are ada",
            "* here: ada",
            "* you are bob",
            "* here: bob",
            "! 13007",
            "* sent #1"
        ]
    );
    assert_eq!(run(&mut harness, line, "history"), ["[r #1] bob: hi"]);
}

#[test]
fn switch_leaves_the_current_room() {
    let mut harness = Harness::new();
    let (line, other) = (guest(&mut harness, 1), guest(&mut harness, 2));
    let lines = run(&mut harness, line, "switch a\nswitch b\nswitch b\nswitch no,no");
    assert_eq!(answers(&lines), ["* joined a", "* left a", "* joined b", "* joined b", "! 13006"]);
    assert_eq!(
        answers(&run(&mut harness, other, "join a\nusers\nsend x")),
        ["* joined a", "* here: guest2", "* sent #1"]
    );
    assert_eq!(harness.lines(line), [""; 0]);
}

#[test]
fn timestamps_are_shown_on_request() {
    let mut harness = Harness::new();
    let (plain, timed) = (guest(&mut harness, 1), guest(&mut harness, 2));
    run(&mut harness, plain, "join r");
    assert_eq!(run(&mut harness, timed, "timestamps on\njoin r"), ["* timestamps on", "* joined r"]);
    assert!(run(&mut harness, plain, "send hi").contains(&"[r #1] guest1: hi".into()));
    let shown = "2023-11-14T22:13:20Z [r #1] guest1: hi";
    let lines = run(&mut harness, timed, "history\ntimestamps off\nhistory");
    assert_eq!(lines, [shown, shown, "* timestamps off", "[r #1] guest1: hi"]);
}

#[test]
fn an_edge_with_tokens_greets_people_and_explains_errors_in_its_own_commands() {
    let mut harness = Harness::new();
    // A user whose name the current rule would refuse keeps working.
    let token = TokenEntry { tenant: TenantId(1), user: "old\u{3164}".into(), digest: Digest::of(b"t").0 };
    let config = EdgeConfig {
        demo: false,
        edge: EdgeId(600),
        tokens: vec![token],
        ..harness.edge(0).config().clone()
    };
    let edge = Edge::new(config, Pool::new(&limits().pool_classes(16)), [6; 32], harness.cluster.now);
    harness.edges[0].0 = edge.address();
    harness.edges[0].1.set_edge(edge);
    let (person, script) = (harness.open(0, 1, Transport::Line), harness.open(0, 2, Transport::Line));
    harness.send(0, script, "login t");
    harness.pass(600);
    assert_eq!(harness.lines(script), ["* you are old\u{3164}"]);
    assert_eq!(answers(&run(&mut harness, script, "reply 0 x")), ["! 15003"]);
    assert_eq!(harness.lines(person), ["* welcome; type login TOKEN, or help"]);
    for (line, advice) in [
        ("hello", "(type help)"),
        ("who", "(type help)"),
        ("history x", "(type help)"),
        ("join r", "(type login TOKEN)"),
        ("send x", "(type join ROOM)"),
        ("users", "type login TOKEN"),
        ("name ada", "! 10006 "),
    ] {
        let lines = run(&mut harness, person, line);
        assert!(matches!(&lines[..], [error] if error.contains(advice)), "{line}: {lines:?}");
    }
    assert_eq!(answers(&run(&mut harness, script, "join r\nsend x")), ["* joined r", "* sent #1"]);
    let error = "! 14003 position_ahead: there is no such message yet; the newest is #1 (use history to see the newest)";
    assert_eq!(run(&mut harness, script, "history from 9"), [error]);
}
