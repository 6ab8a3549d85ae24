//! The claims of a signed token (RFC 7519), and the rules that they must meet.
//!
//! Invariant: the key that verified a token decides its tenant. No claim can choose another.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::cap::Cap;
use super::condition::{ClaimCondition, find};
use super::user::{Grant, Validity};
use crate::chat::check_new_user_name;
use crate::edge::api::Refusal;
use crate::errors::ErrorCode;
use crate::types::TenantId;

/// The longest lifetime that any rules allow, and so the time for which a revocation matters.
pub const TOKEN_LIFETIME_MAX: Duration = Duration::from_secs(30 * 86_400);
/// How far the issuer's clock may be ahead of the edge's, in milliseconds. It never extends `exp`.
const LEEWAY_MS: u64 = 5_000;
/// The audience of a key that has none configured.
const AUDIENCE: &str = "tigerchat";
/// The claims that no standard reserves, so that an issuer may use their names for something else.
const PRIVATE_CLAIMS: [&str; 3] = ["tenant", "cap", "server"];
const KEY_RETRY: Duration = Duration::from_secs(1);

/// The check of a token's signature, which the IO layer supplies. It must not block.
pub trait TokenVerifier: Debug + Send + Sync {
    /// Returns the token's claims, and the rules of the key that signed it.
    fn verify(&self, token: &str) -> Result<(Claims, Arc<TokenRules>), TokenError>;

    /// Whether it still has a key that it, or a verifier before it, has named with [`Claims::signed_by`].
    fn has_key(&self, _key: TokenKeyId) -> bool {
        true
    }
}

/// A verifier's name for a key. The edge only hands it back.
pub type TokenKeyId = [u64; 2];

/// Why a [`TokenVerifier`] refuses a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenError {
    /// The cause is shown to the client.
    Invalid(&'static str),
    /// The token names a key that is being fetched.
    KeyPending,
}

impl From<TokenError> for Refusal {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Invalid(cause) => Self::because(ErrorCode::Unauthenticated, cause),
            TokenError::KeyPending => Self::after(ErrorCode::SigningKeyPending, KEY_RETRY),
        }
    }
}

/// What the tokens of one key must state, and what they grant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenRules {
    pub tenant: TenantId,
    /// A token's `tenant` claim, if it has one, must be this name.
    pub tenant_name: String,
    /// The required `iss`.
    pub issuer: Option<String>,
    /// The required `aud`. Without one, a token may omit `aud` or name `tigerchat`.
    pub audience: Option<String>,
    /// The longest time from `iat` to `exp`. At most [`TOKEN_LIFETIME_MAX`] is effective.
    pub max_lifetime: Duration,
    /// The rights of a user's token that has no `cap`. Without it, such a token has all rights.
    pub default_cap: Option<Arc<Cap>>,
    /// Whether tokens may have the claim `"server":true`.
    pub server_tokens: bool,
    /// The claim that has the user's name, in place of `sub`.
    pub user_claim: Option<String>,
    /// Precedes the name in each token, to keep the users of different issuers apart.
    pub user_prefix: String,
    /// Audiences that are accepted besides `audience`.
    pub other_audiences: Vec<String>,
    /// A token must meet all of these.
    pub required_claims: Vec<ClaimCondition>,
    /// A token must meet none of these.
    pub refused_claims: Vec<ClaimCondition>,
    /// The names under which [`Claims::parse_for`] reads `tenant`, `cap` and `server`.
    pub claim_names: [String; 3],
    /// How far the issuer sets `iat` back.
    pub iat_offset: Duration,
}

impl TokenRules {
    /// Rules that allow a lifetime of a day, and no server tokens.
    #[must_use]
    pub fn new(tenant: TenantId, tenant_name: &str) -> Self {
        Self {
            tenant,
            tenant_name: tenant_name.into(),
            issuer: None,
            audience: None,
            max_lifetime: Duration::from_secs(86_400),
            default_cap: None,
            server_tokens: false,
            user_claim: None,
            user_prefix: String::new(),
            other_audiences: Vec::new(),
            required_claims: Vec::new(),
            refused_claims: Vec::new(),
            claim_names: PRIVATE_CLAIMS.map(String::from),
            iat_offset: Duration::ZERO,
        }
    }

