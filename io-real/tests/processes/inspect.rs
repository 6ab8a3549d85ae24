//! `tigerchat inspect` on intact, damaged and truncated files.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{Dev, Folder, read_until, send_line};
use memchr::memmem;
use serde_json::{Value, json};
use tigerchat_core::offline::{FileBlocks, Stopped};
use tigerchat_core::store::grid::block::{self, BlockRef, Kind};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sector::Zone;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::wire::entry::Digest;

/// More than two checkpoints of ops. Each message is acknowledged before the next is sent, so each has its own op.
const MESSAGES: usize = 300;

/// The JSON rows that `inspect` printed, and its error.
struct Shown {
    rows: Vec<Value>,
    error: Option<String>,
}

impl Shown {
    fn of(file: &Path, options: &[&str]) -> Self {
        let output = Command::new(env!("CARGO_BIN_EXE_tigerchat"))
            .args(["inspect", "--json"])
            .args(options)
            .arg(file)
            .output()
            .expect("the binary starts");
        let printed = String::from_utf8(output.stderr).expect("UTF-8");
        assert!(!printed.contains("panicked"), "{printed}");
        let text = String::from_utf8(output.stdout).expect("UTF-8");
        let rows = text.lines().map(|line| serde_json::from_str(line).expect("a row is JSON")).collect();
        // The text output must not panic either.
        let plain =
            Command::new(env!("CARGO_BIN_EXE_tigerchat")).arg("inspect").args(options).arg(file).output();
        let plain = plain.expect("the binary starts");
        assert_eq!(plain.status.code(), output.status.code());
        assert!(!String::from_utf8_lossy(&plain.stderr).contains("panicked"));
        Self { rows, error: (!output.status.success()).then_some(printed) }
    }

    /// The value of this field, of all rows that have it.
    fn all(&self, field: &str) -> Vec<&Value> {
        self.rows.iter().filter_map(|row| row.get(field)).collect()
    }

    fn one(&self, field: &str) -> &Value {
        let all = self.all(field);
        assert_eq!(all.len(), 1, "rows with {field}: {:?}", self.rows);
        all[0]
    }

    /// How many messages the room has.
    fn head(&self) -> Option<u64> {
        self.rows.iter().find(|row| row.get("room").is_some())?["head"].as_u64()
    }

    fn error(&self) -> &str {
        self.error.as_deref().expect("it complains")
    }
}

/// A copy of a replica's file, to be damaged.
struct Copied(PathBuf);

impl Copied {
    fn of(file: &Path, name: &str) -> Self {
        let copy = file.with_file_name(name);
        std::fs::copy(file, &copy).expect("room for a copy");
        Self(copy)
    }

    fn open(&self) -> File {
        OpenOptions::new().read(true).write(true).open(&self.0).expect("ours")
    }

    fn flip(&self, offset: u64) {
        let (file, mut byte) = (self.open(), [0]);
        file.read_exact_at(&mut byte, offset).expect("within the file");
        file.write_all_at(&[byte[0] ^ 1], offset).expect("ours");
    }

    fn cut(&self, len: u64) {
        self.open().set_len(len).expect("ours");
    }
}

/// Address and offset of a block of the checkpoint of this kind.
fn block_of(file: &Path, wanted: Kind) -> (u64, u64) {
    let file = File::open(file).expect("ours");
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let stopped = Stopped::read(&mut read).expect("a whole file");
    let config = &stopped.superblock.config;
    let grid = config.layout.grid();
    let mut blocks = FileBlocks::new(config, &mut read);
    let found = stopped.references().find(|reference| {
        let payload = blocks.read(reference).expect("a whole file");
        block::check(&grid, reference, payload).expect("it was checked").kind == wanted
    });
    let address = found.expect("a checkpoint has such a block").address;
    (address, grid.offset_of(address))
}

