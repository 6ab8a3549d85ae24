//! `tigerchat-matrix run`. The bridge survives a crash at any point, so a stop or a reload just drops it.

use std::path::Path;
use std::rc::Rc;

use tigerchat_service::process::Signals;
use tigerchat_service::{Result, admin, http};

use crate::config::Config;
use crate::control;
use crate::database::Database;
use crate::service::Service;
use crate::transactions::{self, Receiver};

pub(crate) async fn run(path: &Path) -> Result<()> {
    let (mut signals, mut config) = (Signals::listen(), Config::load(path)?);
    let _log = config.fixed.log.start()?;
    let database = Rc::new(Database::open(&config.fixed.data)?);
    database.claim(&config.tenant, &config.names)?;
    let (probes, homeserver) =
        (http::listen(&config.fixed.admin).await?, http::listen(&config.fixed.listen).await?);
    let orders = control::listen(&config.fixed.data)?;
    let [admin, listen] = [&probes, &homeserver].map(|it| it.local_addr().expect("it is bound"));
    tracing::info!(version = env!("CARGO_PKG_VERSION"), %admin, %listen, "the bridge has started");
    let reload =
        || Config::load(path).and_then(|next| database.claim(&next.tenant, &next.names).map(|()| next));
    loop {
        let service = Service::new(&config, database.clone());
        let next = tokio::select! {
            error = service.run() => return Err(error),
            never = transactions::serve(&homeserver, &config.hs_token, Receiver::Bridge(&service)) => match never {},
            never = control::serve(&orders, &service) => match never {},
            never = admin::serve(&probes, &service) => match never {},
            next = signals.next_config(reload) => next,
        };
        drop(service);
        let Some(next) = next else {
            tracing::info!("the bridge has stopped");
            return Ok(());
        };
        if next.fixed != config.fixed {
            tracing::warn!("changes of data, matrix.listen, [listen] and [log] need a restart");
        }
        tracing::info!("configuration reloaded");
        config = next;
    }
}
