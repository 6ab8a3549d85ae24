//! A login at the cluster, with the checks that `check` and `run` share.

use serde_json::json;
use tigerchat_service::cluster::{Cluster, Url};
use tigerchat_service::connection::Connection;
use tigerchat_service::{Code, Result};

const FEATURES: [&str; 3] = ["changes", "conditions", "people"];

pub(crate) async fn login<'a>(cluster: &'a Cluster, url: &'a Url) -> Result<Connection<'a>> {
    let mut connection = Connection::open(cluster, url).await?;
    if let Some(feature) =
        FEATURES.iter().find(|it| !connection.session.features.iter().any(|has| has == *it))
    {
        return Err(Code::Unsupported
            .error(format_args!("the cluster lacks the feature `{feature}`: upgrade all its nodes")));
    }
    match connection.probe(json!({"as": "matrix-check", "whoami": {}})).await {
        Err(error) if error.is(Code::Forbidden) => Err(error.at("expected a server token")),
        result => result.map(|()| connection),
    }
}
