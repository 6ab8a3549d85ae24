//! The console and the replicas' metrics of a development cluster, under `/dev/`.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use tigerchat_core::directory::NodeId;
use tigerchat_core::directory::health::{Presence, Surveyed, Verdict, assess};
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::admin::{self, METRICS_TYPE, SharedReport};
use tigerchat_node::{console, metrics};
use tigerchat_runtime::error::numbered;

use super::REPLICAS;
use super::replicas::Replicas;

pub(super) fn routes(replicas: Arc<Replicas>, edge: SharedReport) -> Router {
    let sources = (replicas, edge);
    let theirs = sources.clone();
    Router::new()
        .route("/dev/metrics/{id}", get(move |id| of_replica(theirs, id)))
        .route("/dev/{name}", get(move |name| by_name(sources, name)))
}

type Sources = (Arc<Replicas>, SharedReport);

async fn by_name((replicas, edge): Sources, Path(name): Path<String>) -> Response {
    match &*name {
        "metrics" => with_primary(&replicas, &edge).await,
        "placement" => admin::placement(replicas.placement().as_deref()).into_response(),
        "health" => admin::verdict(verdict(&replicas, &edge).as_ref()).into_response(),
        "readyz" => {
            let not_ready = edge.lock().expect("nothing panics with the lock").problem();
            admin::probe(not_ready.as_deref()).into_response()
        }
        name => console::file(name)
            .map_or_else(|| not_found("expected /dev/console"), |file| file.into_response()),
    }
}

fn verdict(replicas: &Replicas, edge: &SharedReport) -> Option<Verdict> {
    let own = |report: &SharedReport| report.lock().expect("nothing panics with the lock").own.clone();
    let edge = own(edge)?;
    let mut nodes = vec![Surveyed::new("edge", None, edge.node.presence.clone())];
    for (id, seen) in (0..).zip(replicas.seen()) {
        let running = own(replicas.report(id)).filter(|_| seen.is_running);
        let presence = running.map_or(Presence::Down, |own| own.node.presence.clone());
        nodes.push(Surveyed::new(&format!("node-{id}"), Some(NodeId(id)), presence));
    }
    let mut verdict = assess(&edge.directory, &nodes);
    // The console lists nodes, and this edge is none.
    verdict.ready.retain(|name| name != "edge");
    Some(verdict)
}

/// The metrics of the edge and of one replica, as if they were one node. That is the primary, if there is one.
async fn with_primary(replicas: &Replicas, edge: &SharedReport) -> Response {
    let Some(mut all) = admin::snapshot(edge).await else {
        return admin::probe(Some(admin::STARTING)).into_response();
    };
    let running = (0..).zip(replicas.seen()).filter(|(_, seen)| seen.is_running);
    if let Some((id, _)) = running.min_by_key(|(_, seen)| !seen.is_primary) {
        all.fill_from(admin::snapshot(replicas.report(id)).await.unwrap_or_default());
    }
    ([(CONTENT_TYPE, METRICS_TYPE)], metrics::encode(all)).into_response()
}

async fn of_replica((replicas, _): Sources, Path(id): Path<String>) -> Response {
    match id.parse().ok().filter(|id| *id < REPLICAS) {
        Some(id) if replicas.seen()[usize::from(id)].is_running => {
            admin::metrics(replicas.report(id)).await.into_response()
        }
        Some(_) => admin::probe(Some("the replica is not running")).into_response(),
        None => not_found("expected a replica from 0 to 2"),
    }
}

fn not_found(cause: &str) -> Response {
    (StatusCode::NOT_FOUND, numbered(ErrorCode::RouteUnknown, cause) + "\n").into_response()
}
