//! The source of a service's tokens. Files are read for each token, so replacing one needs no restart.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use data_encoding::{BASE64URL_NOPAD, HEXLOWER_PERMISSIVE};
use ring::rand::{self, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

use crate::{Code, Result, text};

/// The first word of a file of `tigerchat key make-signing`.
const KEY_LABEL: &str = "ed25519-secret";

#[derive(Debug)]
pub(crate) enum Credentials {
    Key {
        path: PathBuf,
        claims: Value,
        lifetime: Duration,
    },
    TokenFile(PathBuf),
    /// A token of `tigerchat dev`, which is no secret.
    Demo(&'static str),
}

impl Credentials {
    pub(crate) fn token(&self) -> Result<String> {
        match self {
            Self::Key { path, claims, lifetime } => Ok(sign(&read_key(path)?, claims.clone(), *lifetime)),
            Self::TokenFile(path) => {
                let token = text::read_secret(path, Code::TokensInvalid)?;
                if token.split_whitespace().count() != 1 {
                    return Err(Code::TokensInvalid
                        .error("expected one token and nothing else")
                        .at(path.display()));
                }
                Ok(token)
            }
            Self::Demo(token) => Ok((*token).into()),
        }
    }
}

/// The text of a new key file, and its public key.
pub fn generate_key() -> (String, String) {
    let seed: [u8; 32] = random();
    let key = Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed");
    let hex = |bytes: &[u8]| HEXLOWER_PERMISSIVE.encode(bytes);
    (format!("{KEY_LABEL} {}\n", hex(&seed)), hex(key.public_key().as_ref()))
}

pub fn random<const N: usize>() -> [u8; N] {
    rand::generate(&SystemRandom::new()).expect("the system has entropy").expose()
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn read_key(path: &Path) -> Result<Ed25519KeyPair> {
    let expected = "expected a private Ed25519 key, from `init` or `openssl genpkey -algorithm ed25519`";
    parse_key(&text::read_secret(path, Code::TokenKeyInvalid)?)
        .ok_or_else(|| Code::TokenKeyInvalid.error(expected).at(path.display()))
}

fn parse_key(text: &str) -> Option<Ed25519KeyPair> {
    if let Some(digits) = text.strip_prefix(KEY_LABEL) {
        let seed = HEXLOWER_PERMISSIVE.decode(digits.trim().as_bytes()).ok()?;
        return Ed25519KeyPair::from_seed_unchecked(&seed).ok();
    }
    let der = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).ok()?;
    Ed25519KeyPair::from_pkcs8_maybe_unchecked(der.secret_pkcs8_der()).ok()
}

fn sign(key: &Ed25519KeyPair, mut claims: Value, lifetime: Duration) -> String {
    // A cluster whose clock is behind would refuse a token that is issued now.
    let issued = unix_time().saturating_sub(lifetime / 10).as_secs();
    (claims["iat"], claims["exp"]) = (issued.into(), (issued + lifetime.as_secs()).into());
    let parts = [r#"{"alg":"EdDSA","typ":"JWT"}"#, &claims.to_string()];
    let signed = parts.map(|part| BASE64URL_NOPAD.encode(part.as_bytes())).join(".");
    format!("{signed}.{}", BASE64URL_NOPAD.encode(key.sign(signed.as_bytes()).as_ref()))
}
