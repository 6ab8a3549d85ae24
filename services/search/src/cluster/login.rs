//! A login at the cluster, with the checks that `check` and `run` share.

use serde::{Deserialize, Serialize};
use serde_json::json;
use tigerchat_service::cluster::{Cluster, Url};
use tigerchat_service::connection::Connection;
use tigerchat_service::{Code, Result};

/// The reply to `whoami`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Identity {
    pub(crate) user: String,
    pub(crate) tenant: u32,
    /// A server token that acts as itself.
    pub(crate) server: bool,
    /// Room names, or their starts followed by `*`.
    pub(crate) readable: Vec<String>,
}

impl Identity {
    /// Whether the token's `cap` allows it. The room may still refuse the user.
    pub(crate) fn may_read(&self, room: &str) -> bool {
        self.readable
            .iter()
            .any(|it| it.strip_suffix('*').map_or(it == room, |start| room.starts_with(start)))
    }
}

pub(crate) async fn login<'a>(cluster: &'a Cluster, url: &'a Url) -> Result<(Connection<'a>, Identity)> {
    let mut connection = Connection::open(cluster, url).await?;
    let has_changes = connection.session.features.iter().any(|it| it == "changes");
    let identity = serde_json::from_value::<Identity>(connection.ask("whoami", json!({})).await?);
    let (true, Ok(identity)) = (has_changes, identity) else {
        return Err(Code::Unsupported.error("the cluster's release has no search: upgrade all its nodes"));
    };
    if !identity.server || identity.readable.is_empty() {
        return Err(Code::Forbidden.error("expected a server token with the right `read`"));
    }
    Ok((connection, identity))
}
