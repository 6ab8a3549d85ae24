//! Encrypted data files, with a replica and an edge as processes: no plaintext in the file, key rotation, and keys that
//! are missing, wrong or unneeded (H41, H42).

use std::io::Read;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::signed::recompute_checksums;
use crate::support::Folder;
use crate::support::port::free_port;
use crate::support::process::{Process, rpc, tigerchat, times_in_file};
use serde_json::{Value, json};

const CLUSTER: &str = "5ea1ed005ea1ed005ea1ed005ea1ed00";
const KEY_FILE: &str = "TIGERCHAT_MASTER_KEY_FILE";
const KEY_ITSELF: &str = "TIGERCHAT_MASTER_KEY";
const TIMEOUT: Duration = Duration::from_secs(60);
const BODY: &str = "what nobody may read who finds this disk";

impl Folder {
    /// Formats the file of a single-replica shard.
    fn format(&self, name: &str, key: Option<&str>) -> String {
        let file = self.path(name);
        let mut words = vec!["format", "--cluster", CLUSTER, "--replica", "0", "--replicas", "1"];
        words.extend(["--size", "dev", &file]);
        words.extend(key.iter().flat_map(|key| ["--key", key]));
        let printed = output_of(&words).unwrap();
        assert_eq!(printed.contains("encrypted with master key"), key.is_some(), "{printed}");
        file
    }

    fn token(&self) -> String {
        let printed = output_of(&["token", "ada"]).unwrap();
        let after =
            |word: &str| printed.lines().find_map(|line| line.strip_prefix(word)).unwrap().trim().to_string();
        std::fs::write(self.0.join("tokens"), after("line")).unwrap();
        after("token")
    }
}

/// What a command printed, or its error.
fn output_of(words: &[&str]) -> Result<String, String> {
    output_with(words, &[])
}