    /// The audiences of which a token's `aud` must have one.
    pub fn audiences(&self) -> impl Iterator<Item = &str> {
        let first = self.audience.as_deref().unwrap_or(AUDIENCE);
        [first].into_iter().chain(self.other_audiences.iter().map(String::as_str))
    }

    /// Checks a token's tenant, issuer, audience and further claims. A verifier uses it to choose among keys.
    pub fn check_recipient(&self, claims: &Claims) -> Result<(), TokenError> {
        let is_ours = |one: &String| self.audiences().any(|ours| ours == one);
        let has_audience = match &claims.audiences {
            Some(all) => all.iter().any(is_ours),
            // Cognito's access tokens name only their client.
            None => self.audience.is_none() || claims.client.as_ref().is_some_and(is_ours),
        };
        if claims.tenant.as_ref().is_some_and(|name| *name != self.tenant_name) {
            Err(TokenError::Invalid("the token's `tenant` is not the tenant of its signing key"))
        } else if self.issuer.is_some() && self.issuer != claims.issuer {
            Err(TokenError::Invalid("the token's `iss` is not the configured issuer"))
        } else if !has_audience {
            Err(TokenError::Invalid(
                "the token's `aud` lacks the configured audience (by default `tigerchat`), or else its `client_id` does",
            ))
        } else if !self.required_claims.iter().all(|it| it.is_met_by(&claims.json)) {
            Err(TokenError::Invalid("the token lacks a value that is configured in required_claims"))
        } else if self.refused_claims.iter().any(|it| it.is_met_by(&claims.json)) {
            Err(TokenError::Invalid("the token has a value that is configured in refused_claims"))
        } else {
            Ok(())
        }
    }
}

/// The claims that the edge reads. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    subject: String,
    /// All claims, because only the key that has signed them says which one names the user.
    json: Arc<[u8]>,
    key: Option<TokenKeyId>,
    client: Option<String>,
    issuer: Option<String>,
    audiences: Option<Vec<String>>,
    tenant: Option<String>,
    expires: u64,
    issued: Option<u64>,
    not_before: Option<u64>,
    cap: Option<Arc<Cap>>,
    is_server: bool,
}

#[derive(Deserialize)]
struct RawClaims<'a> {
    #[serde(borrow)]
    sub: Option<&'a RawValue>,
    iss: Option<&'a RawValue>,
    aud: Option<&'a RawValue>,
    tenant: Option<&'a RawValue>,
    exp: Option<&'a RawValue>,
    iat: Option<&'a RawValue>,
    nbf: Option<&'a RawValue>,
    cap: Option<&'a RawValue>,
    server: Option<&'a RawValue>,
    events: Option<&'a RawValue>,
    client_id: Option<&'a RawValue>,
}

impl Claims {
    /// Parses a token's payload. Unknown claims are ignored, and one that is null counts as absent.
    pub fn parse(json: &[u8]) -> Result<Self, TokenError> {
        Self::parse_object(json, PRIVATE_CLAIMS).map_err(TokenError::Invalid)
    }

    /// Like [`Self::parse`], with the names of [`TokenRules::claim_names`].
    pub fn parse_for(json: &[u8], rules: &TokenRules) -> Result<Self, TokenError> {
        Self::parse_object(json, rules.claim_names.each_ref().map(String::as_str))
            .map_err(TokenError::Invalid)
    }

    /// Names the key that has verified the token, so that its connections can end with that key.
    #[must_use]
    pub fn signed_by(self, key: TokenKeyId) -> Self {
        Self { key: Some(key), ..self }
    }