#[test]
fn intact_parts_are_shown_despite_damage_elsewhere() {
    let temporary = Folder::new("inspect");
    let folder = temporary.0.clone();
    let dev = Dev::start(&folder);
    let mut ada = dev.line_client();
    send_line(&mut ada, "join general\n");
    read_until(&mut ada, "joined general");
    for number in 0..MESSAGES {
        send_line(&mut ada, &format!("send number {number} of them\n"));
        read_until(&mut ada, &format!("number {number} of them"));
    }
    let file = stopped_at_rest(dev, &folder);
    intact_file(&file);
    damaged_messages(&file);
    wrong_messages(&file);
    damaged_logs(&file);
    damaged_checkpoints(&file);
    damaged_superblocks(&file);
    truncated_files(&file);
    foreign_files(&folder);
}

/// Stops the cluster, and returns a file with all messages; a replica that stopped early may lack the last. A replica may
/// also stop halfway through writing its superblock copies. If all did, the cluster is started and stopped again.
fn stopped_at_rest(mut dev: Dev, folder: &Path) -> PathBuf {
    for _ in 0..20 {
        dev.stop();
        let files = (0..3).map(|replica| folder.join(format!("replica-{replica}.tigerchat")));
        let shown = files.map(|file| (Shown::of(&file, &[]), file));
        let (last, file) = shown.max_by_key(|(shown, _)| shown.head()).expect("three");
        if last.all("agrees") == vec![&json!(true); 4] {
            return file;
        }
        dev = Dev::start(folder);
    }
    panic!("a superblock was being written whenever it stopped");
}

fn intact_file(file: &Path) {
    let shown = Shown::of(file, &["--log", "--verify"]);
    assert_eq!(shown.error, None);
    assert_eq!(shown.all("agrees"), vec![&json!(true); 4]);
    assert!(shown.one("root").as_u64().is_some_and(|root| root > 0), "{:?}", shown.rows);
    assert_eq!(shown.one("transferring"), &json!(false));
    assert_eq!(shown.one("state_lost"), &json!(false));
    assert_eq!(shown.one("cut_short"), &json!(false));
    assert_eq!(shown.one("file_size"), &json!(std::fs::metadata(file).unwrap().len()));
    let seqs: Vec<u64> = shown.all("seq").into_iter().filter_map(Value::as_u64).collect();
    assert_eq!(seqs, (1..=MESSAGES as u64).collect::<Vec<_>>(), "from blocks and from the log");
    assert_eq!(shown.one("complete"), &json!(true));
    assert_eq!(shown.one("damaged"), &json!([]));
    assert_eq!(shown.one("verified"), shown.one("blocks_used"), "every block that is in use was read");
    assert_eq!((shown.one("chains"), shown.one("broken")), (&json!(1), &json!([])));
}

fn damaged_messages(file: &Path) {
    let copy = Copied::of(file, "messages");
    let (address, offset) = block_of(&copy.0, Kind::Records);
    copy.flip(offset + 100);
    let shown = Shown::of(&copy.0, &[]);
    assert_eq!(shown.error, None, "nobody asked for messages");
    let shown = Shown::of(&copy.0, &["--log", "--verify"]);
    assert!(shown.error().contains(&format!("block {address} is damaged")), "{}", shown.error());
    assert_eq!(shown.one("damaged"), &json!([address]));
    assert_eq!(shown.one("complete"), &json!(true));
    assert_eq!(shown.head(), Some(MESSAGES as u64), "the room is known");
    assert!(shown.all("seq").len() < MESSAGES);
}

/// Payloads of a checkpoint's blocks, by address.
type Payloads = BTreeMap<u64, Vec<u8>>;

/// Changes a block's content, and updates its digest in every referencing block up to the root.
fn rewrite(payloads: &mut Payloads, address: u64, from: &[u8], to: &[u8]) {
    let payload = payloads.get_mut(&address).expect("one of them");
    let before = Digest::of(payload);
    while let Some(at) = memmem::find(payload, from) {
        payload[at..at + from.len()].copy_from_slice(to);
    }
    let after = Digest::of(payload);
    let names = |payload: &Vec<u8>| memmem::find(payload, &before.0).is_some();
    let above = payloads.iter().filter(|(_, payload)| names(payload)).map(|(address, _)| *address);
    for address in above.collect::<Vec<_>>() {
        rewrite(payloads, address, &before.0, &after.0);
    }
}

