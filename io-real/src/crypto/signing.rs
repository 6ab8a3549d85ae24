//! Who made a backup, or an export: Ed25519 signatures over the sums of the one, and the head and the digest of the other, and
//! the keys for them.
//!
//! The one law: **a signature counts for the key that the operator named, and for no other**: what lies beside a backup says
//! nothing of who made it. No byte of a signing key is ever printed. Formats: `docs/formats.md`, "Backup" and "Export".

use std::fmt;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use tigerchat_core::chat::export::{Head, Verified};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link;
use zeroize::Zeroizing;

use crate::cli::parse::{SIGNING_KEY_WORD, lines, parse_hex, parse_secret};
use crate::cli::text;
use crate::crypto::keys::{self, numbered};
use crate::disk;
use crate::server::launch::entropy;

/// Names the file that the signing key is in, where `--sign-key` does not.
pub const SIGNING_KEY_FILE: &str = "TIGERCHAT_SIGNING_KEY_FILE";
/// How the line of a signature begins.
const SIGNATURE_WORD: &str = "ed25519";

/// What can be signed.
#[derive(Clone, Copy, Debug)]
pub enum Signed<'a> {
    /// The sums of a backup.
    Sums(&'a str),
    /// An exported room: where it ends, and all of its text. Who may not keep the text any more can still show its head.
    Room(&'a Verified),
}

impl Signed<'_> {
    /// The bytes that are signed. They begin with what they are, so that a signature is of nothing else.
    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Sums(sums) => format!("tigerchat.v1.backup-sums\0{sums}").into_bytes(),
            Self::Room(Verified { head, chain, time, sha256, .. }) => {
                let Head { cluster, shard, tenant, room, epoch, head, op, .. } = head;
                let (shard, tenant) = (shard.0, tenant.0);
                let room = format!("{cluster} {shard} {tenant} {room} {epoch} {head} {chain} {op} {time}");
                format!("tigerchat.v2.room-head\0{room} {sha256}\n").into_bytes()
            }
        }
    }
}

/// The public key of somebody who signs: 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(VerifyingKey);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.to_bytes().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

impl FromStr for PublicKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_hex(text).and_then(|bytes| Self::from_bytes(&bytes)).ok_or_else(|| {
            format!(
                "expected the public key of a signing key, 64 hexadecimal digits, as `tigerchat key public FILE` prints it, \
                 found {text:?}"
            )
        })
    }
}

impl PublicKey {
    /// `None` for bytes that are no point of the curve, and for a weak key.
    pub fn from_bytes(bytes: &[u8; 32]) -> Option<Self> {
        VerifyingKey::from_bytes(bytes).ok().filter(|key| !key.is_weak()).map(Self)
    }

    pub fn to_bytes(self) -> [u8; 32] {
        self.0.to_bytes()
    }
}

impl link::Verifier for PublicKey {
    fn verify(&self, message: &[u8], signature: &link::Signature) -> bool {
        self.0.verify_strict(message, &Signature::from_bytes(signature)).is_ok()
    }
}

impl link::Signer for Signer {
    fn sign(&self, message: &[u8]) -> link::Signature {
        self.0.sign(message).to_bytes()
    }
}

/// Where the signatures of an exported room are: beside it.
pub fn beside(export: &Path) -> PathBuf {
    let mut name = export.as_os_str().to_owned();
    name.push(".sig");
    name.into()
}

/// Adds a signature to those that an exported room has. The same one is there once.
pub fn add(export: &Path, signer: &Signer, verified: &Verified) -> Result<(), String> {
    let path = beside(export);
    let fail = |error: std::io::Error| format!("{}: {error}", path.display());
    let mut file = disk::private_file().append(true).create(true).open(&path).map_err(fail)?;
    let (mut content, line) = (Vec::new(), signer.sign(Signed::Room(verified)));
    file.read_to_end(&mut content).map_err(fail)?;
    if lines(&decode(&path, &content)?).any(|(_, one)| one == line.trim_end()) {
        return Ok(());
    }
    let written =
        file.write_all(&text::line_to_append(&content, line.trim_end())).and_then(|()| file.sync_all());
    written.and_then(|()| disk::flush_folder_of(&path)).map_err(fail)
}

/// The text of the signature file at `path`.
pub fn decode(path: &Path, content: &[u8]) -> Result<String, String> {
    text::decode(content).map_err(|error| {
        format!("{}:{}: {}", path.display(), error.line, numbered(ErrorCode::SignatureWrong, error))
    })
}

/// Who signs.
pub struct Signer(SigningKey);

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({})", self.public())
    }
}

impl Signer {
    /// The key of `--sign-key`, else that of the environment, if there is one.
    pub fn find(flag: Option<&Path>) -> Result<Option<Self>, String> {
        let named = std::env::var_os(SIGNING_KEY_FILE).filter(|value| !value.is_empty());
        flag.or(named.as_deref().map(Path::new)).map(Self::read).transpose()
    }

