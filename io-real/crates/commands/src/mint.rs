//! `tigerchat token --config`: a signed token, made with a key of the configuration.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::check_new_user_name;
use tigerchat_core::edge::{Cap, TokenRules};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_node::config::settings::show_duration;
use tigerchat_node::config::tenants::{self, KeySource, TenantKey};
use tigerchat_node::config::{Config, ConfigError, Origin, Overrides};
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::jwt::key_file::{self, KeyFile};
use tigerchat_runtime::crypto::jwt::{self};
use tigerchat_runtime::error::Failure;

use crate::cli::{self, Signed};

const LIFETIME: Duration = Duration::from_secs(3_600);

pub(crate) fn run(args: &cli::Token, path: &Path) -> Result<(), Failure> {
    let (user, signed) = (&args.user, &args.signed);
    check_new_user_name(user).map_err(|cause| Origin::Flag.error(ErrorCode::UserNameInvalid, cause))?;
    let config = Config::load(path, &Overrides::from_process(Vec::new()))?;
    let tenant = config.tenant(signed.tenant.as_deref().unwrap_or(tenants::DEFAULT))?;
    let is_server = signed.server || signed.relay;
    let is_fit = |key: &&TenantKey| {
        signed.key.as_ref().is_none_or(|name| *name == key.name) && (key.rules.server_tokens || !is_server)
    };
    for key in tenant.keys.iter().filter(is_fit) {
        let KeySource::File { path, algorithm, kid } = &key.source else { continue };
        let KeyFile { signing, keys } = key_file::read(path, *algorithm)?;
        // Where `init` has written the folders, a node's public key has its private one in the operator's.
        let of_operator = || {
            let folder = config.values.folder();
            let pair =
                key_file::read(&folder.join("../operator").join(path.strip_prefix(folder).ok()?), *algorithm)
                    .ok()?;
            pair.signing.filter(|_| keys.iter().any(|key| key.digest == pair.keys[0].digest))
        };
        if let Some(signing) = signing.or_else(of_operator) {
            println!("{}", jwt::sign(*algorithm, kid.clone(), &signing, &claims(user, signed, &key.rules)?));
            return Ok(());
        }
    }
    let cause = format!(
        "expected a table [tenants.{}.keys.{}] whose key_file is a private key or a secret{}, found none: use the \
         operator's configuration, or see docs/operating/tenants.md",
        tenant.name,
        signed.key.as_deref().unwrap_or("NAME"),
        if is_server { ", with server_tokens = true" } else { "" }
    );
    Err(tenant.origin.error(ErrorCode::TokenKeyInvalid, cause).into())
}

fn claims(user: &str, signed: &Signed, rules: &TokenRules) -> Result<Value, ConfigError> {
    let lifetime = signed.lifetime.map_or(LIFETIME.min(rules.max_lifetime), Into::into);
    if lifetime < Duration::from_secs(1) || lifetime > rules.max_lifetime {
        let cause = format!(
            "--lifetime: expected 1s to the key's max_lifetime, {}",
            show_duration(rules.max_lifetime)
        );
        return Err(Origin::Flag.error(ErrorCode::ConfigValueInvalid, cause));
    }
    let (now, [tenant, cap, server]) = (system_time(), &rules.claim_names);
    let mut claims = json!({
        "sub": user,
        tenant: rules.tenant_name,
        // With milliseconds, so that a token from just after a revocation is valid.
        "iat": now.saturating_sub(rules.iat_offset).as_millis() as f64 / 1000.0,
        "exp": (now + lifetime).as_millis().div_ceil(1000) as u64,
        "aud": rules.audience.as_deref().unwrap_or("tigerchat"),
    });
    for condition in &rules.required_claims {
        if claims.get(&condition.claim).is_none() {
            claims[&condition.claim] = json!(condition.values.first());
        }
    }
    if let Some(claim) = &rules.user_claim {
        claims[claim] = json!(user);
    }
    if let Some(issuer) = &rules.issuer {
        claims["iss"] = json!(issuer);
    }
    if !signed.cap.is_empty() {
        claims[cap] = json!(patterns(&signed.cap)?);
    }
    if signed.server || signed.relay {
        claims[server] = json!(true);
    }
    if signed.relay {
        claims["relay"] = json!(true);
    }
    Ok(claims)
}

/// Merges the values of `--cap`, each either `PATTERN=RIGHTS` or the claim's JSON.
fn patterns(flags: &[String]) -> Result<BTreeMap<String, Vec<String>>, ConfigError> {
    let invalid =
        |cause: String| Origin::Flag.error(ErrorCode::ConfigValueInvalid, format!("--cap: {cause}"));
    let (mut all, mut checked) = (BTreeMap::<String, Vec<String>>::new(), Cap::default());
    for flag in flags {
        let short = flag.split_once('=').map(|(pattern, rights)| {
            let rights = rights.split(',').map(|right| right.trim().into()).collect();
            std::iter::once((pattern.trim().to_owned(), rights)).collect_map()
        });
        let parsed: Option<BTreeMap<String, Vec<String>>> = short.or_else(|| serde_json::from_str(flag).ok());
        let expected =
            || invalid(format!("expected PATTERN=RIGHTS, such as team.*=read,write, found {flag:?}"));
        for (pattern, rights) in parsed.ok_or_else(expected)? {
            checked.grant(&pattern, &rights).map_err(|cause| invalid(format!("{cause}, found {flag:?}")))?;
            all.entry(pattern).or_default().extend(rights);
        }
    }
    Ok(all)
}
