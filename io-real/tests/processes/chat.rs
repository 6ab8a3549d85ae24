//! `tigerchat chat`, with piped input.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use crate::support::nodes::Nodes;
use crate::support::process::{Process, tigerchat};
use crate::support::{Dev, Folder};

fn chat(dev: &Dev, user: &str, arguments: &[&str]) -> Command {
    let mut command = tigerchat();
    command.args(["chat", "--edge", &format!("ws://{}", dev.web)]).args(arguments);
    command.env("TIGERCHAT_TOKEN", format!("demo:{user}"));
    command
}

/// The exit code, standard output and standard error.
fn run(mut command: Command, input: &str) -> (i32, String, String) {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
    (status.code().unwrap(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

fn of_type(output: &str, kind: &str) -> Vec<Value> {
    let lines = output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["type"] == kind).collect()
}

#[test]
fn lines_and_commands_are_sent_in_order_and_a_failed_one_is_named() {
    let folder = Folder::new("chat-text");
    let dev = Dev::start(&folder.0);
    let input = "Hello\n/edit 1 Hi\n/react 1 🐯\n/reply 1 //a\n/erase x\n//b\n/erase 99\n";
    let (code, output, errors) = run(chat(&dev, "ada", &["--verify", "1"]), input);
    let entries: Vec<&str> =
        output.lines().filter(|line| !line.starts_with('*')).map(|line| &line[6..]).collect();
    let expected = [
        "#1 ada: Hello",
        "#2 ada edited #1: Hi",
        "#3 ada reacted to #1 with 🐯",
        "#4 ada replied to #1: //a",
        "#5 ada: /b",
    ];
    assert_eq!((code, &entries[..]), (1, &expected[..]), "{errors}");
    assert!(errors.contains("line 5: expected /erase N") && errors.contains("line 7: 14003"), "{errors}");

    let (code, output, _) = run(chat(&dev, "bob", &["--last", "1"]), "/more\n/dm ada\npsst\n");
    assert!(code == 0 && output.contains("#1 ada: Hello") && output.contains("bob: psst"), "{output}");
    assert!(run(chat(&dev, "ada", &[]), "/rooms\n").1.contains("1 unread, last from bob"));
}

#[test]
fn other_users_text_never_controls_the_terminal_or_begins_a_line() {
    let folder = Folder::new("chat-controls");
    let dev = Dev::start(&folder.0);
    let text = "a\x1b[2J\u{9b}1m\u{202e}\x7f\rb\n00:00 #9 ada: forged";
    let input = format!("{}\n{{\"body\":[1,\r\t2]}}\n", json!({"body": text}));
    let (code, as_json, _) = run(chat(&dev, "eve", &["--json"]), &input);
    let bodies: Vec<Value> = of_type(&as_json, "entry").iter().map(|entry| entry["body"].clone()).collect();
    assert_eq!((code, bodies), (0, vec![json!(text), json!([1, 2])]));
    let (_, as_text, _) = run(chat(&dev, "bob", &[]), "");
    assert!(as_text.contains("\n      | 00:00 #9 ada: forged"), "{as_text}");
    for output in [as_json, as_text] {
        assert!(
            !output.contains(|it: char| (it.is_control() && it != '\n') || it == '\u{202e}'),
            "{output:?}"
        );
    }
}

#[test]
fn json_lines_get_results_and_errors_by_their_number() {
    let folder = Folder::new("chat-json");
    let dev = Dev::start(&folder.0);
    let input = "{\"body\":1}\nnonsense\n{\"body\":2,\"room\":\"nowhere\"}\n{\"method\":\"history\"}\n";
    let (code, output, _) = run(chat(&dev, "ada", &["--json"]), input);
    let errors: Vec<Value> =
        of_type(&output, "error").iter().map(|it| json!([it["line"], it["code"]])).collect();
    assert_eq!((code, errors), (1, vec![json!([2, null]), json!([3, 13001])]));
    let results = of_type(&output, "result");
    let result = |line: u64| &results.iter().find(|it| it["line"] == line).unwrap()["result"];
    assert_eq!((&result(1)["seq"], &result(4)["messages"][0]["body"]), (&json!("1"), &json!(1)));

    let mut without_token = chat(&dev, "ada", &[]);
    without_token.env_remove("TIGERCHAT_TOKEN");
    assert!(run(without_token, "").2.contains("expected a token in TIGERCHAT_TOKEN or --token-file"));
    let mut refused = chat(&dev, "ada", &[]);
    refused.env("TIGERCHAT_TOKEN", "hunter2");
    let (code, _, errors) = run(refused, "");
    assert!(code == 1 && errors.contains("10005") && !errors.contains("hunter2"), "{errors}");
}

#[test]
fn an_outbox_keeps_a_message_for_its_author() {
    let folder = Folder::new("chat-outbox");
    let dev = Dev::start(&folder.0);
    let path = folder.0.join("outbox");
    let arguments = ["--outbox", path.to_str().unwrap()];
    assert_eq!(run(chat(&dev, "ada", &arguments), "Hello\n").0, 0);

    // As after a crash before the answer.
    let log = std::fs::read_to_string(&path).unwrap();
    let unanswered: String = log.split_inclusive('\n').take_while(|line| !line.contains("remove")).collect();
    std::fs::write(&path, unanswered).unwrap();

    let (code, output, errors) = run(chat(&dev, "bob", &arguments), "Hi\n");
    assert!(code == 0 && !output.contains("bob: Hello"), "{output}{errors}");

    assert_eq!(run(chat(&dev, "ada", &arguments), "").0, 0);
    assert!(std::fs::read_to_string(&path).unwrap().contains("Hello"), "it was there when her run began");
}

#[test]
fn a_conversation_over_tls_continues_after_its_server_was_killed() {
    let mut nodes = Nodes::started(&["a"]);
    std::fs::write(nodes.path("token"), &nodes.token).unwrap();
    let edge = nodes.port("a", 1);
    let mut command = nodes.command(&format!(
        "chat --json --edge wss://{edge} --ca-file cluster/operator/ca.pem --token-file token"
    ));
    let mut client = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let (mut input, output) =
        (client.0.stdin.take().unwrap(), BufReader::new(client.0.stdout.take().unwrap()));
    let mut lines = output.lines().map(Result::unwrap);
    writeln!(input, r#"{{"body":"before"}}"#).unwrap();
    assert!(lines.any(|line| line.contains("before")));

    nodes.processes.remove("a");
    writeln!(input, r#"{{"body":"during"}}"#).unwrap();
    drop(input);
    nodes.start("a");
    let rest = lines.collect::<Vec<_>>().join("\n");
    let entries: Vec<Value> =
        of_type(&rest, "entry").iter().map(|it| json!([it["seq"], it["body"]])).collect();
    assert_eq!((entries, of_type(&rest, "reconnecting").len()), (vec![json!(["2", "during"])], 1));
    assert!(client.0.wait().unwrap().success());
}