/// Simulates a replica that stored a wrong message: every block still has a valid digest.
fn wrong_messages(file: &Path) {
    let copy = Copied::of(file, "wrong");
    let open = copy.open();
    let mut read = |offset, into: &mut [u8]| open.read_exact_at(into, offset).is_ok();
    let stopped = Stopped::read(&mut read).expect("a whole file");
    let mut superblock = stopped.superblock.clone();
    let mut blocks = FileBlocks::new(&superblock.config, &mut read);
    let mut payload = |of: &BlockRef| (of.address, blocks.read(of).expect("a whole file").to_vec());
    let mut payloads: Payloads = stopped.references().map(&mut payload).collect();
    let (text, other) = (b"number 7 of them", b"number 8 of them");
    let has_it = |payload: &Vec<u8>| memmem::find(payload, text).is_some();
    let address = payloads.iter().find(|(_, payload)| has_it(payload)).map(|(address, _)| *address);
    rewrite(&mut payloads, address.expect("it is in a block by now"), text, other);

    let grid = superblock.config.layout.grid();
    let mut image = vec![0; grid.block_bytes()];
    for (address, payload) in &payloads {
        let of = BlockRef { address: *address, digest: Digest::of(payload) };
        block::seal(superblock.config.place(Zone::Grid), &grid, &of, payload, &mut image);
        open.write_all_at(&image, grid.offset_of(*address)).expect("ours");
    }
    superblock.checkpoint.root.digest = Digest::of(&payloads[&superblock.checkpoint.root.address]);
    open.write_all_at(&superblock.zone(), 0).expect("ours");

    assert_eq!(Shown::of(&copy.0, &["--log"]).error, None, "nobody asked whether it belongs there");
    let shown = Shown::of(&copy.0, &["--verify"]);
    assert_eq!((shown.one("damaged"), shown.one("complete")), (&json!([]), &json!(true)));
    let expected = "room general: its chain is broken: line 9: chain: expected ";
    assert!(shown.error().contains(expected), "{}", shown.error());
    assert_eq!((shown.one("chains"), shown.all("broken")[0].as_array().map(Vec::len)), (&json!(0), Some(1)));
}

fn damaged_logs(file: &Path) {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    File::open(file).expect("ours").read_exact_at(&mut zone, 0).expect("as long");
    let superblock = Superblock::open(&zone).expect("whole");
    let layout = superblock.config.layout;
    let head = Shown::of(file, &[]).one("executed").as_u64().expect("a number");
    assert!(head > superblock.checkpoint.op() + 4, "there are entries that the checkpoint does not have");
    for op in [superblock.checkpoint.op() + 1, head - 2] {
        let copy = Copied::of(file, "log");
        let slot = u32::try_from(op % u64::from(layout.wal_slots)).expect("less than that");
        copy.flip(layout.slot_offset(slot) + 100);
        let shown = Shown::of(&copy.0, &["--verify"]);
        assert!(
            shown.error().contains(&format!("damaged entries of the log: op {op}\n")),
            "{}",
            shown.error()
        );
        assert_eq!(shown.one("damaged_entries"), &json!([op]));
        let verified = Command::new(env!("CARGO_BIN_EXE_tigerchat")).arg("verify").arg(&copy.0).output();
        assert_eq!(verified.expect("the binary starts").status.code(), Some(1));
    }
}

fn damaged_checkpoints(file: &Path) {
    for kind in [Kind::Root, Kind::Manifest, Kind::FreeSet, Kind::Index, Kind::Pages] {
        let copy = Copied::of(file, "checkpoint");
        let (address, offset) = block_of(&copy.0, kind);
        copy.flip(offset + 100);
        let shown = Shown::of(&copy.0, &["--log", "--verify"]);
        assert!(shown.error().contains("the checkpoint that the superblock names is damaged"), "{kind:?}");
        assert_eq!(shown.one("damaged"), &json!([address]), "{kind:?}");
        assert_eq!(shown.one("complete"), &json!(false), "{kind:?}");
        assert_eq!(shown.one("state_lost"), &json!(true), "{kind:?}");
        assert_eq!(shown.all("agrees").len(), 4);
        assert!(shown.all("seq").is_empty());
    }
}

