//! What authenticates the users of the configured tenants: signing keys and static tokens, read from their files.

use std::collections::BTreeMap;

use tigerchat_core::edge::TokenEntry;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::jwt::jwks::{self, Source};
use tigerchat_runtime::crypto::jwt::{Key, Keyring, key_file};
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::outbound::{Route, Url};

use super::tenants::{KeySource, Tenant, TenantKey};
use super::{Config, ConfigError, Origin};
use crate::static_tokens::read_tokens;

/// What tells two keys apart.
#[derive(PartialEq)]
enum Identity<'a> {
    Key(Digest),
    Url(&'a Url),
}

impl Tenant {
    /// Whether a key of the file does not apply, because the directory has it or has withdrawn it.
    pub(super) fn is_superseded(&self, key: &TenantKey) -> Result<bool, Failure> {
        let may_be = key.origin != Origin::Directory && !self.superseded.is_empty();
        Ok(may_be && key.digest()?.is_some_and(|digest| self.superseded.contains(&digest)))
    }
}

impl Config {
    /// The tenant with this name or id.
    pub fn tenant(&self, name: &str) -> Result<&Tenant, ConfigError> {
        let is_named = |tenant: &&Tenant| tenant.name == name || name.parse() == Ok(tenant.id.0);
        self.tenants.iter().find(is_named).ok_or_else(|| {
            let names: Vec<&str> = self.tenants.iter().map(|tenant| tenant.name.as_str()).collect();
            let cause = format!("expected one of the tenants ({}), found {name:?}", names.join(", "));
            Origin::Flag.error(ErrorCode::TenantUnknown, cause)
        })
    }

    /// The static tokens of all tenants.
    pub fn static_tokens(&self) -> Result<Vec<TokenEntry>, Failure> {
        let of_edge = self.values.path("edge.tokens_file").map(|path| (TenantId(1), path));
        let of_tenants =
            self.tenants.iter().filter_map(|tenant| Some((tenant.id, tenant.tokens_file.clone()?)));
        let (mut all, mut seen) = (Vec::new(), BTreeMap::new());
        for (tenant, path) in of_edge.into_iter().chain(of_tenants) {
            for entry in read_tokens(&path)? {
                let owner = (tenant, entry.user.clone());
                let (first_owner, first_path) =
                    seen.entry(entry.digest).or_insert((owner.clone(), path.clone()));
                if *first_owner != owner {
                    let cause = format!(
                        "the token of {} is also in {}, for another user or tenant: give each a separate token",
                        entry.user,
                        first_path.display()
                    );
                    return Err(Origin::file(&path).error(ErrorCode::TokensInvalid, cause).into());
                }
                all.push(TokenEntry { tenant, ..entry });
            }
        }
        Ok(all)
    }

    /// The keys of all tenants. Key sets that `previous` has fetched are kept.
    pub fn keyring(&self, previous: &Keyring) -> Result<Keyring, Failure> {
        let (mut keyring, mut seen) = (Keyring::default(), Vec::<(Identity<'_>, &TenantKey)>::new());
        let (copies, others): (Vec<_>, Vec<_>) = self.tenants.iter().partition(|tenant| tenant.is_copy);
        let tenants = others.into_iter().chain(copies);
        for (tenant, key) in tenants.flat_map(|tenant| tenant.keys.iter().map(move |key| (tenant, key))) {
            if tenant.is_superseded(key)? {
                continue;
            }
            // A copy may be older than this file, which has given its key to another tenant.
            let mut admit = |identity| {
                let mut twins = seen.iter().filter(|(other, _)| *other == identity);
                let checked = twins.try_for_each(|(_, other)| check_distinct(key, other));
                seen.push((identity, key));
                if tenant.is_copy { Ok(checked.is_ok()) } else { checked.map(|()| true) }
            };
            let (keys, &algorithm, kid) = match &key.source {
                KeySource::File { path, algorithm, kid } => {
                    (key_file::read(path, *algorithm)?.keys, algorithm, kid)
                }
                KeySource::Public { keys, algorithm, kid } => (keys.clone(), algorithm, kid),
                KeySource::Jwks { url, algorithm, refresh, ca_file, .. } => {
                    let authorities = ca_file.as_deref().map(jwks::read_authorities).transpose()?;
                    let source = Source { route: Route::new(url.clone(), authorities), refresh: *refresh };
                    if admit(Identity::Url(url))? {
                        keyring.add_source(&key.name, source, *algorithm, key.rules.clone(), previous);
                    }
                    continue;
                }
            };
            let keys = with_kid(keys, kid.as_ref()).ok_or_else(|| {
                let cause =
                    format!("tenants.{}.keys.{}.kid: the key set has no such key", tenant.name, key.name);
                key.origin.error(ErrorCode::TokenKeyInvalid, cause)
            })?;
            if keys.iter().try_fold(true, |all, it| admit(Identity::Key(it.digest)).map(|one| all && one))? {
                keyring.add_keys(&key.name, keys, algorithm, key.rules.clone());
            }
        }
        Ok(keyring)
    }

    /// A tenant whose id changed would see the rooms of another, or lose its own.
    pub(super) fn check_tenant_ids(&self, new: &Self) -> Result<(), ConfigError> {
        let is_moved =
            |new: &&Tenant| self.tenants.iter().any(|old| old.name == new.name && old.id != new.id);
        new.tenants.iter().find(is_moved).map_or(Ok(()), |Tenant { name, origin, .. }| {
            let cause = format!("tenants.{name}.id cannot change: the tenant's rooms are stored under it");
            Err(origin.error(ErrorCode::ConfigConflict, cause))
        })
    }
}

/// A configured id names a key that has none, and selects among those of a set.
fn with_kid(mut keys: Vec<Key>, kid: Option<&String>) -> Option<Vec<Key>> {
    keys.retain_mut(|key| kid.is_none_or(|kid| key.kid.get_or_insert_with(|| kid.clone()) == kid));
    Some(keys).filter(|keys| !keys.is_empty())
}

/// Two tenants may share a key only if the issuer or the audience of a token tells which one it is for.
fn check_distinct(key: &TenantKey, other: &TenantKey) -> Result<(), ConfigError> {
    let (ours, theirs) = (&key.rules, &other.rules);
    let issuers_differ = ours.issuer.as_ref().zip(theirs.issuer.as_ref()).is_some_and(|(a, b)| a != b);
    let audiences_differ = ours.audiences().all(|one| theirs.audiences().all(|other| one != other));
    if ours.tenant == theirs.tenant || issuers_differ || audiences_differ {
        return Ok(());
    }
    let cause = format!(
        "tenants {} and {} have the same key: give each its own key, audience or issuer",
        theirs.tenant_name, ours.tenant_name
    );
    Err(key.origin.error(ErrorCode::ConfigConflict, cause))
}
