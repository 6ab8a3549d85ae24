//! The signatures of tokens (JWT). Core checks their claims.
//!
//! Invariant: a key is used only with its own algorithm, whatever a token's header says. Keys and URLs in a header are ignored.
//!
//! | module | job |
//! |---|---|
//! | `key_file`, `jwks` | keys from files and from URLs |
//! | `provider` | the algorithms |

pub mod jwks;
pub mod key_file;
mod provider;

use std::io;
use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tigerchat_core::edge::{Claims, TokenError, TokenRules, TokenVerifier};

use self::jwks::{KeySet, Source};
pub use self::provider::ALGORITHMS;

/// The most keys that one token is tried against, which bounds the work for a forged one.
const ATTEMPTS_MAX: usize = 32;
/// The most keys of other tenants, issuers or audiences that are tried, only to name the cause of a refusal.
const DIAGNOSES_MAX: usize = 2;

#[derive(Debug)]
pub struct Key {
    pub algorithm: Algorithm,
    pub kid: Option<String>,
    pub verifying: DecodingKey,
}

#[derive(Debug)]
enum Keys {
    Fixed(Arc<[Key]>),
    /// With the only algorithm that is accepted, if one is configured.
    Fetched(Arc<KeySet>, Option<Algorithm>),
}

/// The keys of all tenants.
#[derive(Debug, Default)]
pub struct Keyring(Vec<(Keys, Arc<TokenRules>)>);

impl Keyring {
    pub fn add_key(&mut self, key: Key, rules: TokenRules) {
        self.0.push((Keys::Fixed([key].into()), Arc::new(rules)));
    }

    /// A source that this keyring or `previous` has already keeps its cache and its thread.
    pub fn add_source(
        &mut self,
        source: Source,
        algorithm: Option<Algorithm>,
        rules: TokenRules,
        previous: &Self,
    ) {
        let known = self.sets().chain(previous.sets()).find(|set| set.source == source).cloned();
        let set = known.unwrap_or_else(|| Arc::new(KeySet::new(source)));
        self.0.push((Keys::Fetched(set, algorithm), Arc::new(rules)));
    }

    /// Starts fetching from the sources.
    pub fn start(&self) -> io::Result<()> {
        self.sets().try_for_each(KeySet::start)
    }

    /// The number of keys and sources.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    fn sets(&self) -> impl Iterator<Item = &Arc<KeySet>> {
        self.0.iter().filter_map(|(keys, _)| if let Keys::Fetched(set, _) = keys { Some(set) } else { None })
    }
}

impl Keys {
    fn may_have(&self, algorithm: Algorithm) -> bool {
        match self {
            Self::Fixed(keys) => keys.iter().any(|key| key.algorithm == algorithm),
            Self::Fetched(_, only) => {
                algorithm != Algorithm::HS256 && only.is_none_or(|only| only == algorithm)
            }
        }
    }

    fn current(&self) -> Arc<[Key]> {
        match self {
            Self::Fixed(keys) => Arc::clone(keys),
            Self::Fetched(set, _) => set.keys(),
        }
    }
}

/// A token in compact form, not yet verified.
struct Token<'a> {
    algorithm: Algorithm,
    kid: Option<String>,
    claims: Claims,
    message: &'a str,
    signature: &'a str,
}

