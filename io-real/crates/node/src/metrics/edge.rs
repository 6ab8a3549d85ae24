//! The metrics of an edge.

use std::time::Duration;

use tigerchat_core::edge::{Edge, StoreMatch};
use tigerchat_core::errors::REGISTRY;
use tigerchat_gateway::monitoring::http_refusals;

use super::snapshot::{Label, Snapshot};
use crate::config::webhooks::HeldWebhook;

/// Errors from this number on are for operators. They get a series only if a client has been sent one.
const OPERATOR_ERRORS: u32 = 16_000;
const IS_SENDER_HELP: &str = "1 if this edge sends the webhook.";

pub fn collect_edge(out: &mut Snapshot, edge: &Edge) {
    let stats = edge.stats();
    let mut add = |name, help, value: u64| out.add(name, help, &[], value);
    add("edge_connections", "Open client connections.", stats.connections);
    add("edge_subscriptions", "Subscriptions of all clients.", stats.subscriptions);
    add(
        "edge_shards_open",
        "Shards with which the edge has a session and a feed.",
        edge.open_shards().count() as u64,
    );
    add("edge_requests_in_flight", "Unanswered requests to the shard.", stats.requests_in_flight);
    add(
        "edge_user_deletion_age_seconds",
        "Age of the oldest unfinished `user_delete` that the edge knows of.",
        edge.deletion_age_s(),
    );
    add("edge_commands_total", "Commands that the shard answered.", stats.commands);
    add("edge_requests_total", "Requests that the shard answered.", stats.requests);
    add("edge_request_nanoseconds_total", "Superseded by edge_request_seconds_total.", stats.request_nanos);
    add("edge_deliveries_total", "Messages sent to subscribers.", stats.deliveries);
    add("edge_lagged_total", "Subscriptions that fell back to history.", stats.lagged);
    add(
        "edge_later_history_total",
        "Refusals of clients that know a later history.",
        edge.later_history_refusals(),
    );
    add("edge_marker_cache_hits_total", "Read markers at a remembered position.", edge.marker_cache_hits());
    add("edge_marker_cache_misses_total", "Read markers at other positions.", edge.marker_cache_misses());
    add("edge_ignored_total", "Frames that the edge ignored.", stats.ignored);
    let took = Duration::from_nanos(stats.request_nanos);
    out.add("edge_request_seconds_total", "Time that answered requests to the shard took.", &[], took);

    for share in edge.shares() {
        let labels: [Label<'_>; 1] = [("tenant", &share.tenant.0)];
        out.add("edge_tenant_connections", "Open connections of a tenant.", &labels, share.used);
        out.add("edge_tenant_connections_limit", "The most that it may have now.", &labels, share.limit);
    }

    attachments(out, edge);

    let (shard, (view, primary)): (Label<'_>, _) = (("shard", &edge.config().shard.0), edge.leader());
    let help = "Time from the first command of a request to the shard's reply.";
    out.add("edge_request_duration_seconds", help, &[shard], edge.request_latency());
    out.add("edge_view", "The shard's view, as the edge knows it.", &[shard], view);
    out.add("edge_primary", "The id of that view's primary.", &[shard], u64::from(primary.0));
    for ((error, sent), http) in REGISTRY.iter().zip(edge.refusals()).zip(http_refusals()) {
        let count = sent + http;
        if count > 0 || error.code < OPERATOR_ERRORS {
            out.add("edge_refusals_total", "Errors sent to clients.", &[("error", &error.name)], count);
        }
    }
    limits(out, edge);
    webhooks(out, edge);
}

fn attachments(out: &mut Snapshot, edge: &Edge) {
    for (tenant, bytes, limits) in edge.attachment_bytes() {
        let labels: [Label<'_>; 1] = [("tenant", &tenant.0)];
        out.add(
            "attachment_bytes",
            "The size of a tenant's attachments, as of the last sweep.",
            &labels,
            bytes,
        );
        out.add("attachment_limit_bytes", "The most that it may have.", &labels, limits.tenant_bytes);
    }
    if edge.attachment_bytes().next().is_some() {
        let report = edge.store_report();
        let help = "1 if the edge's store is not the cluster's.";
        out.add("attachment_store_differs", help, &[], report.store > StoreMatch::Same);
        let help = "1 if removals wait for a takeover or for locked versions, or after a missed recovery.";
        out.add(
            "attachment_removals_waiting",
            help,
            &[],
            report.has_foreign || report.has_locked || report.is_abandoned,
        );
    }
}

fn limits(out: &mut Snapshot, edge: &Edge) {
    let [connections, commands, subscriptions, output, unanswered, in_flight, reads, windows] = edge.loads();
    out.add("edge_connections_limit", "The most client connections.", &[], connections.limit as u64);
    out.add("edge_output_bytes", "Unread output of the connection that has most.", &[], output.holds as u64);
    out.add("edge_output_limit_bytes", "The most unread output of a connection.", &[], output.limit as u64);
    let queues = [
        ("connection_commands", commands),
        ("connection_subscriptions", subscriptions),
        ("unanswered_requests", unanswered),
        ("requests_in_flight", in_flight),
        ("reads", reads),
        ("replay_windows", windows),
    ];
    for (queue, load) in queues {
        let labels: [Label<'_>; 1] = [("queue", &queue)];
        let help = "Items in a queue of the edge, or of its fullest connection.";
        out.add("edge_queue_items", help, &labels, load.holds as u64);
        out.add("edge_queue_items_limit", "The most that it can hold.", &labels, load.limit as u64);
    }
}

/// The edge does not know a held webhook, but the alert for a webhook without a sender needs its series.
pub(crate) fn collect_held_webhook(out: &mut Snapshot, webhook: &HeldWebhook) {
    let labels: [Label<'_>; 2] = [("tenant", &webhook.tenant), ("webhook", &webhook.name)];
    out.add("webhook_is_sender", IS_SENDER_HELP, &labels, false);
}

fn webhooks(out: &mut Snapshot, edge: &Edge) {
    for it in edge.webhook_status() {
        let labels: [Label<'_>; 2] = [("tenant", &it.webhook.tenant_name), ("webhook", &it.webhook.name)];
        out.add("webhook_is_sender", IS_SENDER_HELP, &labels, it.is_sender);
        let help = "The age of the oldest event that the sender has not delivered.";
        out.add("webhook_lag_seconds", help, &labels, it.lag);
        let help = "Events that the receiver accepted from this edge.";
        out.add("webhook_accepted_total", help, &labels, it.accepted);
        out.add("webhook_failed_total", "Attempts of this edge that failed.", &labels, it.failed);
        out.add(
            "webhook_failing_rooms",
            "Rooms that wait for an event that has failed.",
            &labels,
            it.failing,
        );
        out.add("webhook_skipped_events", "Skipped events that can be replayed.", &labels, it.skipped);
        out.add(
            "webhook_pause_seconds",
            "What is left of a pause that the receiver caused.",
            &labels,
            it.pause,
        );
    }
}
