//! Tests of the chain rule, with logs from the real writer.

use std::fs;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::{Value, json};
use tempfile::TempDir;
use tigerchat_core::types::ClusterId;
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::input::parse::SIGNING_KEY_WORD;
use tigerchat_runtime::net::tls::Credentials;

use super::files::{self, Event, Writer};
use super::line::{Body, Head, OPERATOR, WITNESS};
use super::statement::{Action, SignedStatement};
use super::verify::{self, Copied, Fault, Log, Trust};

const CLUSTER: ClusterId = ClusterId(7);

fn key(seed: u8) -> Signer {
    Signer::parse(&format!("{SIGNING_KEY_WORD}{}", format!("{seed:02x}").repeat(32))).unwrap()
}

fn trust() -> Trust {
    let keys =
        [("a", 1), ("b", 2), ("ada", 3)].map(|(name, seed)| (name.into(), key(seed).public().to_string()));
    Trust { cluster: CLUSTER.to_string(), keys: keys.into(), ..Trust::default() }
}

fn statement(node: &str, action: Action) -> Value {
    let credentials = Arc::new(Credentials::new(CLUSTER, "ada".into(), key(3), Vec::new(), true));
    json!(SignedStatement::new(&credentials, node, None, action))
}

struct Folder(TempDir, &'static str, Option<Writer>);

impl Folder {
    /// A log of `count` lines, in files of about two lines.
    fn new(node: &'static str, seed: u8, count: u64) -> Self {
        let mut folder = Self(TempDir::new().unwrap(), node, None);
        folder.restart(seed);
        (0..count).for_each(|view| drop(folder.write("view", json!({"view": view}))));
        folder
    }

    fn restart(&mut self, seed: u8) {
        self.2 = Some(Writer::new(self.0.path().into(), CLUSTER.to_string(), self.1.into(), key(seed), 600));
    }

    fn write(&mut self, name: &'static str, data: Value) -> Head {
        self.2.as_mut().unwrap().append(vec![Event { name, data, time: SystemTime::now() }]).unwrap().unwrap()
    }

    fn files(&self) -> Vec<std::path::PathBuf> {
        files::list(self.0.path()).unwrap().iter().map(|name| name.path(self.0.path())).collect()
    }

    fn lines(&self) -> Vec<String> {
        let text: String = self.files().iter().map(|path| fs::read_to_string(path).unwrap()).collect();
        text.split_inclusive('\n').map(String::from).collect()
    }

    fn read(&self, lines: &[String], trust: &Trust) -> Log {
        let mut log = Log::new(files::list(self.0.path()).unwrap()[0].log_id());
        lines.iter().for_each(|line| log.push(line.as_bytes(), trust));
        log.finish(trust);
        log
    }

    fn fault(&self, lines: &[String]) -> Option<(usize, Fault)> {
        self.read(lines, &trust()).fault
    }

    fn log(&self) -> Log {
        self.read(&self.lines(), &trust())
    }
}

/// Changes line `at`, and signs it and all later ones again.
fn rewritten(lines: &[String], at: usize, signer: &Signer) -> Vec<String> {
    let (mut lines, mut prev) = (lines.to_vec(), None);
    for line in &mut lines[at..] {
        let (body, _) = Body::parse(line.as_bytes()).unwrap();
        let (data, key) = (json!({"view": 99}), signer.public().to_string());
        let (text, head) = Body { data, key, prev: prev.unwrap_or(body.prev.clone()), ..body }.seal(signer);
        (*line, prev) = (text, Some(head.hash));
    }
    lines
}

#[test]
fn the_chain_continues_across_files_restarts_and_keys() {
    let mut a = Folder::new("a", 9, 5);
    a.restart(1);
    a.write("view", json!({}));
    assert!(a.files().len() >= 3 && a.lines()[5].contains("key_rotated"));
    assert_eq!((a.log().fault, a.log().lines()), (None, 7));
}

#[test]
fn a_change_of_any_byte_is_found_in_its_line() {
    let a = Folder::new("a", 1, 2);
    let lines = a.lines();
    for at in 0..lines[1].len() {
        let mut bytes = lines[1].clone().into_bytes();
        bytes[at] ^= if bytes[at].is_ascii_lowercase() { 0x20 } else { 1 };
        let edited = [lines[0].clone(), String::from_utf8(bytes).unwrap()];
        assert_eq!(a.fault(&edited).map(|(line, _)| line), Some(1), "byte {at}");
    }
}

#[test]
fn removed_moved_and_repeated_lines_are_found() {
    let a = Folder::new("a", 1, 4);
    let lines = a.lines();
    for (order, at, found) in
        [(&[0, 2, 3][..], 1, 3), (&[0, 1, 3, 2], 2, 4), (&[0, 1, 1], 2, 2), (&[1, 2], 0, 2)]
    {
        let changed: Vec<String> = order.iter().map(|at| lines[*at].clone()).collect();
        assert_eq!(a.fault(&changed), Some((at, Fault::Sequence { expected: at as u64 + 1, found })));
    }
    assert_eq!(a.read(&lines[2..], &Trust { allows_missing_start: true, ..trust() }).fault, None);
}

#[test]
fn lines_that_are_signed_again_need_the_key_of_the_node_and_the_whole_tail() {
    let mut a = Folder::new("a", 1, 4);
    let lines = a.lines();
    assert_eq!(a.fault(&rewritten(&lines, 2, &key(9))), Some((2, Fault::KeyChanged)));
    let unknown = Fault::KeyUnknown(key(9).public().to_string());
    assert_eq!(a.fault(&rewritten(&lines, 0, &key(9))), Some((0, unknown.clone())));
    assert_eq!(
        a.fault(&[&rewritten(&lines, 1, &key(1))[..2], &lines[2..]].concat()),
        Some((2, Fault::Chain))
    );
    a.restart(9);
    a.write("view", json!({}));
    assert_eq!(a.log().fault, Some((4, unknown)));
}

#[test]
fn a_witness_reveals_a_cut_or_rewritten_tail() {
    let (mut a, mut b) = (Folder::new("a", 1, 3), Folder::new("b", 2, 1));
    b.write(WITNESS, json!(a.write("view", json!({}))));
    let compared = |lines: &[String]| {
        let mut logs = [a.read(lines, &trust()), b.log()];
        assert_eq!(logs[0].fault, None, "alone, it looks intact");
        verify::compare(&mut logs, &Copied::default(), &trust());
        logs[0].fault.clone()
    };
    let lines = a.lines();
    assert_eq!(compared(&lines), None);
    for kept in [0, 3] {
        assert_eq!(compared(&lines[..kept]), Some((kept, Fault::Truncated { witness: "b".into(), seq: 4 })));
    }
    assert_eq!(compared(&rewritten(&lines, 1, &key(1))), Some((3, Fault::Rewritten("b".into()))));
}

#[test]
fn a_log_may_vanish_only_with_a_replaced_node() {
    let (mut old, new, mut b) = (Folder::new("a", 1, 0), Folder::new("a", 1, 1), Folder::new("b", 2, 1));
    b.write(WITNESS, json!(old.write("view", json!({}))));
    assert_eq!(verify::compare(&mut [new.log(), b.log()], &Copied::default(), &trust()).missing.len(), 1);
    b.write(OPERATOR, statement("b", Action::Replace { lost: "a".into(), node: "a".into(), replica: 3 }));
    let result = verify::compare(&mut [new.log(), b.log()], &Copied::default(), &trust());
    assert_eq!((result.missing.len(), result.lost.len()), (0, 1));
}

#[test]
fn a_node_cannot_alter_or_borrow_the_statement_of_an_operator() {
    let mut altered = statement("a", Action::Remove { replica: 1 });
    altered["statement"]["action"]["replica"] = json!(2);
    for (data, is_valid) in
        [(statement("a", Action::Undrain), true), (statement("b", Action::Undrain), false), (altered, false)]
    {
        let mut a = Folder::new("a", 1, 0);
        a.write(OPERATOR, data);
        assert_eq!(a.log().fault, (!is_valid).then_some((0, Fault::OperatorSignature)));
    }
}

#[test]
fn an_unfinished_line_is_cut_off_and_a_damaged_one_is_kept() {
    let mut a = Folder::new("a", 1, 3);
    let last = a.files().pop().unwrap();
    fs::write(&last, fs::read_to_string(&last).unwrap() + "{\"seq\":4,").unwrap();
    a.restart(1);
    let before = a.write("view", json!({}));
    assert!(a.lines()[3].contains(r#""unfinished_bytes":9"#) && a.log().fault.is_none());

    let last = a.files().pop().unwrap();
    let damaged = fs::read_to_string(&last).unwrap().replace("view", "vie_");
    fs::write(&last, &damaged).unwrap();
    a.restart(1);
    assert!(a.write("view", json!({})).log > before.log);
    assert_eq!(fs::read_to_string(&last).unwrap(), damaged);
}
