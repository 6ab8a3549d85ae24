//! `tigerchat-relay run`. The clusters store all progress, so a stop or a reload just drops the connections.

use std::path::Path;

use futures_util::future::join_all;
use tigerchat_service::process::Signals;
use tigerchat_service::{Result, admin, http};

use crate::config::Config;
use crate::direction::Direction;
use crate::monitoring::Monitor;

pub(crate) async fn run(path: &Path) -> Result<()> {
    let (mut signals, mut config) = (Signals::listen(), Config::load(path)?);
    let _log = config.log.start()?;
    let listener = http::listen(&config.admin).await?;
    let admin = listener.local_addr().expect("it is bound");
    tracing::info!(version = env!("CARGO_PKG_VERSION"), %admin, "the relay has started");
    loop {
        let directions: Vec<_> = config.directions().map(Direction::new).collect();
        let monitor = Monitor { tenant: &config.tenant, directions: &directions };
        let next = tokio::select! {
            _ = join_all(directions.iter().map(Direction::run)) => unreachable!("a relay has a direction"),
            never = admin::serve(&listener, &monitor) => match never {},
            next = signals.next_config(|| Config::load(path)) => next,
        };
        let Some(next) = next else {
            tracing::info!("the relay has stopped");
            return Ok(());
        };
        if (&next.admin, &next.log) != (&config.admin, &config.log) {
            tracing::warn!("changes of [listen] and [log] need a restart");
        }
        tracing::info!("configuration reloaded");
        config = next;
    }
}