impl<'a> Token<'a> {
    fn parse(token: &'a str) -> Result<Self, TokenError> {
        /// `jsonwebtoken::Header` cannot tell an unsupported algorithm from a malformed token.
        #[derive(Deserialize)]
        struct Fields {
            alg: String,
            kid: Option<String>,
            crit: Option<IgnoredAny>,
            #[serde(default)]
            typ: serde_json::Value,
        }
        let malformed =
            TokenError::Invalid("the token is not a signed JWT: three base64url parts, joined by dots");
        let decode = |part: &str| BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|_| malformed);
        let (message, signature) = token.rsplit_once('.').ok_or(malformed)?;
        let (header, payload) = message.split_once('.').ok_or(malformed)?;
        let Fields { alg, kid, crit, typ } =
            serde_json::from_slice(&decode(header)?).map_err(|_| malformed)?;
        // RFC 9864 gives EdDSA with this curve a name of its own.
        let name = if alg == "Ed25519" { "EdDSA" } else { &alg };
        let Some(&(_, algorithm)) = ALGORITHMS.iter().find(|(known, _)| *known == name) else {
            return Err(TokenError::Invalid("the token's `alg` must be EdDSA, ES256, RS256 or HS256"));
        };
        if crit.is_some() {
            return Err(TokenError::Invalid("the token's header has `crit`, and no extension is supported"));
        }
        let media_type = typ.as_str().unwrap_or_default().to_ascii_lowercase();
        if matches!(media_type.trim_start_matches("application/"), "logout+jwt" | "secevent+jwt") {
            return Err(TokenError::Invalid("the token's `typ` is that of an event, such as a logout"));
        }
        Ok(Self { algorithm, kid, claims: Claims::parse(&decode(payload)?)?, message, signature })
    }

    fn may_be_of(&self, key: &Key) -> bool {
        key.algorithm == self.algorithm && (key.kid.is_none() || self.kid.is_none() || key.kid == self.kid)
    }

    fn is_signed_by(&self, key: &Key) -> bool {
        provider::install();
        jsonwebtoken::crypto::verify(self.signature, self.message.as_bytes(), &key.verifying, key.algorithm)
            .unwrap_or(false)
    }
}

impl TokenVerifier for Keyring {
    fn verify(&self, token: &str) -> Result<(Claims, Arc<TokenRules>), TokenError> {
        let token = Token::parse(token)?;
        let fitting = || self.0.iter().filter(|(keys, _)| keys.may_have(token.algorithm));
        let is_meant = |rules: &TokenRules| rules.check_recipient(&token.claims).is_ok();
        let current: Vec<_> = fitting().map(|(keys, rules)| (keys.current(), rules)).collect();
        let all = current.iter().flat_map(|(keys, rules)| keys.iter().map(move |key| (key, *rules)));
        let mut candidates: Vec<_> = all.filter(|(key, _)| token.may_be_of(key)).collect();
        candidates.sort_by_key(|(key, _)| key.kid != token.kid);
        let (meant, others): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|(_, rules)| is_meant(rules));
        let mut attempts = meant.iter().take(ATTEMPTS_MAX).chain(others.iter().take(DIAGNOSES_MAX));
        if let Some((_, rules)) = attempts.find(|(key, _)| token.is_signed_by(key)) {
            return Ok((token.claims, Arc::clone(rules)));
        }
        let mut is_pending = false;
        for (keys, _) in fitting().filter(|(_, rules)| is_meant(rules)) {
            if let Keys::Fetched(set, _) = keys {
                is_pending |= set.look_for(token.kid.as_deref());
            }
        }
        Err(match meant.len() {
            _ if is_pending => TokenError::KeyPending,
            0 => TokenError::Invalid(
                "no configured key fits the token's `alg`, `kid`, `iss`, `aud` and `tenant`",
            ),
            1..=ATTEMPTS_MAX => {
                TokenError::Invalid("the token's signature does not match any configured key")
            }
            _ => TokenError::Invalid("the token fits too many keys: give it a `kid` or a `tenant`"),
        })
    }
}

/// Makes a token. The key must come from [`key_file::read`] with the same algorithm.
pub fn sign(
    algorithm: Algorithm,
    kid: Option<String>,
    key: &EncodingKey,
    claims: &serde_json::Value,
) -> String {
    provider::install();
    let mut header = Header::new(algorithm);
    header.kid = kid;
    jsonwebtoken::encode(&header, claims, key).expect("the key was checked when it was read")
}