fn damaged_superblocks(file: &Path) {
    let copy = Copied::of(file, "superblock");
    copy.flip(100);
    let shown = Shown::of(&copy.0, &[]);
    assert_eq!((shown.all("agrees").len(), shown.error.as_deref()), (3, None));
    let shown = Shown::of(&copy.0, &["--verify"]);
    assert!(shown.error().contains("damaged copies of the superblock: [0]"), "{}", shown.error());
    for number in 1..4 {
        copy.flip(number * Superblock::COPY as u64 + 100);
    }
    let shown = Shown::of(&copy.0, &["--log", "--verify"]);
    assert!(shown.error().contains("all 4 copies of the superblock are damaged"), "{}", shown.error());
    assert!(shown.all("agrees").is_empty());
}

fn truncated_files(file: &Path) {
    let len = std::fs::metadata(file).expect("ours").len();
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    File::open(file).expect("ours").read_exact_at(&mut zone, 0).expect("as long");
    let hot_size = Superblock::open(&zone).expect("whole").config.layout.hot_size();
    let copy = Copied::of(file, "short");
    let cuts = [len - 4096, hot_size + 5000, hot_size, hot_size - 1, 4 * SUPERBLOCK_ZONE as u64 + 1];
    for (at, cut) in cuts.into_iter().chain([SUPERBLOCK_ZONE as u64, 20_000, 5000, 1, 0]).enumerate() {
        copy.cut(cut);
        let shown = Shown::of(&copy.0, &["--log", "--verify"]);
        // Part of the last growth step was never used, but without any block there is no checkpoint.
        assert!(shown.error.is_some() || at == 0, "cut to {cut}");
        if (SUPERBLOCK_ZONE as u64..=hot_size).contains(&cut) {
            assert_eq!(shown.one("complete"), &json!(false), "cut to {cut}");
            assert_eq!(shown.one("cut_short"), &json!(cut < hot_size));
        }
        if cut < Superblock::COPY as u64 {
            assert!(shown.error().contains("found a shorter one"), "{}", shown.error());
        }
        if cut < hot_size {
            let start =
                ["start", "--listen", "127.0.0.1:0", "--peers", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"];
            let refused = Command::new(env!("CARGO_BIN_EXE_tigerchat")).args(start).arg(&copy.0).output();
            let refused = String::from_utf8(refused.expect("the binary starts").stderr).expect("UTF-8");
            assert_eq!(shown.error(), refused, "cut to {cut}: both say the same");
            let is_ours = cut > Superblock::COPY as u64;
            assert_eq!(refused.contains("17017 cut_short"), is_ours, "{refused}");
            assert_eq!(refused.contains("`replace-replica`"), is_ours, "{refused}");
        }
    }
}

fn foreign_files(folder: &Path) {
    let foreign = folder.join("foreign");
    std::fs::write(&foreign, b"Dear diary. ".repeat(10_000)).expect("room");
    let shown = Shown::of(&foreign, &["--log", "--verify"]);
    assert!(shown.error().contains("found something else"), "{}", shown.error());
    assert!(Shown::of(&folder.join("none"), &[]).error().contains("cannot read"));
    assert!(Shown::of(folder, &[]).error.is_some(), "a folder is no file");
}

/// With `tigerchat ... | head`, the command exits silently.
#[test]
fn a_closed_pipe_ends_a_command_silently() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended = Command::new(env!("CARGO_BIN_EXE_tigerchat")).arg("version").stdout(writer).output().unwrap();
    assert_eq!((ended.status.code(), String::from_utf8_lossy(&ended.stderr)), (Some(141), "".into()));
}