/// The same, with these variables in its environment.
fn output_with(words: &[&str], environment: &[(&str, &str)]) -> Result<String, String> {
    let output = tigerchat().args(words).envs(environment.iter().copied()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// A single-replica shard and an edge, killed with `SIGKILL` when dropped.
struct Served<'a> {
    _replica: Process,
    _edge: Process,
    web: SocketAddr,
    token: &'a str,
}

impl<'a> Served<'a> {
    /// The replica's log goes to `log`.
    fn start(folder: &Folder, token: &'a str, file: &str, more: &[&str], log: Stdio) -> Self {
        let (replica, web) = (free_port().to_string(), free_port());
        let words = ["start", file, "--peers", &replica];
        let mut start = tigerchat();
        start.args(words).args(more).stdout(Stdio::null()).stderr(log);
        let _replica = Process(start.spawn().unwrap());
        let (listen, tokens) = (web.to_string(), folder.path("tokens"));
        let words = ["edge", "--cluster", CLUSTER, "--replicas", &replica, "--size", "dev"];
        let mut edge = tigerchat();
        edge.args(words).args(["--listen", &listen, "--tokens", &tokens]).stdout(Stdio::null());
        let served = Self { _replica, _edge: Process(edge.spawn().unwrap()), web, token };
        served.ask(&json!({"id": 1, "room_open": {"room": "general"}}), "room_open");
        served
    }

    fn ask(&self, command: &Value, field: &str) -> Value {
        let began = Instant::now();
        loop {
            if let Some(answer) =
                rpc(self.web, self.token, command).and_then(|reply| reply.get(field).cloned())
            {
                return answer;
            }
            assert!(began.elapsed() < TIMEOUT, "no answer within {TIMEOUT:?} to {command}");
            sleep(Duration::from_millis(20));
        }
    }

    fn history(&self) -> Value {
        self.ask(&json!({"id": 1, "history": {"room": "general", "limit": 10}}), "history")
    }

    fn publish(&self, number: u64) {
        let key = crate::support::process::key(number);
        let publish = json!({"id": 1, "publish": {"room": "general", "key": key, "body": BODY}});
        self.ask(&publish, "publish");
    }
}

/// Publishes one message to this file's shard, then kills it. Returns the history before that message.
fn publish(folder: &Folder, token: &str, file: &str, key: Option<&str>) -> Value {
    let more: Vec<&str> = key.iter().flat_map(|key| ["--key", key]).collect();
    let served = Served::start(folder, token, file, &more, Stdio::inherit());
    let history = served.history();
    served.publish(1);
    history
}

/// How often the message occurs in a file's raw bytes.
fn found(file: &str) -> usize {
    times_in_file(file, BODY)
}

#[test]
fn h42_an_encrypted_file_has_no_plaintext_serves_with_its_key_and_names_a_missing_key() {
    let folder = Folder::new("shown");
    let token = folder.token();
    let (key, other) = (folder.path("key"), folder.path("other-key"));
    let made = output_of(&["key", "make", &key]).unwrap();
    let id = made.lines().next().unwrap().rsplit(' ').next().unwrap().to_string();
    output_of(&["key", "make", &other]).unwrap();
    let secret = std::fs::read_to_string(&key).unwrap();
    assert!(!made.contains(secret.trim()), "a key is never printed");

    let (sealed, plain) = (folder.format("sealed", Some(&key)), folder.format("plain", None));
    publish(&folder, &token, &sealed, Some(&key));
    let history = publish(&folder, &token, &sealed, Some(&key));
    assert_eq!(history["head"], json!("1"), "what was said before the restart: {history}");
    publish(&folder, &token, &plain, None);
    assert!(found(&plain) > 0, "the control: it is found where it is not sealed");
    assert_eq!(found(&sealed), 0);

    let shown = output_of(&["inspect", "--log", "--verify", "--key", &key, &sealed]).unwrap();
    assert_eq!(shown.matches(BODY).count(), 2, "{shown}");
    assert!(shown.contains(&format!("encrypted with master key {id}")), "{shown}");

    // A missing key does not make the file count as damaged.
    let unverified = tigerchat().args(["verify", &sealed]).output().unwrap();
    let stderr = String::from_utf8(unverified.stderr).unwrap();
    assert_eq!(unverified.status.code(), Some(2), "{stderr}");
    let expected = format!("17001 key_missing: the file is encrypted: expected master key {id}, found none");
    assert!(stderr.contains(&expected), "{stderr}");

    let peers = free_port().to_string();
    for command in [&["start", "--peers", &peers][..], &["inspect"]] {
        let refused = |file: &str, key: Option<&str>, stderr: &str| {
            let mut words = command.to_vec();
            words.push(file);
            words.extend(key.iter().flat_map(|key| ["--key", key]));
            let error = output_of(&words).unwrap_err();
            assert!(error.contains(stderr) && error.contains(file), "{words:?}: {error}");
            assert!(!error.contains("panicked") && !error.contains("damaged"), "{words:?}: {error}");
        };
        refused(
            &sealed,
            None,
            &format!("17001 key_missing: the file is encrypted: expected master key {id}, found none"),
        );
        refused(
            &sealed,
            Some(&other),
            &format!("17002 wrong_key: the file of replica 0 of shard 1 in cluster {CLUSTER}"),
        );
        refused(&plain, Some(&key), "the file is not encrypted: leave --key out");
    }
}

/// Creates a key file, and returns the key's id.
fn make_key(file: &str) -> String {
    let made = output_of(&["key", "make", file]).unwrap();
    made.lines().next().unwrap().rsplit(' ').next().unwrap().to_string()
}

#[test]
fn a_production_file_is_encrypted_by_default_and_keys_come_from_the_environment() {
    let folder = Folder::new("default");
    let key = folder.path("key");
    let id = make_key(&key);
    let itself = std::fs::read_to_string(&key).unwrap().trim().to_string();
    let words = |file: &'static str| {
        let file = folder.path(file);
        ["format", "--cluster", CLUSTER, "--replica", "0", &file].map(str::to_owned)
    };
    let run = |words: &[String], more: &[&str], environment: &[(&str, &str)]| {
        let words: Vec<&str> = words.iter().map(String::as_str).chain(more.iter().copied()).collect();
        output_with(&words, environment)
    };
    let refused = run(&words("none"), &[], &[]).unwrap_err();
    assert!(refused.contains("17001 key_missing") && refused.contains("--unsealed"), "{refused}");
    assert!(!Path::new(&folder.path("none")).exists(), "no file is made");
    let asked = run(&words("plain"), &["--unsealed"], &[(KEY_ITSELF, &itself)]).unwrap();
    assert!(asked.contains("not encrypted"), "{asked}");
    std::fs::remove_file(folder.path("plain")).unwrap();

    let sealed = format!("encrypted with master key {id}");
    for (name, environment) in [("by-file", (KEY_FILE, &key)), ("by-itself", (KEY_ITSELF, &itself))] {
        let environment = [(environment.0, environment.1.as_str())];
        let made = run(&words(name), &[], &environment).unwrap();
        assert!(made.contains(&sealed), "{made}");
        let file = folder.path(name);
        assert!(output_with(&["inspect", &file], &environment).unwrap().contains(&sealed));
        assert!(output_with(&["verify", &file], &environment).is_ok());
        assert_eq!(output_with(&["key", "id"], &environment).unwrap().trim(), id);
        assert!(output_of(&["inspect", &file]).unwrap_err().contains("17001"));
        std::fs::remove_file(file).unwrap();
    }
    let both = [(KEY_FILE, key.as_str()), (KEY_ITSELF, itself.as_str())];
    assert!(run(&words("none"), &[], &both).unwrap_err().contains("17005"), "which of them?");
    let typo = run(&words("none"), &[], &[(KEY_ITSELF, &itself[1..])]).unwrap_err();
    assert!(typo.contains("17005") && !typo.contains(&itself[1..20]), "{typo}");
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    std::fs::set_permissions(&key, open).unwrap();
    assert!(run(&words("none"), &["--key", &key], &[]).unwrap_err().contains("17004 key_file_exposed"));
    assert!(!Path::new(&folder.path("none")).exists());
}

