//! Files of every released format, opened by the current binary. See `golden/README.md`.

#[path = "../golden/sparse.rs"]
mod sparse;

mod attachments;
mod encrypted;
mod global;
mod keys;
mod people;
mod rooms;
mod rows_on_disk;
mod sector_maps;

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::support::Folder;
use crate::support::port::free_port;
use crate::support::process::{self, Process, key, rpc};
use serde_json::{Value, json};
use tigerchat_core::chat::{Limits, shape_is_sane};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};

const TIMEOUT: Duration = Duration::from_secs(60);
const PARTS: [&str; 5] = ["backup.json", "superblock", "blocks", "log", "SHA256SUMS"];
const SIGNATURE: &str = "SHA256SUMS.sig";
/// Golden files stay small.
const SIZE_MAX: usize = 200 << 10;
const MESSAGES: u64 = 40;
/// The erased messages, in files that have any. One is a reply, and one has a reply.
const ERASED: [u64; 3] = [3, 9, 20];
/// A hundred years in seconds, so that the messages in golden files never expire.
const CENTURY: u32 = 36_500 * 86_400;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

fn tigerchat(words: &[&str]) -> Command {
    let mut command = process::tigerchat();
    command.args(words);
    command
}

fn run(words: &[&str]) -> Output {
    let output = tigerchat(words).output().unwrap();
    assert!(!String::from_utf8_lossy(&output.stderr).contains("panicked"), "{words:?}: {output:?}");
    output
}

