//! A login, with the checks that `check` and `run` share.

use serde_json::json;
use tigerchat_service::cluster::Url;
use tigerchat_service::connection::{Connection, Session};
use tigerchat_service::{Code, Error, Result};

use crate::config::Region;

/// The largest batch in its command.
const FRAME_MIN: u32 = 49 << 10;
/// Imports stop at a minute, but the merged order looks wrong long before.
const SKEW_MAX_MS: u64 = 5_000;

/// Fails unless entries can travel between `region` and each of `peers`.
pub(crate) async fn login<'a>(region: &'a Region, url: &'a Url, peers: &[&str]) -> Result<Connection<'a>> {
    let mut connection = Connection::open(&region.cluster, url).await?;
    verify(&connection.session, &region.name, peers)?;
    match connection.probe(json!({"export": {"room": "relay-check", "to": peers[0]}})).await {
        Err(error) if error.is(Code::Forbidden) => {
            Err(error
                .at("expected a server token with the claim `relay`, and `read` and `manage` for all rooms"))
        }
        result => result.map(|()| connection),
    }
}

fn verify(session: &Session, name: &str, peers: &[&str]) -> Result<()> {
    let conflict = |cause: String| Err(Code::ConfigConflict.error(cause));
    if !session.features.iter().any(|it| it == "global") {
        return Err(Code::Unsupported.error("the cluster lacks the feature `global`: upgrade all its nodes"));
    }
    let Some(found) = &session.region else {
        return conflict(format!("the cluster has no region: set its global_rooms.region to {name}"));
    };
    if found != name {
        return Err(Code::PeerOtherCluster.error(format_args!(
            "expected the region {name}, found {}: check the address",
            found.escape_debug()
        )));
    }
    if let Some(peer) = peers.iter().find(|peer| !session.peers.iter().any(|it| it == *peer)) {
        return conflict(format!("the cluster has no peer {peer}: add it to its global_rooms.peers"));
    }
    match session.limits.frame {
        FRAME_MIN.. => Ok(()),
        found => conflict(format!("expected edge.max_frame_bytes of at least {FRAME_MIN}, found {found}")),
    }
}

/// What two regions should agree on, although entries travel without that.
pub(crate) fn differences(sessions: [&Session; 2]) -> Vec<Error> {
    let [one, other] = sessions.map(|it| it.region.as_deref().unwrap_or_default());
    let mut found = Vec::new();
    let [here, there] = sessions.map(|it| it.limits.body);
    if here != there {
        let cause = format!("edge.max_body_bytes is {here} in {one} and {there} in {other}: make them equal");
        found.push(Code::ConfigConflict.error(cause));
    }
    let [here, there] = sessions.map(|it| it.clock_offset_ms);
    if here.abs_diff(there) > SKEW_MAX_MS {
        let (seconds, way) = (here.abs_diff(there) / 1000, if here > there { "ahead of" } else { "behind" });
        let cause = format!("the clock of {one} is {seconds} s {way} that of {other}: synchronize them");
        found.push(Code::ClockUncertain.error(cause));
    }
    found
}