    /// Reads the file of a key. Errors say nothing of what is in it.
    pub fn read(path: &Path) -> Result<Self, String> {
        let line = keys::read_secret(path, "key make-signing")?;
        let seed = parse_secret(&line, SIGNING_KEY_WORD).ok_or_else(|| {
            let what = format!(
                "{}: expected one line, {SIGNING_KEY_WORD:?} and 64 hexadecimal digits, found something else: `tigerchat key \
                 make-signing FILE` makes one",
                path.display()
            );
            numbered(ErrorCode::KeyUnreadable, what)
        })?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }

    /// Makes the file of a new key. Never overwrites.
    pub fn make_file(path: &Path) -> Result<Self, String> {
        let seed = entropy::<32>();
        let digits: String = seed.iter().map(|byte| format!("{byte:02x}")).collect();
        keys::write_secret(path, &format!("{SIGNING_KEY_WORD}{digits}\n"))?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }

    /// The key in the text of a key file.
    pub fn parse(text: &str) -> Option<Self> {
        parse_secret(text, SIGNING_KEY_WORD).map(|seed| Self(SigningKey::from_bytes(&seed)))
    }

    /// The private key as PKCS #8 (RFC 8410), which the TLS libraries read.
    pub fn to_pkcs8(&self) -> Zeroizing<Vec<u8>> {
        const PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
        Zeroizing::new([PREFIX, self.0.as_bytes()].concat())
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }

    /// The line that is kept beside what is signed.
    pub fn sign(&self, what: Signed<'_>) -> String {
        let signature = self.0.sign(&what.bytes());
        let digits: String = signature.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{SIGNATURE_WORD} {} {digits}\n", self.public())
    }
}

/// Whose signature a line is.
pub fn signer_of(line: &str, what: Signed<'_>) -> Result<PublicKey, String> {
    let wrong = |what: &str| numbered(ErrorCode::SignatureWrong, what);
    let words: Vec<&str> = line.split_whitespace().collect();
    let [SIGNATURE_WORD, key, signature] = words[..] else {
        return Err(wrong("expected one line, `ed25519 PUBLIC-KEY SIGNATURE`, found something else"));
    };
    let key: PublicKey = key.parse().map_err(|what: String| wrong(&what))?;
    let signature = parse_hex(signature)
        .map(|bytes| Signature::from_bytes(&bytes))
        .ok_or_else(|| wrong("expected a signature of 128 hexadecimal digits, found something else"))?;
    let otherwise = match what {
        Signed::Sums(_) => "the signature is not of these sums: they were changed after they were signed",
        Signed::Room(_) => {
            "the signature is not of this text: it is of another one, or this was changed after it was signed"
        }
    };
    key.0.verify_strict(&what.bytes(), &signature).map_err(|_| wrong(otherwise))?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signer(seed: u8) -> Signer {
        Signer(SigningKey::from_bytes(&[seed; 32]))
    }

    /// The key pair of the first test vector of RFC 8032, section 7.1.
    #[test]
    fn keys_are_those_of_the_standard() {
        let seed = parse_hex("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60").unwrap();
        let public = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
        assert_eq!(Signer(SigningKey::from_bytes(&seed)).public().to_string(), public);
        assert_eq!(public.parse::<PublicKey>().unwrap().to_string(), public);
    }

    #[test]
    fn a_signature_is_of_one_key_and_of_one_text() {
        let (mine, yours) = (signer(1), signer(2));
        let sums = Signed::Sums("sums");
        let line = mine.sign(sums);
        assert_eq!(signer_of(&line, sums), Ok(mine.public()));
        assert!(signer_of(&line, Signed::Sums("sum")).unwrap_err().contains("17010"));
        let forged = line.replace(&mine.public().to_string(), &yours.public().to_string());
        assert!(signer_of(&forged, sums).unwrap_err().contains("17010"));
        // Every digit counts.
        for (at, digit) in line.char_indices().filter(|(_, digit)| digit.is_ascii_hexdigit()) {
            if at < SIGNATURE_WORD.len() {
                continue;
            }
            let mut other = line.clone();
            other.replace_range(at..=at, if digit == '0' { "1" } else { "0" });
            assert!(signer_of(&other, sums).unwrap_err().contains("17010"), "{other}");
        }
        for wrong in ["", "ed25519", "rsa 1 2", &line[..line.len() - 3]] {
            assert!(signer_of(wrong, sums).unwrap_err().contains("17010"), "{wrong:?}");
        }
    }

    #[test]
    fn a_key_that_signs_anything_is_none() {
        for weak in ["00".repeat(32), format!("01{}", "00".repeat(31))] {
            assert!(weak.parse::<PublicKey>().is_err(), "{weak}");
        }
    }

    #[test]
    fn nobody_sees_a_key() {
        assert_eq!(format!("{:?}", signer(1)), format!("Signer({})", signer(1).public()));
    }
}
