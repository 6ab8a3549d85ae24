//! The files that commands create and read: permissions, interrupted creation, pipes and re-encoded text.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::process::{Process, tigerchat, wait_until};
use crate::support::{Dev, Folder, read_until, send_line};

const FORMAT: &str = "format --cluster new --replica 0 --replicas 1 --unsealed";

/// Runs a shell script with a permissive umask, where `tigerchat` is the binary. Returns the exit code and all output.
fn shell(folder: &Folder, script: &str) -> (Option<i32>, String) {
    let output = Command::new("sh")
        .args(["-c", &format!("exec 2>&1; umask 0; tigerchat() {{ \"$0\" \"$@\"; }}; {script}")])
        .arg(env!("CARGO_BIN_EXE_tigerchat"))
        .env_remove("TIGERCHAT_MASTER_KEY_FILE")
        .env_remove("TIGERCHAT_MASTER_KEY")
        .current_dir(&folder.0)
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[track_caller]
fn expect(folder: &Folder, script: &str, code: i32, text: &str) {
    let (found, output) = shell(folder, script);
    assert!(found == Some(code) && output.contains(text), "{script}: {found:?}: {output}");
}

/// A folder with the data file `data`, a signed export `room` and a signed backup `backup`; and the public key.
fn exported(name: &str) -> (Folder, String) {
    let folder = Folder::new(name);
    let mut dev = Dev::start(&folder.0.join("dev/files"));
    let mut client = dev.line_client();
    send_line(&mut client, "join general\n");
    read_until(&mut client, "joined general");
    send_line(&mut client, "send hello\n");
    read_until(&mut client, ": hello");
    dev.stop();
    // A restored file proves that its messages are committed, which signing requires. One replica may lag, so each is tried.
    let script = "tigerchat key make-signing keys/new/signing && for file in dev/files/*; do
        rm -rf backup data && tigerchat backup --file $file --sign-key keys/new/signing --out backup &&
        tigerchat restore --from backup --unverified --cluster new --replica 0 --out data &&
        tigerchat export --file data --room general --sign-key keys/new/signing --out room && break; done";
    expect(&folder, script, 0, "signed by");
    let public = shell(&folder, "tigerchat key public keys/new/signing").1.trim().to_owned();
    (folder, public)
}

fn assert_private(path: &Path) {
    let mode = fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| assert_private(&entry.unwrap().path()));
    }
}

#[test]
fn only_the_owner_can_read_what_commands_create() {
    let (folder, _) = exported("private");
    expect(&folder, &format!("tigerchat {FORMAT} --size dev formatted"), 0, "replica 0");
    for name in ["dev", "keys", "room", "room.sig", "backup", "data", "formatted"] {
        assert_private(&folder.0.join(name));
    }
}

#[test]
fn a_file_size_limit_is_an_error_and_leaves_no_file() {
    let folder = Folder::new("size-limit");
    expect(&folder, &format!("ulimit -f 64; tigerchat {FORMAT} --size dev data"), 1, "File too large");
    assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 0);
}

#[test]
fn a_killed_format_leaves_no_damaged_file_and_can_be_repeated() {
    let folder = Folder::new("killed-format");
    let mut command = tigerchat();
    command.current_dir(&folder.0).args(FORMAT.split(' ')).arg("data").stdout(Stdio::null());
    let formatting = Process(command.spawn().unwrap());
    wait_until("formatting has begun", || fs::read_dir(&folder.0).unwrap().count() > 0);
    drop(formatting);
    // If it finished before the signal, the file must be valid all the same.
    if !folder.0.join("data").exists() {
        expect(&folder, &format!("tigerchat {FORMAT} --size dev data"), 0, "replica 0");
    }
    expect(&folder, "tigerchat inspect data", 0, "replica 0");
    assert_eq!(shell(&folder, "ls").1, "data\n");
}

#[test]
fn an_export_is_verified_through_a_pipe_and_what_needs_a_regular_file_says_so() {
    let (folder, public) = exported("pipes");
    for input in ["-", "/dev/stdin"] {
        expect(&folder, &format!("cat room | tigerchat verify {input}"), 0, "signatures are not checked");
        expect(&folder, &format!("sed '$d' room | tigerchat verify {input}"), 1, "expected more lines");
        expect(
            &folder,
            &format!("cat room | tigerchat verify {input} --signed-by {public}"),
            2,
            "needs a regular file",
        );
        expect(&folder, &format!("cat data | tigerchat verify {input}"), 2, "needs a regular file");
    }
    for command in ["inspect", "export --room general --file", "backup --out none --file"] {
        expect(&folder, &format!("cat data | tigerchat {command} /dev/stdin"), 1, "needs a regular file");
    }
}

#[test]
fn edited_signature_files_are_read_and_converted_exports_name_the_cause() {
    let (folder, public) = exported("encodings");
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let read = |name| fs::read_to_string(folder.path(name)).unwrap();
    let write = |name, bytes: &[u8]| fs::write(folder.path(name), bytes).unwrap();
    let restore = format!(
        "tigerchat restore --from backup --signed-by {public} --cluster new --replica 0 --out out && rm out"
    );
    expect(&folder, "tigerchat key make-signing second", 0, "public key");

    let edited =
        ["room.sig", "backup/SHA256SUMS.sig"].map(|name| format!("\u{feff}\r\n{}\r\n ", read(name).trim()));
    for [room, backup] in [edited.clone().map(String::into_bytes), edited.map(|text| utf16(&text))] {
        write("room.sig", &room);
        write("backup/SHA256SUMS.sig", &backup);
        let script = format!(
            "tigerchat sign room --file data --sign-key second && tigerchat verify room --signed-by {public}"
        );
        expect(&folder, &script, 0, "signed by 2 keys");
        expect(&folder, &restore, 0, "1 rooms");
    }

    let marked = format!("\u{feff}{}", read("room"));
    for (bytes, cause) in
        [(utf16(&marked), "found UTF-16"), (marked.into_bytes(), "found UTF-8 with a byte order mark")]
    {
        write("room", &bytes);
        expect(&folder, "tigerchat verify room", 2, cause);
        expect(&folder, "tigerchat sign room --file data --sign-key second", 1, cause);
    }
    write("backup/SHA256SUMS", read("backup/SHA256SUMS").replace('\n', "\r\n").as_bytes());
    expect(&folder, &restore, 1, "found CRLF line ends");
}
