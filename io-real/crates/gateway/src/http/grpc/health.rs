//! The standard health service, which reports what `/readyz` does.

use std::sync::{Arc, Once};
use std::time::Duration;

use axum::extract::Request;
use axum::routing::{MethodRouter, post};
use tonic_health::ServingStatus;
pub(super) use tonic_health::pb::FILE_DESCRIPTOR_SET as DESCRIPTOR;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tower_service::Service as _;

use crate::http::Shared;
use crate::schema;

/// How often those who watch are updated.
const WATCH_EVERY: Duration = Duration::from_millis(250);

pub(super) fn route(shared: &Arc<Shared>) -> MethodRouter {
    let (shared, reporter, watching) = (Arc::clone(shared), HealthReporter::new(), Arc::new(Once::new()));
    let service = HealthServer::new(HealthService::from_health_reporter(reporter.clone()));
    let mut service = service.max_decoding_message_size(super::SERVICE_REQUEST_MAX);
    post(move |request: Request| async move {
        // Every report wakes the watchers, so once there are any, only changes are reported.
        if !watching.is_completed() {
            report(&reporter, status(&shared)).await;
        }
        if request.uri().path().ends_with("/Watch") {
            watching.call_once(|| drop(tokio::spawn(watch(status(&shared), shared, reporter))));
        }
        service.call(request).await
    })
}

fn status(shared: &Shared) -> ServingStatus {
    if shared.probes.not_ready().is_none() { ServingStatus::Serving } else { ServingStatus::NotServing }
}

async fn report(reporter: &HealthReporter, status: ServingStatus) {
    for service in ["", schema::SERVICE] {
        reporter.set_service_status(service, status).await;
    }
}

async fn watch(mut last: ServingStatus, shared: Arc<Shared>, reporter: HealthReporter) {
    loop {
        tokio::time::sleep(WATCH_EVERY).await;
        let now = status(&shared);
        if std::mem::replace(&mut last, now) != now {
            report(&reporter, now).await;
        }
    }
}