#[test]
fn h41_the_shard_serves_after_a_key_rotation() {
    let folder = Folder::new("rotated");
    let token = folder.token();
    let (key, next) = (folder.path("key"), folder.path("next"));
    let (id, next_id) = (make_key(&key), make_key(&next));
    let file = folder.format("file", Some(&key));
    publish(&folder, &token, &file, Some(&key));
    let before = std::fs::read(&file).unwrap();

    // Kill the rotation repeatedly at arbitrary points: the file must stay intact.
    let mut interrupted = 0;
    for millis in 0..12 {
        let mut rotating = tigerchat()
            .args(["key", "rotate", "--key", &key, &file])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        sleep(Duration::from_millis(2 * millis));
        let _ = rotating.kill();
        interrupted += u32::from(!rotating.wait().unwrap().success());
        let shown = output_of(&["inspect", "--log", "--verify", "--key", &key, &file]).unwrap();
        assert_eq!(shown.matches(BODY).count(), 1, "{shown}");
    }
    assert!(interrupted > 0);
    let done = output_of(&["key", "rotate", "--key", &key, &file]).unwrap();
    assert!(done.contains("the old key is no longer used"), "{done}");
    let after = std::fs::read(&file).unwrap();
    let sectors = |bytes: &[u8]| bytes[32768..].chunks(4096).map(<[u8]>::to_vec).collect::<Vec<_>>();
    let is_blank = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
    for (old, new) in sectors(&before).iter().zip(&sectors(&after)) {
        assert!(old != new || is_blank(old), "each sector was re-encrypted");
    }
    // With the old superblock over the new sectors, the old file key decrypts none of them.
    let mut forged = after.clone();
    forged[..32768].copy_from_slice(&before[..32768]);
    let old = folder.path("old");
    std::fs::write(&old, forged).unwrap();
    let shown = output_of(&["inspect", "--log", "--key", &key, &old]).unwrap_or_else(|error| error);
    assert!(!shown.contains(BODY), "{shown}");

    let history = publish(&folder, &token, &file, Some(&key));
    assert_eq!(history["head"], json!("1"), "{history}");
    let done = output_of(&["key", "rotate", "--key", &key, "--to", &next, &file]).unwrap();
    assert!(done.contains(&id) && done.contains(&next_id), "{done}");
    let refused = output_of(&["inspect", "--key", &key, &file]).unwrap_err();
    assert!(refused.contains("17002") && refused.contains(&next_id) && refused.contains(&id), "{refused}");
    let history = publish(&folder, &token, &file, Some(&next));
    assert_eq!(history["head"], json!("2"), "{history}");

    // Rotation refuses a file that is in use, or not encrypted.
    let peers = free_port().to_string();
    let mut words = vec!["start", &file, "--peers", &peers];
    words.extend(["--key", &next]);
    let mut start = tigerchat();
    let mut running = Process(start.args(words).stdout(Stdio::piped()).spawn().unwrap());
    let mut line = [0; 8];
    running.0.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
    assert!(output_of(&["key", "rotate", "--key", &next, &file]).unwrap_err().contains("stop it first"));
    drop(running);
    let plain = folder.format("plain", None);
    assert!(output_of(&["key", "rotate", &plain]).unwrap_err().contains("is not encrypted"));
    assert!(output_of(&["key", "rotate", "--key", &key, &plain]).unwrap_err().contains("17006"));
}

