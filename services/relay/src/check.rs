//! `tigerchat-relay check`.

use std::path::Path;

use futures_util::future::join_all;
use tigerchat_service::connection::Session;
use tigerchat_service::{Code, Result, report};

use crate::config::{Config, Region};
use crate::login::{differences, login};

pub(crate) async fn run(path: &Path, is_offline: bool) -> Result<()> {
    let config = Config::load(path)?;
    let directions: Vec<_> =
        config.directions().map(|[from, to]| format!("{} to {}", from.name, to.name)).collect();
    report!(
        "the configuration is valid: it carries {} for the tenant {}",
        directions.join(", "),
        config.tenant
    );
    if is_offline {
        return Ok(());
    }
    let mut problems = 0;
    let names: Vec<_> = config.peers.iter().map(|peer| &*peer.name).collect();
    let own = visit(&config.own, &names, &mut problems).await;
    for peer in &config.peers {
        let theirs = visit(peer, &[&config.own.name], &mut problems).await;
        let mut found: Vec<_> =
            own.iter().flat_map(|own| theirs.iter().flat_map(|it| differences([own, it]))).collect();
        found.sort_by_key(|error| error.code);
        found.dedup_by_key(|error| error.code);
        for error in found {
            report!("{error}");
            problems += 1;
        }
    }
    if problems > 0 {
        return Err(Code::ControlFailed.error(format_args!("{problems} of the checks failed")));
    }
    Ok(())
}

/// Prints a line for each address, and returns the logins that succeeded.
async fn visit(region: &Region, peers: &[&str], problems: &mut usize) -> Vec<Session> {
    let (urls, mut sessions) = (&region.cluster.urls, Vec::new());
    for (url, result) in urls.iter().zip(join_all(urls.iter().map(|url| login(region, url, peers))).await) {
        report!(
            "{} at {url}: {}",
            region.name,
            result.as_ref().map_or_else(ToString::to_string, |_| "ok".into())
        );
        sessions.extend(result.map(|connection| connection.session));
    }
    *problems += urls.len() - sessions.len();
    if sessions.iter().any(|it| it.cluster != sessions[0].cluster) {
        report!(
            "{}",
            Code::PeerOtherCluster.error("its addresses lead to different clusters").at(&region.name)
        );
        *problems += 1;
    }
    sessions
}
