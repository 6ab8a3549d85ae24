//! The key for signed tokens, the webhook, the search service and the regions of a development cluster.

use std::sync::Arc;

use tigerchat_core::edge::{Regions, TokenRules};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_node::config::tenants::DEFAULT;
use tigerchat_node::config::{Origin, webhooks};
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_runtime::crypto::jwt::{Keyring, key_file};
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::outbound::Route;
use tigerchat_runtime::net::search::Search;

use crate::cli;

pub(super) fn configure(options: &mut EdgeOptions, flags: &cli::Backend) -> Result<(), Failure> {
    if let Some(path) = &flags.token_key {
        if !path.exists() {
            Signer::make_file(path)?;
        }
        let (mut keyring, mut rules) = (Keyring::default(), TokenRules::new(TenantId(1), DEFAULT));
        rules.server_tokens = true;
        let algorithm = "EdDSA".parse().expect("it is an algorithm");
        keyring.add_keys("dev", key_file::read(path, algorithm)?.keys, algorithm, rules);
        options.keyring = Arc::new(keyring);
    }
    if let Some(url) = &flags.webhook {
        options.webhooks.push(webhooks::for_development(url.clone(), &flags.webhook_secret)?);
    }
    options.gateway.search = flags.search.clone().map(|url| Search::new(&Route::new(url, None)));
    if let Some(own) = &flags.global_region {
        let invalid =
            |error| Origin::Flag.error(ErrorCode::ConfigValueInvalid, format!("global rooms: {error}"));
        options.regions = Some(Regions::new(own, &flags.global_peer).map_err(invalid)?);
    }
    Ok(())
}