/// How many sectors still use the previous file key, even if `inspect` fails.
fn left(file: &str, key: &str) -> u64 {
    let output = tigerchat().args(["inspect", "--verify", "--key", key, file]).output().unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    let line = shown.lines().find(|line| line.ends_with("sectors still use the old key"));
    let count = line.and_then(|line| line.split(' ').nth(1)).unwrap_or_else(|| panic!("{shown}"));
    count.parse().unwrap()
}

#[test]
fn h41_a_replica_changes_the_key_of_its_file_while_it_serves() {
    let folder = Folder::new("running");
    let (token, key) = (folder.token(), folder.path("key"));
    make_key(&key);
    let file = folder.format("file", Some(&key));
    publish(&folder, &token, &file, Some(&key));
    let begin = ["key", "rotate", "--begin", "--key", &key, &file];
    assert!(output_of(&begin).unwrap().contains("start the replica"));
    assert!(output_of(&begin).unwrap_err().contains("already in progress"));
    assert!(left(&file, &key) > 0);
    let begun = std::fs::read(&file).unwrap();

    let log = folder.path("log");
    let to = Stdio::from(std::fs::File::create(&log).unwrap());
    let served = Served::start(&folder, &token, &file, &["--key", &key, "--scrub-cycle", "2s"], to);
    let (began, mut number) = (Instant::now(), 1);
    let has_logged = |what: &str| std::fs::read_to_string(&log).unwrap().contains(what);
    while !has_logged("the old key no longer decrypts anything") {
        number += 1;
        served.publish(number);
        assert!(began.elapsed() < TIMEOUT, "{}", std::fs::read_to_string(&log).unwrap());
    }
    assert!(has_logged("re-encrypting the data file"));
    drop(served);
    let shown = output_of(&["inspect", "--verify", "--key", &key, &file]).unwrap();
    assert!(!shown.contains("rotation in progress"), "{shown}");

    // With the two-key superblock over the final sectors, the old key decrypts none of them.
    let mut forged = std::fs::read(&file).unwrap();
    forged[..32768].copy_from_slice(&begun[..32768]);
    let both = folder.path("both");
    std::fs::write(&both, forged).unwrap();
    assert_eq!(left(&both, &key), 0);
    let history = publish(&folder, &token, &file, Some(&key));
    assert_eq!(history["head"], json!(number.to_string()), "{history}");
}

