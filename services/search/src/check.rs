//! `tigerchat-search check`.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::join_all;
use tigerchat_service::{Code, Result, report};

use crate::cluster::login;
use crate::config::Config;

pub(crate) async fn run(path: &Path, is_offline: bool) -> Result<()> {
    let config = Config::load(path)?;
    let names = Vec::from_iter(config.tenants.keys().map(String::as_str));
    report!("the configuration is valid: it searches for {} at {}", names.join(", "), config.fixed.listen);
    if is_offline {
        return Ok(());
    }
    let (mut problems, mut clusters) = (0, BTreeSet::new());
    for (name, cluster) in &config.tenants {
        let logins = join_all(cluster.urls.iter().map(|url| login(cluster, url))).await;
        for (url, result) in cluster.urls.iter().zip(logins) {
            match result {
                Ok((connection, identity)) => {
                    report!("{name} at {url}: ok, with the rooms {}", identity.readable.join(" "));
                    clusters.insert(connection.session.cluster);
                }
                Err(error) => {
                    report!("{name} at {url}: {error}");
                    problems += 1;
                }
            }
        }
    }
    if clusters.len() > 1 {
        report!("{}", Code::PeerOtherCluster.error("the addresses lead to different clusters"));
        problems += 1;
    }
    if problems > 0 {
        return Err(Code::ControlFailed.error(format_args!("{problems} of the checks failed")));
    }
    Ok(())
}
