//! The key files of tenants: PEM keys, Ed25519 keys as `tigerchat key` writes them, and HMAC secrets.
//!
//! Invariant: a file must fit the configured algorithm, so a public key is never taken for a secret. No error quotes a file.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use tigerchat_core::errors::ErrorCode;
use zeroize::Zeroizing;

use super::provider::PrivateKey;
use crate::crypto::keys::{self, KeyError};
use crate::crypto::signing::{PublicKey, Signer};
use crate::error::numbered;
use crate::input::text::{self, TextError};

const FILE_MAX: u64 = 1 << 20;
/// RFC 7518 requires a secret as long as the hash.
const SECRET_MIN: usize = 32;

/// What precedes the key in a DER `SubjectPublicKeyInfo` (RFC 8410, RFC 5480).
const ED25519_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const P256_PREFIX: &[u8] =
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";
/// The algorithm identifiers of P-256 and RSA.
const P256: &[u8] = P256_PREFIX.split_at(23).0.split_at(2).1;
const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 3;
const OCTET_STRING: u8 = 4;

/// What a file holds, by the first of these marks that it has.
const CONTENTS: [(&str, &str); 9] = [
    ("\"kty\"", "a JWK or JWKS: set `jwks_url` to where the issuer publishes it, in place of `key_file`"),
    ("ENCRYPTED", "an encrypted private key: decrypt it with `openssl pkey`"),
    ("BEGIN OPENSSH", "an OpenSSH key"),
    ("ssh-", "an OpenSSH key"),
    ("CERTIFICATE REQUEST", "a certificate request"),
    (
        "BEGIN CERTIFICATE",
        "a certificate that is damaged, or has a key of another type or size: check `algorithm`",
    ),
    ("PRIVATE KEY", "a private key that is damaged, or of another type or size: check `algorithm`"),
    ("PUBLIC KEY", "a public key that is damaged, or of another type or size: check `algorithm`"),
    ("ed25519-secret", "an Ed25519 secret key: check `algorithm`"),
];

#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("{}", numbered(ErrorCode::TokenKeyInvalid, format_args!("{}: {}", .0.display(), .1)))]
    Invalid(PathBuf, Cause),
    #[error(transparent)]
    Exposed(KeyError),
}

#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error("cannot read it: {0}")]
    Unreadable(io::Error),
    #[error("expected a key file, found more than {FILE_MAX} bytes")]
    TooLarge,
    #[error("{0}")]
    Text(TextError),
    #[error(
        "expected an HS256 secret: one line of at least {SECRET_MIN} bytes, such as `openssl rand -hex 32` prints"
    )]
    NotSecret,
    #[error("expected an HS256 secret, found a key of another algorithm: correct `algorithm`")]
    KeyAsSecret,
    #[error("expected {0}, as a PEM public key, private key or certificate, found {1}")]
    NotKey(&'static str, &'static str),
    #[error("expected one key, found several: give each its own file and table")]
    Several,
    #[error("expected PEM certificates of the authorities to trust")]
    NoCertificate,
}

impl Cause {
    pub(super) fn of(self, path: &Path) -> KeyFileError {
        KeyFileError::Invalid(path.into(), self)
    }
}

pub struct KeyFile {
    pub verifying: DecodingKey,
    /// Absent if the file has only a public key.
    pub signing: Option<EncodingKey>,
}

pub fn read(path: &Path, algorithm: Algorithm) -> Result<KeyFile, KeyFileError> {
    let (text, mode) = read_text(path)?;
    let key = parse(&text, algorithm).map_err(|cause| cause.of(path))?;
    if key.signing.is_some() && keys::is_exposed(mode) {
        return Err(KeyFileError::Exposed(KeyError::Exposed { path: path.into(), mode }));
    }
    Ok(key)
}

/// The text of a file without blank lines and without blanks around its lines, and the file's mode.
pub fn read_text(path: &Path) -> Result<(Zeroizing<String>, u32), KeyFileError> {
    let mut bytes = Zeroizing::new(Vec::new());
    let mode = File::open(path).and_then(|file| {
        (&file).take(FILE_MAX + 1).read_to_end(&mut bytes)?;
        Ok(file.metadata()?.permissions().mode() & 0o777)
    });
    let mode = mode.map_err(|error| Cause::Unreadable(error).of(path))?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(Cause::TooLarge.of(path));
    }
    let text = Zeroizing::new(text::decode(&bytes).map_err(|error| Cause::Text(error).of(path))?);
    let lines: Vec<&str> = text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect();
    Ok((Zeroizing::new(lines.join("\n")), mode))
}

fn parse(text: &str, algorithm: Algorithm) -> Result<KeyFile, Cause> {
    let expected = match algorithm {
        Algorithm::HS256 => return secret(text),
        Algorithm::EdDSA => "an Ed25519 key",
        Algorithm::ES256 => "a P-256 key",
        _ => "an RSA key of at least 2048 bits",
    };
    if ["PUBLIC KEY", "PRIVATE KEY"]
        .iter()
        .any(|mark| text.lines().filter(|line| line.contains("BEGIN") && line.contains(mark)).count() > 1)
    {
        return Err(Cause::Several);
    }
    let public = || Some(KeyFile { verifying: public_key(text, algorithm)?, signing: None });
    let other = if text.is_empty() { "an empty file" } else { "text without a PEM key" };
    let found = CONTENTS.iter().find(|(mark, _)| text.contains(mark)).map_or(other, |(_, what)| what);
    private_key(text, algorithm).or_else(public).ok_or(Cause::NotKey(expected, found))
}