#[test]
fn h42_swapped_sectors_are_reported() {
    let folder = Folder::new("swapped");
    let token = folder.token();
    let key = folder.path("key");
    make_key(&key);
    for (name, key) in [("sealed", Some(key.as_str())), ("plain", None)] {
        let file = folder.format(name, key);
        publish(&folder, &token, &file, key);
        let mut bytes = std::fs::read(&file).unwrap();
        let written = |bytes: &[u8]| {
            let sectors = bytes.chunks(4096).enumerate().skip(8);
            sectors
                .filter(|(_, sector)| sector.iter().any(|byte| *byte != 0))
                .map(|(at, _)| at * 4096)
                .collect::<Vec<_>>()
        };
        let [one, other] = written(&bytes)[..2] else { panic!("it has a log") };
        let (first, second) = (bytes[one..one + 4096].to_vec(), bytes[other..other + 4096].to_vec());
        bytes[one..one + 4096].copy_from_slice(&second);
        bytes[other..other + 4096].copy_from_slice(&first);
        std::fs::write(&file, bytes).unwrap();
        let mut words = vec!["inspect", "--verify", &file];
        words.extend(key.iter().flat_map(|key| ["--key", key]));
        let error = output_of(&words).unwrap_err();
        let expected =
            format!("the sector at {one} belongs at {other}, the sector at {other} belongs at {one}");
        assert!(error.contains("17007 sectors_moved: 2 sectors") && error.contains(&expected), "{error}");
    }
}

#[test]
fn a_backup_of_an_encrypted_file_is_encrypted_and_restores_under_any_key() {
    let folder = Folder::new("backup");
    let token = folder.token();
    let (key, other) = (folder.path("key"), folder.path("other"));
    let (id, other_id) = (make_key(&key), make_key(&other));
    let file = folder.format("file", Some(&key));
    publish(&folder, &token, &file, Some(&key));
    let backup = folder.path("monday");
    let words = ["backup", "--file", &file, "--out", &backup];
    assert!(output_of(&words).unwrap_err().contains("17001"));
    assert!(output_of(&[&words[..], &["--key", &other]].concat()).unwrap_err().contains("17002"));
    assert!(!Path::new(&backup).exists());
    let made = output_of(&[&words[..], &["--key", &key, "--unsigned"]].concat()).unwrap();
    assert!(made.contains(&format!("encrypted with master key {id}, not signed")), "{made}");
    for part in ["backup.json", "superblock", "blocks", "log"] {
        assert_eq!(found(&format!("{backup}/{part}")), 0, "{part}");
    }

    let restore = |out: &str, more: &[&str]| {
        let out = folder.path(out);
        let words = [
            "restore",
            "--unverified",
            "--from",
            &backup,
            "--cluster",
            "new",
            "--replica",
            "0",
            "--out",
            &out,
        ];
        output_of(&[&words[..], more].concat())
    };
    let missing = restore("none", &[]).unwrap_err();
    assert!(missing.contains("17001") && missing.contains(&id), "{missing}");
    let wrong = restore("none", &["--key", &other]).unwrap_err();
    assert!(wrong.contains("17002") && wrong.contains(&id) && wrong.contains(&other_id), "{wrong}");
    assert!(!Path::new(&folder.path("none")).exists());
    let same = restore("same", &["--key", &key]).unwrap();
    assert!(same.contains(&format!("encrypted with master key {id}")), "{same}");
    let moved = restore("moved", &["--backup-key", &key, "--key", &other]).unwrap();
    assert!(moved.contains(&format!("encrypted with master key {other_id}")), "{moved}");
    let opened = restore("opened", &["--backup-key", &key, "--unsealed"]).unwrap();
    assert!(opened.contains("not encrypted"), "{opened}");
    for (name, key) in [("same", Some(&key)), ("moved", Some(&other)), ("opened", None)] {
        let file = folder.path(name);
        let mut words = vec!["inspect", "--log", "--verify", &file];
        words.extend(key.iter().flat_map(|key| ["--key", key.as_str()]));
        assert_eq!(output_of(&words).unwrap().matches(BODY).count(), 1, "{name}");
        assert_eq!(found(&file) > 0, key.is_none(), "{name}");
    }

    // Without the key, recomputing the checksums does not hide a change.
    let path = format!("{backup}/log");
    let bytes = std::fs::read(&path).unwrap();
    for at in [0, 20, bytes.len() / 2, bytes.len() - 1] {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        std::fs::write(&path, changed).unwrap();
        recompute_checksums(&backup);
        let error = restore("none", &["--key", &key]).unwrap_err();
        assert!(error.contains("log"), "byte {at}: {error}");
    }
}
