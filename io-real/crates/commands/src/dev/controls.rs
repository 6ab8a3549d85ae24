//! The routes with which the demo page kills and starts replicas. The gateway's checks of `Host` and `Origin` apply to them.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::object;

use super::REPLICAS;
use super::replicas::Replicas;

pub(super) fn routes(replicas: Arc<Replicas>) -> Router {
    let theirs = Arc::clone(&replicas);
    Router::new()
        .route("/dev/replicas", get(move || list(theirs)))
        .route("/dev/replicas/{id}/{action}", post(move |path| change(replicas, path)))
}

async fn list(replicas: Arc<Replicas>) -> Response {
    let all = (0..).zip(replicas.seen());
    let all: Vec<Value> = all
        .map(|(id, seen)| object!({ "id": id, "running": seen.is_running, "primary": seen.is_primary }))
        .collect();
    ([(CONTENT_TYPE, "application/json")], object!({ "replicas": all }).to_string()).into_response()
}

async fn change(replicas: Arc<Replicas>, Path((id, action)): Path<(String, String)>) -> Response {
    let Some(id) = id.parse().ok().filter(|id| *id < REPLICAS && matches!(&*action, "kill" | "start")) else {
        let cause = "expected a replica from 0 to 2, and kill or start\n";
        return (StatusCode::NOT_FOUND, numbered(ErrorCode::RouteUnknown, cause)).into_response();
    };
    let theirs = Arc::clone(&replicas);
    let done = tokio::task::spawn_blocking(move || {
        if action == "start" {
            return theirs.start(id);
        }
        theirs.kill(id);
        Ok(())
    });
    match done.await.expect("it does not panic") {
        Ok(()) => list(replicas).await,
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}