    /// The token's `iss`.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        self.issuer.as_deref()
    }

    /// Whether the token has an `aud`.
    #[must_use]
    pub fn has_audience(&self) -> bool {
        self.audiences.is_some()
    }

    fn parse_object(json: &[u8], names: [&str; 3]) -> Result<Self, &'static str> {
        let raw = serde_json::from_slice(json).ok().filter(|_| json.trim_ascii_start().starts_with(b"{"));
        let raw: RawClaims<'_> = raw.ok_or("the token's payload is not a JSON object with unique claims")?;
        // An identity provider signs these (RFC 8417) with the key and audience of its ID tokens.
        if raw.events.is_some_and(|events| events.get().starts_with('{')) {
            return Err("the token has `events`: it reports an event, such as a logout, and is no login");
        }
        let [tenant, cap, server] = if names == PRIVATE_CLAIMS {
            [raw.tenant, raw.cap, raw.server]
        } else {
            names.map(|it| find(json, it))
        };
        let audiences = typed(raw.aud, "").map(|one| one.map(|one| alloc::vec![one]));
        let audiences =
            audiences.or_else(|_| typed(raw.aud, "`aud` must be a string or a list of strings"))?;
        let patterns: Option<BTreeMap<String, Vec<String>>> =
            typed(cap, "`cap` must be an object from room patterns to lists of rights")?;
        let cap = patterns.map(|patterns| {
            let mut cap = Cap::default();
            patterns
                .iter()
                .try_for_each(|(pattern, rights)| cap.grant(pattern, rights))
                .map(|()| Arc::new(cap))
        });
        Ok(Self {
            subject: typed(raw.sub, "`sub` must be a string")?.ok_or("the token has no `sub`")?,
            json: json.into(),
            key: None,
            client: typed(raw.client_id, "").unwrap_or_default(),
            issuer: typed(raw.iss, "`iss` must be a string")?,
            audiences,
            tenant: typed(tenant, "`tenant` must be a tenant's name")?,
            expires: time(raw.exp)?.ok_or("the token has no `exp`")?,
            issued: time(raw.iat)?,
            not_before: time(raw.nbf)?,
            cap: cap.transpose().map_err(super::InvalidCap::cause)?,
            is_server: typed(server, "`server` must be true or false")?.unwrap_or(false),
        })
    }

    /// The time of issue that `iat` stands for. If the offset leads into the future, this `iat` was not set back.
    fn issued(&self, rules: &TokenRules, now: u64) -> Option<u64> {
        let corrected = self.issued?.saturating_add(u64::try_from(rules.iat_offset.as_millis()).unwrap_or(0));
        if corrected <= now.saturating_add(LEEWAY_MS) { Some(corrected) } else { self.issued }
    }

    /// The checks that depend on the time. Returns the earliest time at which the token may have been issued.
    pub(super) fn check_times(&self, rules: &TokenRules, now: u64) -> Result<u64, Refusal> {
        if self.expires <= now {
            return Err(ErrorCode::TokenExpired.into());
        }
        let latest = now.saturating_add(LEEWAY_MS);
        if self.issued.max(self.not_before).is_some_and(|time| time > latest) {
            return Err(invalid("the token's `iat` or `nbf` is in the future; check the issuer's clock"));
        }
        let lifetime = u64::try_from(rules.max_lifetime.min(TOKEN_LIFETIME_MAX).as_millis()).unwrap_or(0);
        // Issuers may read the clock twice and round down, so the leeway applies here too.
        let earliest = self.expires.saturating_sub(lifetime + LEEWAY_MS);
        if self.issued(rules, now).unwrap_or(now) < earliest {
            return Err(invalid(
                "the token's lifetime exceeds the configured maximum; `exp` is in Unix seconds",
            ));
        }
        Ok(earliest)
    }

    /// The name of the token's user.
    fn user(&self, rules: &TokenRules) -> Result<String, &'static str> {
        let other = rules.user_claim.as_deref().map(|claim| self.text(claim)).transpose()?;
        // OpenID Connect's subjects are ASCII, so no other has this sign.
        let is_spaced = rules.issuer.is_some() && self.subject.is_ascii() && self.subject.contains(' ');
        let other = other.or_else(|| is_spaced.then(|| self.subject.replace(' ', "␣")));
        let name = other.as_ref().unwrap_or(&self.subject);
        // The prefix must not make an empty name valid.
        let user = if name.is_empty() { String::new() } else { [&*rules.user_prefix, name].concat() };
        check_new_user_name(&user).map(|()| user)
    }

    fn text(&self, claim: &str) -> Result<String, &'static str> {
        // Many providers let a user enter any address.
        let is_false = |json: &RawValue| json.get().trim_matches('"') == "false";
        if claim == "email" && find(&self.json, "email_verified").is_some_and(is_false) {
            return Err("the token's `email` names its user, and `email_verified` is false");
        }
        typed(find(&self.json, claim), "the claim that is configured as user_claim must be a string")?
            .ok_or("the token lacks the claim that is configured as user_claim")
    }

    /// Checks verified claims at the time `now`, in Unix milliseconds.
    pub(crate) fn check(self, rules: &TokenRules, now: u64) -> Result<Grant, Refusal> {
        rules.check_recipient(&self)?;
        let earliest = self.check_times(rules, now)?;
        if self.is_server && !rules.server_tokens {
            return Err(invalid("the token's signing key is not configured with server_tokens = true"));
        }
        let subject = self.user(rules).map_err(invalid)?.into();
        let default_cap = rules.default_cap.clone().filter(|_| !self.is_server);
        let (issued, states_issue) = (self.issued(rules, now).unwrap_or(earliest), self.issued.is_some());
        let validity = Some(Validity { issued, states_issue, expires: self.expires });
        let cap = self.cap.or(default_cap);
        let is_relay = self.is_server && find(&self.json, "relay").is_some_and(|json| json.get() == "true");
        Ok(Grant { subject, is_server: self.is_server, is_relay, cap, validity, key: self.key })
    }
}

