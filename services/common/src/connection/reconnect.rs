//! Keeping one connection to a cluster, through any of its addresses.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Connection, pause};
use crate::cluster::{Cluster, Url};
use crate::{Error, Result};

/// A connection that has lasted this long resets the backoff.
const STABLE: Duration = Duration::from_secs(5);

/// Tries the addresses in turn. `failed` also learns whether the cause is new for its address, and so worth a log line.
pub async fn stay_connected<'a>(
    cluster: &'a Cluster,
    login: impl AsyncFn(&'a Url) -> Result<Connection<'a>>,
    serve: impl AsyncFn(&Url, Connection<'a>) -> Error,
    failed: impl Fn(&Url, Error, bool),
) -> Infallible {
    let (mut failures, mut causes) = (0u32, vec![None; cluster.urls.len()]);
    loop {
        for (url, cause) in cluster.urls.iter().zip(&mut causes) {
            let error = match login(url).await {
                Ok(connection) => {
                    let opened = Instant::now();
                    let error = serve(url, connection).await;
                    (failures, *cause) = (if opened.elapsed() > STABLE { 0 } else { failures }, None);
                    error
                }
                Err(error) => error,
            };
            let is_new = cause.replace(error.code) != Some(error.code);
            failed(url, error, is_new);
            sleep(pause(failures / cluster.urls.len() as u32)).await;
            failures = failures.saturating_add(1);
        }
    }
}
