//! Signed backups: `restore` accepts one only with a signature by the key that the operator names.

use std::path::Path;
use std::process::Command;

use crate::support::Folder;

/// What a command printed, or its error.
fn output_of(words: &[&str]) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tigerchat"));
    let output = command.args(words).env_remove("TIGERCHAT_SIGNING_KEY_FILE").output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Creates a signing key, and returns its public key.
fn make_key(file: &str) -> String {
    let made = output_of(&["key", "make-signing", file]).unwrap();
    let public = output_of(&["key", "public", file]).unwrap().trim().to_owned();
    assert!(public.len() == 64 && made.contains(&format!("public key {public}")), "{made}");
    let secret = std::fs::read_to_string(file).unwrap();
    let secret = secret.trim().strip_prefix("ed25519-secret ").unwrap();
    assert!(!made.contains(secret) && secret != public);
    assert!(
        output_of(&["key", "make-signing", file]).unwrap_err().contains("cannot create"),
        "never overwrites"
    );
    public
}

#[test]
fn a_backup_is_restored_only_if_the_named_key_signed_it() {
    let folder = Folder::new("signed");
    let (key, other) = (folder.path("key"), folder.path("other"));
    let (public, other_public) = (make_key(&key), make_key(&other));
    let (file, backup) = (folder.path("file"), folder.path("monday"));
    output_of(&["format", "--cluster", "new", "--replica", "0", "--replicas", "1", "--unsealed", &file])
        .unwrap();

    // A production file is not backed up unsigned by mistake, or with a key of the wrong kind.
    let words = ["backup", "--file", &file, "--out", &backup];
    let more = |more: &[&str]| output_of(&[&words[..], more].concat());
    let unnamed = more(&[]).unwrap_err();
    assert!(unnamed.contains("17009") && unnamed.contains("--sign-key"), "{unnamed}");
    let master = folder.path("master");
    output_of(&["key", "make", &master]).unwrap();
    assert!(more(&["--sign-key", &master]).unwrap_err().contains("17005"), "a master key signs nothing");
    let sealed = ["format", "--cluster", "new", "--replica", "0", "--key", &key, &folder.path("none")];
    assert!(output_of(&sealed).unwrap_err().contains("17005"), "and a signing key seals nothing");
    std::fs::set_permissions(&other, std::os::unix::fs::PermissionsExt::from_mode(0o640)).unwrap();
    assert!(more(&["--sign-key", &other]).unwrap_err().contains("17004"));
    assert!(!Path::new(&backup).exists());
    let made = more(&["--sign-key", &key]).unwrap();
    assert!(made.contains(&format!("signed by {public}")), "{made}");

    let out = folder.path("out");
    let restore = |more: &[&str]| {
        let words = ["restore", "--from", &backup, "--cluster", "new", "--replica", "0", "--out", &out];
        let done = output_of(&[&words[..], &["--unsealed"], more].concat());
        assert_eq!(Path::new(&out).exists(), done.is_ok());
        let _ = std::fs::remove_file(&out);
        done
    };
    let unnamed = restore(&[]).unwrap_err();
    assert!(unnamed.contains("17009") && unnamed.contains(&public), "{unnamed}");
    restore(&["--signed-by", &public]).unwrap();
    restore(&["--unverified"]).unwrap();
    let wrong = restore(&["--signed-by", &other_public]).unwrap_err();
    assert!(wrong.contains("17010") && wrong.contains(&public) && wrong.contains(&other_public), "{wrong}");
    assert!(restore(&["--signed-by", &public[1..]]).unwrap_err().contains("64 hexadecimal digits"));

    // Recomputing the checksums invalidates the signature, and even --unverified refuses that.
    let path = format!("{backup}/backup.json");
    let about = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, about.replace("\"lineage\": 0", "\"lineage\": 7")).unwrap();
    assert_ne!(std::fs::read_to_string(&path).unwrap(), about);
    recompute_checksums(&backup);
    for named in [&["--signed-by", public.as_str()][..], &["--unverified"]] {
        let changed = restore(named).unwrap_err();
        assert!(changed.contains("17010") && changed.contains("SHA256SUMS.sig"), "{changed}");
    }
    // A removed signature does not satisfy --signed-by.
    std::fs::remove_file(format!("{backup}/SHA256SUMS.sig")).unwrap();
    let gone = restore(&["--signed-by", &public]).unwrap_err();
    assert!(gone.contains("17010") && gone.contains("found none"), "{gone}");
    assert!(restore(&[]).unwrap_err().contains("it is not signed"));
}

/// Rewrites a backup's `SHA256SUMS` to match its files.
pub(crate) fn recompute_checksums(backup: &str) {
    let sums = Command::new("sha256sum")
        .args(["backup.json", "superblock", "blocks", "log"])
        .current_dir(backup)
        .output()
        .unwrap();
    std::fs::write(format!("{backup}/SHA256SUMS"), sums.stdout).unwrap();
}
