//! Signed tokens (JWT).

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::{BASE64URL_NOPAD, HEXLOWER_PERMISSIVE};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Serialize;
use serde_json::{Value, json};

/// The shortest secret that an edge accepts.
const SECRET_MIN: usize = 32;
/// The start of the line that `tigerchat init` and `tigerchat key make-signing` write.
const KEY_PREFIX: &str = "ed25519-secret";

/// Why a key cannot be used. No message quotes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignerError {
    /// The secret has fewer than 32 bytes.
    #[error("expected a secret of at least {SECRET_MIN} bytes")]
    ShortSecret,
    /// The text is not a supported private key.
    #[error(
        "expected an unencrypted PKCS #8 PEM key (Ed25519, P-256, or RSA of at least 2048 bits), or a key of \
         `tigerchat key make-signing`"
    )]
    NotKey,
    /// Signing failed.
    #[error("cannot sign: the operating system has no random numbers")]
    Signing,
}

/// What a token allows in a room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Right {
    /// Subscribing, history and presence.
    Read,
    /// Publishing, erasing and signals.
    Write,
    /// Creating and administering rooms.
    Manage,
}

/// The content of a token.
#[derive(Clone, Debug)]
#[must_use]
pub struct Claims {
    claims: Value,
    cap: BTreeMap<String, Vec<Right>>,
    lifetime: Duration,
}

impl Claims {
    /// A token for this user, which expires this long after it is minted.
    pub fn new(user: &str, lifetime: Duration) -> Self {
        Self { claims: json!({"sub": user}), cap: BTreeMap::new(), lifetime }
    }

    /// Limits the token to the rights of all such calls. A pattern is a room's name, or its start followed by `*`.
    pub fn allow(mut self, pattern: &str, rights: &[Right]) -> Self {
        self.cap.entry(pattern.into()).or_default().extend(rights);
        self
    }

    /// Makes a server token, which administers the tenant's rooms and may act as any user.
    pub fn server(self) -> Self {
        self.with("server", true.into())
    }

    /// Lets a server token carry global rooms, and so write as any user in every region.
    pub fn relay(self) -> Self {
        self.with("relay", true.into())
    }

    /// The audience that is configured for the key.
    pub fn audience(self, audience: &str) -> Self {
        self.with("aud", audience.into())
    }

    /// The issuer that is configured for the key.
    pub fn issuer(self, issuer: &str) -> Self {
        self.with("iss", issuer.into())
    }

    /// The name of the key's tenant, as a check.
    pub fn tenant(self, tenant: &str) -> Self {
        self.with("tenant", tenant.into())
    }

    fn with(mut self, name: &str, value: Value) -> Self {
        self.claims[name] = value;
        self
    }
}

enum Key {
    Secret(hmac::Key),
    Ed25519(Ed25519KeyPair),
    P256(EcdsaKeyPair),
    Rsa(RsaKeyPair),
}

/// A tenant's key, which mints tokens.
pub struct Signer {
    key: Key,
    id: Option<String>,
}

impl Signer {
    /// Signs with HS256. White space around the secret is ignored, as it is in an edge's key file.
    pub fn from_secret(secret: &str) -> Result<Self, SignerError> {
        let secret = Some(secret.trim())
            .filter(|secret| secret.len() >= SECRET_MIN)
            .ok_or(SignerError::ShortSecret)?;
        Ok(Self { key: Key::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())), id: None })
    }

    /// Signs with EdDSA, ES256 or RS256, as the key decides. It is a PKCS #8 PEM, or the text of a `token.key` that
    /// `tigerchat init` wrote.
    pub fn from_private_key(text: &str) -> Result<Self, SignerError> {
        let from_seed = || {
            let digits = text.lines().find_map(|line| line.trim().strip_prefix(KEY_PREFIX))?;
            let seed = HEXLOWER_PERMISSIVE.decode(digits.trim().as_bytes()).ok()?;
            Ed25519KeyPair::from_seed_unchecked(&seed).ok().map(Key::Ed25519)
        };
        let from_pem = || {
            let der = PrivateKeyDer::from_pem_slice(text.as_bytes()).ok()?;
            let (der, random) = (der.secret_der(), SystemRandom::new());
            let p256 =
                |_| EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der, &random).map(Key::P256);
            let rsa = |_| RsaKeyPair::from_pkcs8(der).map(Key::Rsa);
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map(Key::Ed25519).or_else(p256).or_else(rsa).ok()
        };
        Ok(Self { key: from_seed().or_else(from_pem).ok_or(SignerError::NotKey)?, id: None })
    }

    /// Names the key in each token's `kid`.
    #[must_use]
    pub fn key_id(self, id: &str) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// Makes a token that is valid from now on.
    pub fn mint(&self, claims: &Claims) -> Result<String, SignerError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // With milliseconds, so that a token from just after a revocation is valid.
        let seconds = |time: Duration| Value::from(time.as_millis() as f64 / 1000.0);
        let (mut header, mut body) = (json!({"alg": self.algorithm(), "typ": "JWT"}), claims.claims.clone());
        (body["iat"], body["exp"]) = (seconds(now), seconds(now.saturating_add(claims.lifetime)));
        if !claims.cap.is_empty() {
            body["cap"] = json!(claims.cap);
        }
        if let Some(id) = &self.id {
            header["kid"] = json!(id);
        }
        let signed = [header, body].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
        let signature = self.sign(signed.as_bytes()).map_err(|_| SignerError::Signing)?;
        Ok(format!("{signed}.{}", BASE64URL_NOPAD.encode(&signature)))
    }

    fn algorithm(&self) -> &'static str {
        match self.key {
            Key::Secret(_) => "HS256",
            Key::Ed25519(_) => "EdDSA",
            Key::P256(_) => "ES256",
            Key::Rsa(_) => "RS256",
        }
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, ring::error::Unspecified> {
        Ok(match &self.key {
            Key::Secret(key) => hmac::sign(key, message).as_ref().to_vec(),
            Key::Ed25519(key) => key.sign(message).as_ref().to_vec(),
            Key::P256(key) => key.sign(&SystemRandom::new(), message)?.as_ref().to_vec(),
            Key::Rsa(key) => {
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature)?;
                signature
            }
        })
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("algorithm", &self.algorithm()).finish_non_exhaustive()
    }
}
