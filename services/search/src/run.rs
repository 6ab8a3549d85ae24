//! `tigerchat-search run`. An index survives a crash at any point, so a stop or a reload just drops all work.

use std::path::Path;

use futures_util::future::join_all;
use tigerchat_service::process::Signals;
use tigerchat_service::{Result, admin, http};

use crate::add::extended_config;
use crate::api::Api;
use crate::config::Config;
use crate::index::Stores;
use crate::monitoring::Monitor;
use crate::tenant::Tenant;

pub(crate) async fn run(path: &Path) -> Result<()> {
    let (mut signals, mut config) = (Signals::listen(), Config::load(path)?);
    let _log = config.fixed.log.start()?;
    let mut stores = Stores::lock(&config.fixed.data, config.fixed.purge)?;
    let (probes, searches) =
        (http::listen(&config.fixed.admin).await?, http::listen(&config.fixed.listen).await?);
    let [admin, listen] = [&probes, &searches].map(|it| it.local_addr().expect("it is bound"));
    tracing::info!(version = env!("CARGO_PKG_VERSION"), %admin, %listen, "the search service has started");
    loop {
        stores.retain(|name| config.tenants.contains_key(name)).await;
        let tenants = config
            .tenants
            .iter()
            .map(|(name, it)| Tenant::new(name, it, &config.rules[name], stores.of(name)));
        let tenants = Vec::from_iter(tenants);
        let (api, monitor) = (Api::new(&config, &tenants), Monitor(&tenants));
        let next = tokio::select! {
            _ = join_all(tenants.iter().map(Tenant::run)) => unreachable!("there is a tenant"),
            never = api.serve(&searches) => match never {},
            never = admin::serve(&probes, &monitor) => match never {},
            next = signals.next_config(|| Config::load(path)) => next,
            next = extended_config(path, &config) => Some(next),
        };
        drop(api);
        drop(tenants);
        let Some(next) = next else {
            tracing::info!("the search service has stopped");
            return Ok(());
        };
        if next.fixed != config.fixed {
            tracing::warn!("changes of [search], [listen] and [log] need a restart");
        }
        tracing::info!("configuration reloaded");
        config = next;
    }
}