fn invalid(cause: &'static str) -> Refusal {
    TokenError::Invalid(cause).into()
}

fn typed<T: DeserializeOwned>(
    claim: Option<&RawValue>,
    cause: &'static str,
) -> Result<Option<T>, &'static str> {
    claim.map(|json| serde_json::from_str(json.get()).map_err(|_| cause)).transpose()
}

/// Converts Unix seconds, with an optional fraction, to milliseconds.
fn time(claim: Option<&RawValue>) -> Result<Option<u64>, &'static str> {
    let parse = |json: &str| {
        // Java writes a double as 1.7982E9.
        let (mantissa, exponent) = json.split_once(['e', 'E']).unwrap_or((json, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let places = usize::from(exponent.parse::<u8>().ok()?) + 3;
        let fraction = fraction.chars().chain(core::iter::repeat('0')).take(places);
        let mut digits = whole.chars().chain(fraction);
        digits.try_fold(0_u64, |sum, digit| sum.checked_mul(10)?.checked_add(digit.to_digit(10)?.into()))
    };
    claim
        .map(|json| parse(json.get()).ok_or("`exp`, `iat` and `nbf` must be numbers of Unix seconds"))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds_in_any_json_spelling() {
        let expiry = |json: &str| {
            Claims::parse(alloc::format!(r#"{{"sub":"a","exp":{json}}}"#).as_bytes())
                .ok()
                .map(|it| it.expires)
        };
        for json in ["1798200000.25", "1798200000.2509", "1.79820000025E9", "1.79820000025e+9"] {
            assert_eq!(expiry(json), Some(1_798_200_000_250), "{json}");
        }
        for json in ["-1", "\"1798200000\"", "1e99", "true", "null", "[1.5]", "99999999999999999999"] {
            assert_eq!(expiry(json), None, "{json}");
        }
    }
}