/// A public key from the configuration itself, where a private key or a secret has no place.
pub fn parse_public(text: &str, algorithm: Algorithm) -> Option<DecodingKey> {
    let lines: Vec<&str> = text.trim().lines().map(str::trim).collect();
    let key = parse(&lines.join("\n"), algorithm).ok()?;
    key.signing.is_none().then_some(key.verifying)
}

/// The public key as PEM, which unlike bare digits cannot be taken for a private one. A secret has none.
pub fn public_text(key: &DecodingKey, algorithm: Algorithm) -> Option<String> {
    let key = key.try_get_as_bytes().ok()?;
    let der = match algorithm {
        Algorithm::HS256 => return None,
        Algorithm::EdDSA => [ED25519_PREFIX, key].concat(),
        Algorithm::ES256 => [P256_PREFIX, key].concat(),
        _ => tagged(SEQUENCE, &[RSA, &tagged(BIT_STRING, &[&[0], key])]),
    };
    let lines: String = der.chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    Some(format!("-----BEGIN PUBLIC KEY-----\n{lines}-----END PUBLIC KEY-----\n"))
}

fn secret(text: &str) -> Result<KeyFile, Cause> {
    if text.contains("-----BEGIN") || text.contains("\"kty\"") || Signer::parse(text).is_some() {
        return Err(Cause::KeyAsSecret);
    }
    let secret =
        Some(text.as_bytes()).filter(|secret| secret.len() >= SECRET_MIN && !secret.contains(&b'\n'));
    let keys = secret
        .and_then(|secret| DecodingKey::from_secret(secret).ok().zip(EncodingKey::from_secret(secret).ok()));
    keys.map(|(verifying, signing)| KeyFile { verifying, signing: Some(signing) }).ok_or(Cause::NotSecret)
}

fn private_key(text: &str, algorithm: Algorithm) -> Option<KeyFile> {
    let from_pem = || {
        Some(Zeroizing::new(match PrivateKeyDer::from_pem_slice(text.as_bytes()).ok()? {
            // PKCS #8 is a version, the algorithm and the SEC 1 key (RFC 5915).
            PrivateKeyDer::Sec1(key) => tagged(
                SEQUENCE,
                &[&[2, 1, 0], P256, &Zeroizing::new(tagged(OCTET_STRING, &[key.secret_sec1_der()]))],
            ),
            key => key.secret_der().to_vec(),
        }))
    };
    let der =
        from_pem().or_else(|| Some(Signer::parse(text).filter(|_| text.contains("secret"))?.to_pkcs8()))?;
    let signing = match algorithm {
        Algorithm::EdDSA => EncodingKey::from_ed_der(&der),
        Algorithm::ES256 => EncodingKey::from_ec_der(&der),
        _ => EncodingKey::from_rsa_der(&der),
    };
    Some(KeyFile { verifying: PrivateKey::new(algorithm, &signing).ok()?.public()?, signing: Some(signing) })
}

/// A DER value.
fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length = parts.iter().map(|part| part.len()).sum::<usize>();
    let digits = &length.to_be_bytes()[length.max(1).leading_zeros() as usize / 8..];
    let head = [tag, 0x80 | digits.len() as u8];
    [&[&head[..1 + usize::from(length >= 0x80)], digits], parts].concat().concat()
}

/// The `SubjectPublicKeyInfo` of a public key, a PKCS #1 public key, or the first certificate, which is not validated.
fn public_key_info(text: &str) -> Option<Vec<u8>> {
    let section = |text: &str| SubjectPublicKeyInfoDer::from_pem_slice(text.as_bytes()).ok();
    if let Some(info) = section(text) {
        return Some(info.to_vec());
    }
    if let Some(key) = section(&text.replace("RSA PUBLIC KEY", "PUBLIC KEY")) {
        return Some(tagged(SEQUENCE, &[RSA, &tagged(BIT_STRING, &[&[0], &key])]));
    }
    let mut parsed = rustls::RootCertStore::empty();
    parsed.add(CertificateDer::from_pem_slice(text.as_bytes()).ok()?).ok()?;
    Some(tagged(SEQUENCE, &[&parsed.roots.first()?.subject_public_key_info]))
}

fn public_key(text: &str, algorithm: Algorithm) -> Option<DecodingKey> {
    if let (Algorithm::EdDSA, Ok(key)) = (algorithm, text.parse::<PublicKey>()) {
        return Some(DecodingKey::from_ed_der(&key.to_bytes()));
    }
    let der = public_key_info(text)?;
    match algorithm {
        Algorithm::EdDSA => {
            der.strip_prefix(ED25519_PREFIX).filter(|key| key.len() == 32).map(DecodingKey::from_ed_der)
        }
        Algorithm::ES256 => {
            der.strip_prefix(P256_PREFIX).filter(|key| key.len() == 65).map(DecodingKey::from_ec_der)
        }
        _ => {
            let [0x30, 0x82, _, _, rest @ ..] = &der[..] else { return None };
            let [BIT_STRING, 0x82, high, low, 0, key @ ..] = rest.strip_prefix(RSA)? else { return None };
            let is_complete = usize::from(u16::from_be_bytes([*high, *low])) == key.len() + 1;
            (is_complete && key.len() > 2048 / 8 + 8).then(|| DecodingKey::from_rsa_der(key))
        }
    }
}