fn done(words: &[&str]) -> String {
    let output = run(words);
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn refused(words: &[&str]) -> String {
    let output = run(words);
    assert!(!output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

impl Folder {
    /// Unpacks a golden file.
    fn unpacked(&self, name: &str) -> String {
        let packed = std::fs::read(golden().join(format!("{name}.sparse"))).unwrap();
        assert!(packed.len() <= SIZE_MAX, "{name} is small");
        let path = self.path(&name.replace('/', "-"));
        std::fs::write(&path, sparse::unpack(&packed)).unwrap();
        path
    }

    /// Unpacks a golden backup, and returns its folder.
    fn unpacked_backup(&self, name: &str, parts: &[&str]) -> String {
        let backup = self.path(&format!("{name}-backup"));
        std::fs::create_dir(&backup).unwrap();
        for part in parts {
            let unpacked = self.unpacked(&format!("{name}/backup/{part}"));
            std::fs::rename(unpacked, Path::new(&backup).join(part)).unwrap();
        }
        backup
    }

    /// Writes the master key to a file that only its owner can read.
    fn key(&self) -> String {
        let path = self.path("master-key");
        let key = std::fs::read(golden().join("master-key")).unwrap();
        let mut options = std::fs::OpenOptions::new();
        options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)
            .unwrap()
            .write_all(&key)
            .unwrap();
        path
    }
}

/// The only replica of a shard, and an edge.
struct Shard {
    cluster: String,
    replica: String,
    web: SocketAddr,
    token: String,
    _processes: [Process; 2],
}

impl Shard {
    fn start(folder: &Folder, cluster: &str, file: &str, key: Option<&str>) -> Self {
        let (replica, web) = (free_port().to_string(), free_port());
        let printed = done(&["token", "ada"]);
        let after =
            |word: &str| printed.lines().find_map(|line| line.strip_prefix(word)).unwrap().trim().to_owned();
        let tokens = folder.path("tokens");
        std::fs::write(&tokens, after("line")).unwrap();
        let mut start = tigerchat(&["start", file, "--peers", &replica]);
        start.args(key.iter().flat_map(|key| ["--key", key]));
        let listen = web.to_string();
        let words =
            ["edge", "--cluster", cluster, "--replicas", &replica, "--size", "dev", "--listen", &listen];
        let mut edge = tigerchat(&words);
        edge.args(["--tokens", &tokens]);
        let spawn = |command: &mut Command| {
            Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
        };
        let (cluster, replica) = (cluster.into(), replica.clone());
        Self {
            cluster,
            replica,
            web,
            token: after("token"),
            _processes: [spawn(&mut start), spawn(&mut edge)],
        }
    }

    fn ask(&self, command: &Value, field: &str) -> Value {
        let began = Instant::now();
        loop {
            let reply = rpc(self.web, &self.token, command);
            if let Some(answer) = reply.as_ref().and_then(|reply| reply.get(field).cloned()) {
                return answer;
            }
            assert!(began.elapsed() < TIMEOUT, "no answer within {TIMEOUT:?} to {command}: {reply:?}");
            sleep(Duration::from_millis(20));
        }
    }

    /// Rules of retention as `tigerchat retention` shows or sets them.
    fn retention(&self, what: &str, options: &[&str]) -> Result<Value, String> {
        let of = ["--cluster", &self.cluster, "--replicas", &self.replica, "--json"];
        let output = run(&[&["retention", what][..], &of, options].concat());
        if output.status.success() {
            Ok(serde_json::from_slice(&output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    }

    fn open(&self, room: &str) {
        self.ask(&json!({"id": 1, "room_open": {"room": room}}), "room_open");
    }

    fn publish(&self, room: &str, number: u64) -> Value {
        let key = key(number);
        let body = format!("message {number}, zażółć 🐯");
        self.ask(&json!({"id": 1, "publish": {"room": room, "key": key, "body": body}}), "publish")
    }
}

fn rows(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Every expected row must still appear with at least its fields. Later binaries may add more.
fn assert_rows_kept(expected: &str, found: &str) {
    let found = rows(found);
    let agrees = |expected: &Value, found: &Value| {
        expected.as_object().unwrap().iter().all(|(name, value)| found.get(name) == Some(value))
    };
    let mut expected = rows(expected);
    assert!(expected.len() > MESSAGES as usize, "it says what it holds");
    expected.retain(|row| !found.iter().any(|found| agrees(row, found)));
    assert!(expected.is_empty(), "not said any more: {expected:?}");
}

fn inspected(file: &str, key: Option<&str>) -> String {
    let mut words = vec!["inspect", "--log", "--verify", "--json", file];
    words.extend(key.iter().flat_map(|key| ["--key", key]));
    done(&words)
}

fn cluster_of(inspected: &str) -> String {
    rows(inspected).iter().find_map(|row| row.get("cluster")?.as_str().map(str::to_owned)).unwrap()
}

#[test]
fn data_files_of_every_format_keep_their_content_and_serve() {
    let folder = Folder::new("files");
    let key = folder.key();
    let key = Some(key.as_str());
    let (plain, sealed) = (["v2", "v2-rules", "v2-erased", "v2-names"], ["v3", "v3-rules", "v3-names", "v4"]);
    for (name, key) in plain.map(|name| (name, None)).into_iter().chain(sealed.map(|name| (name, key))) {
        let file = folder.unpacked(&format!("{name}/data"));
        let expected = std::fs::read_to_string(golden().join(name).join("data.json")).unwrap();
        let found = inspected(&file, key);
        assert_rows_kept(&expected, &found);
        let mut words = vec!["verify", &file];
        words.extend(key.iter().flat_map(|key| ["--key", key]));
        done(&words);
        assert_eq!(
            std::fs::read(&file).unwrap(),
            std::fs::read(folder.unpacked(&format!("{name}/data"))).unwrap()
        );

        // The file is a copy of the one that its replica ran on.
        done(&["moved", "--stopped-before-copying", &file]);
        let shard = Shard::start(&folder, &cluster_of(&found), &file, key);
        let last =
            json!({"id": 1, "history": {"room": "general", "limit": 1, "consistency": "linearizable"}});
        let history = shard.ask(&last, "history");
        let head: u64 = history["head"].as_str().unwrap().parse().unwrap();
        assert_eq!(head, MESSAGES, "{history}");
        let more: Vec<Value> = (1..=30).map(|number| shard.publish("general", MESSAGES + number)).collect();
        assert_eq!(more[29]["seq"], json!((head + 30).to_string()), "{more:?}");
        if ["v2", "v3"].contains(&name) {
            // These formats predate per-room rules, and have no table for them.
            let set = shard.retention("set", &["--room", "tea", "--messages", "1"]);
            assert!(set.expect_err("it has none").contains("16013"));
        } else {
            let shown = shard.retention("show", &["--room", "tea"]).expect("it has rules");
            assert_eq!(shown["of_room"]["age_s"], json!(CENTURY), "{shown}");
        }
        drop(shard);
        let later = inspected(&file, key);
        let messages = rows(&expected).into_iter().filter(|row| row.get("body").is_some());
        let still = rows(&later);
        messages.for_each(|row| assert!(still.contains(&row), "{row} is there no more"));
    }
}

#[test]
fn data_files_of_every_format_gain_private_rooms_and_grow() {
    let folder = Folder::new("upgraded");
    let key = folder.key();
    for name in ["v2", "v2-rules", "v2-erased", "v2-names", "v3", "v3-rules", "v3-names", "v4"] {
        let (file, key) = (folder.unpacked(&format!("{name}/data")), (name >= "v3").then_some(key.as_str()));
        let before = inspected(&file, key);
        done(&["moved", "--stopped-before-copying", &file]);
        let shard = Shard::start(&folder, &cluster_of(&before), &file, key);
        let call = |shard: &Shard, method: &str, members: Value| {
            shard.ask(&json!({"id": 1, method: members}), method)
        };
        // A file of release 1 does not record its spare space, so most growth has to wait for a checkpoint.
        let filler =
            |numbers: std::ops::Range<u64>| numbers.for_each(|number| drop(shard.publish("general", number)));
        call(&shard, "member_set", json!({"room": "general", "user": "ada"}));
        filler(100..140);
        let capacity = ["capacity", "--cluster", &shard.cluster, "--replicas", &shard.replica, "--json"];
        let sizes = &rows(&done(&[&capacity[..], &["--rooms", "40", "--threads", "70"]].concat()))[0];
        let size = |table: &str| sizes[table]["size"].as_u64().unwrap();
        // On a slow machine the shard has reached release 3 by now, where only the file bounds these three.
        let is_on_disk =
            size("threads") > 70 && [size("members"), size("annotations")] == [size("threads"); 2];
        assert!(size("rooms") == 40 && (size("threads") == 70 || is_on_disk), "{name}: {sizes}");
        for room in ["gone", "team"] {
            call(&shard, "room_create", json!({"room": room, "title": "Tëam"}));
            shard.publish(room, 1);
            if room == "gone" {
                call(&shard, "room_delete", json!({"room": room}));
            }
        }
        call(&shard, "edit", json!({"room": "team", "seq": 2, "body": "edited"}));
        filler(200..240);
        drop(shard);

        let later = rows(&inspected(&file, key));
        assert!(
            rows(&before).iter().filter(|row| row.get("body").is_some()).all(|row| later.contains(row)),
            "{name}"
        );
        let with_key: Vec<&str> = key.iter().flat_map(|key| ["--key", key]).collect();
        done(&[&["verify", &file][..], &with_key].concat());
        let export = folder.path(&format!("{name}.jsonl"));
        done(&[&["export", "--room", "team", "--file", &file, "--out", &export][..], &with_key].concat());
        assert_eq!(rows(&done(&["verify", "--json", &export]))[0]["head"], 3);
        let shard = Shard::start(&folder, &cluster_of(&before), &file, key);
        let inbox = call(&shard, "rooms", json!({"consistency": "linearizable"}));
        assert_eq!(
            (&inbox["rooms"][0]["room"], &inbox["rooms"][1]["last"]["body"]),
            (&json!("general"), &json!("edited"))
        );
    }
}

/// It is one of two voters, so it cannot serve alone.
#[test]
fn the_file_of_a_promoted_voter_keeps_its_content() {
    let folder = Folder::new("promoted");
    let file = folder.unpacked("v2-promoted/data");
    let expected = std::fs::read_to_string(golden().join("v2-promoted/data.json")).unwrap();
    assert_rows_kept(&expected, &inspected(&file, None));
    let disk = rows(&expected).iter().find_map(|row| row["promoted_disk"].as_str().map(str::to_owned));
    let text = done(&["inspect", &file]);
    assert!(text.contains(&format!("disk {}; it was promoted", disk.unwrap())), "{text}");
    done(&["verify", &file]);
}

#[test]
fn exports_and_backups_of_every_format_are_read() {
    let folder = Folder::new("rest");
    for (name, erased) in [("v2", 0), ("v2-erased", ERASED.len())] {
        let export = golden().join(name).join("general.jsonl");
        let export = export.to_str().unwrap();
        let intact = rows(&done(&["verify", "--json", export]));
        assert_eq!(
            (&intact[0]["head"], &intact[0]["erased"]),
            (&json!(MESSAGES), &json!(erased)),
            "{intact:?}"
        );
        let file = folder.unpacked(&format!("{name}/data"));
        let again = done(&["export", "--room", "general", "--file", &file]);
        assert_eq!(again, std::fs::read_to_string(export).unwrap(), "the same text, byte by byte");
    }

    let key = folder.key();
    let signer = std::fs::read_to_string(golden().join("v2-erased/signer")).unwrap();
    let signed = [&PARTS[..], &[SIGNATURE]].concat();
    for (name, parts, made_by) in
        [("v3", &PARTS[..], &["--unverified"][..]), ("v2-erased", &signed, &["--signed-by", signer.trim()])]
    {
        let backup = folder.unpacked_backup(name, parts);
        let out = folder.path(&format!("{name}-restored"));
        let words = ["restore", "--from", &backup, "--cluster", "new", "--replica", "0", "--out", &out];
        done(&[&words[..], made_by, &["--key", &key]].concat());
        // Rooms, messages and chain values are unchanged.
        let printed = |text: &str| {
            let rows = rows(text).into_iter().filter(|row| row.get("chain").is_some());
            rows.collect::<Vec<_>>()
        };
        let expected = std::fs::read_to_string(golden().join(name).join("data.json")).unwrap();
        assert_eq!(printed(&inspected(&out, Some(&key))), printed(&expected));
    }
}

#[test]
fn a_file_of_another_format_is_refused_by_the_release_that_reads_it() {
    let folder = Folder::new("other");
    let file = folder.unpacked("v2/data");
    let intact = std::fs::read(&file).unwrap();
    let peers = free_port().to_string();
    for (version, release, what) in [
        (1_u32, 1_u32, "no release reads it"),
        (5, 7, "start one that runs release 7"),
        (u32::MAX, 9, "start one that runs release 9"),
    ] {
        let mut other = intact.clone();
        for copy in other[..32768].chunks_mut(8192) {
            copy[16..20].copy_from_slice(&version.to_le_bytes());
            copy[20..24].copy_from_slice(&release.to_le_bytes());
        }
        std::fs::write(&file, &other).unwrap();
        let out = folder.path("none");
        for words in [
            &["inspect", &file][..],
            &["verify", &file],
            &["start", &file, "--peers", &peers],
            &["export", "--room", "general", "--file", &file],
            &["backup", "--unsigned", "--file", &file, "--out", &out],
            &["key", "rotate", &file],
        ] {
            let error = refused(words);
            let text = format!("17008: expected a data file of format version 2 to 4, found {version}");
            assert!(error.contains(&text) && error.contains(what), "{words:?}: {error}");
        }
        assert_eq!(std::fs::read(&file).unwrap(), other, "nothing was written to it");
    }
}

#[test]
fn sparse_files_round_trip() {
    for bytes in [&[][..], &[0; 100], &[1], &[0, 0, 7, 0, 0, 0, 8, 0], &[[0; 40], [3; 40], [0; 40]].concat()]
    {
        assert_eq!(sparse::unpack(&sparse::pack(bytes)), bytes);
    }
}

fn keep(name: &str, bytes: &[u8]) {
    let path = golden().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    let made = std::fs::OpenOptions::new().write(true).create_new(true).open(&path);
    match made.and_then(|mut file| file.write_all(bytes)) {
        Ok(()) => println!("{name}: {} bytes", bytes.len()),
        Err(error) => println!("{name}: {error}"),
    }
}

/// The data file of a tiny shard, as `format` would make it.
fn tiny(path: &str) -> String {
    tiny_of(path, ReplicaId(0), Members::first(1, 1).unwrap())
}

fn tiny_of(path: &str, replica: ReplicaId, members: Members) -> String {
    let layout = Layout { wal_slots: 16, slot_sectors: 2, block_sectors: 2, blocks_max: 1024, grid_step: 16 };
    let limits = Limits { keys: 256, room_messages: 0, ..Limits::tiny() };
    assert!(shape_is_sane(&limits, &layout));
    let (shard, cluster) = (ShardId(1), ClusterId(0x601d_0000_0000_0000_0000_0000_0000_0001));
    let config = ShardConfig { cluster, shard, replica, pipeline: 4, sessions: 4, window: 8, layout, limits };
    let mut bytes = vec![0; usize::try_from(layout.hot_size()).unwrap()];
    let zone = Superblock::format(config, members).zone();
    bytes[..zone.len()].copy_from_slice(&zone);
    std::fs::write(path, bytes).unwrap();
    cluster.to_string()
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_files() {
    let folder = Folder::new("made");
    let (file, backup) = (folder.path("data"), folder.path("backup"));
    let cluster = tiny(&file);
    let shard = Shard::start(&folder, &cluster, &file, None);
    shard.open("general");
    shard.open("tea");
    for number in 1..=MESSAGES {
        shard.publish("general", number);
        if number % 8 == 0 {
            shard.publish("tea", 1000 + number);
        }
    }
    let rules = shard.retention("set", &["--room", "tea", "--messages", "1000", "--age", "36500d"]);
    assert_eq!(rules.expect("it has room for rules")["of_room"]["age_s"], json!(CENTURY));
    // The rules are in a checkpoint too.
    for number in 1..=20 {
        shard.publish("tea", 2000 + number);
    }
    drop(shard);
    // Room names have their own table now: the same versions with another layout.
    let version = |bytes: &[u8]| format!("v{}-names", u32::from_le_bytes(bytes[16..20].try_into().unwrap()));
    let bytes = std::fs::read(&file).unwrap();
    let plain = version(&bytes);
    keep(&format!("{plain}/data.sparse"), &sparse::pack(&bytes));
    keep(&format!("{plain}/data.json"), inspected(&file, None).as_bytes());
    keep(
        &format!("{plain}/general.jsonl"),
        done(&["export", "--room", "general", "--file", &file]).as_bytes(),
    );

    if !golden().join("master-key").exists() {
        let key = folder.path("new-key");
        done(&["key", "make", &key]);
        keep("master-key", &std::fs::read(key).unwrap());
    }
    let (key, sealed) = (folder.key(), folder.path("sealed"));
    done(&["backup", "--unsigned", "--file", &file, "--out", &backup]);
    let cluster = "601d0000000000000000000000000002";
    let words = [
        "restore",
        "--unverified",
        "--from",
        &backup,
        "--cluster",
        cluster,
        "--replica",
        "0",
        "--out",
        &sealed,
    ];
    done(&[&words[..], &["--key", &key]].concat());
    let bytes = std::fs::read(&sealed).unwrap();
    let name = version(&bytes);
    keep(&format!("{name}/data.sparse"), &sparse::pack(&bytes));
    keep(&format!("{name}/data.json"), inspected(&sealed, Some(&key)).as_bytes());
    let backup = folder.path("sealed-backup");
    done(&["backup", "--unsigned", "--file", &sealed, "--out", &backup, "--key", &key]);
    for part in PARTS {
        let bytes = std::fs::read(Path::new(&backup).join(part)).unwrap();
        keep(&format!("{name}/backup/{part}.sparse"), &sparse::pack(&bytes));
    }
}

/// See `golden/README.md`. Threads and erasures, a signed backup, and an encrypted file during a key rotation.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_files_of_threads_erasures_and_keys() {
    let folder = Folder::new("made-more");
    let (file, backup, sealed) = (folder.path("data"), folder.path("backup"), folder.path("sealed"));
    let shard = Shard::start(&folder, &tiny(&file), &file, None);
    ["general", "tea"].iter().for_each(|room| shard.open(room));
    let published = MESSAGES - ERASED.len() as u64;
    for number in 1..=published {
        let key = key(number);
        let mut publish = json!({"room": "general", "key": key, "body": format!("message {number}, 🐯")});
        if number % 3 == 0 && number > 3 {
            publish["parent"] = json!("3");
        }
        shard.ask(&json!({"id": 1, "publish": publish}), "publish");
    }
    for seq in ERASED {
        let erase = json!({"room": "general", "key": key(1000 + seq), "seq": seq.to_string()});
        shard.ask(&json!({"id": 1, "erase": erase}), "erase");
    }
    let rules = shard.retention("set", &["--room", "tea", "--messages", "1000", "--age", "36500d"]);
    assert_eq!(rules.expect("it has room for rules")["of_room"]["age_s"], json!(CENTURY));
    drop(shard);
    keep("v2-erased/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
    keep("v2-erased/data.json", inspected(&file, None).as_bytes());
    let export = done(&["export", "--room", "general", "--file", &file]);
    keep("v2-erased/general.jsonl", export.as_bytes());

    let signer = folder.path("signing-key");
    done(&["key", "make-signing", &signer]);
    keep("v2-erased/signer", done(&["key", "public", &signer]).as_bytes());
    done(&["backup", "--sign-key", &signer, "--file", &file, "--out", &backup]);
    for part in [&PARTS[..], &[SIGNATURE]].concat() {
        let bytes = std::fs::read(Path::new(&backup).join(part)).unwrap();
        keep(&format!("v2-erased/backup/{part}.sparse"), &sparse::pack(&bytes));
    }

    let (key, cluster) = (folder.key(), "601d0000000000000000000000000004");
    let words = ["restore", "--unverified", "--from", &backup, "--cluster", cluster, "--replica", "0"];
    done(&[&words[..], &["--out", &sealed, "--key", &key]].concat());
    done(&["key", "rotate", &sealed, "--key", &key, "--begin"]);
    // Later writes use the new key.
    let shard = Shard::start(&folder, cluster, &sealed, Some(&key));
    shard.publish("tea", 1);
    drop(shard);
    let bytes = std::fs::read(&sealed).unwrap();
    assert_eq!(bytes[16..20], 4_u32.to_le_bytes(), "it has two node keys");
    keep("v4/data.sparse", &sparse::pack(&bytes));
    keep("v4/data.json", inspected(&sealed, Some(&key)).as_bytes());
}

/// See `golden/README.md`. Ids of disks, in the superblock and among the members.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_a_voter_that_was_promoted() {
    let folder = Folder::new("made-promoted");
    let (first, file, address) = (folder.path("first"), folder.path("data"), free_port().to_string());
    let shard = Shard::start(&folder, &tiny(&first), &first, None);
    shard.open("general");
    tiny_of(&file, ReplicaId(1), Members::unknown());
    let joined = Process(tigerchat(&["start", &file, "--listen", &address]).spawn().unwrap());
    let of = ["--cluster", &shard.cluster, "--replicas", &shard.replica, "--replica", "1"];
    done(&[&["standby", "--address", &address][..], &of].concat());
    done(&[&["promote"][..], &of].concat());
    for number in 1..=MESSAGES {
        shard.publish("general", number);
    }
    drop((shard, joined));
    keep("v2-promoted/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
    keep("v2-promoted/data.json", inspected(&file, None).as_bytes());
}
