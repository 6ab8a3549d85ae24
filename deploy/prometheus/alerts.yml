# Alerts for clusters that are scraped as in prometheus.yml or kubernetes.yml, each as one job whose name begins with tigerchat.
# `runbook_url` is relative to the release archive or the repository: put the address of your copy in front of it.
groups:
  - name: tigerchat
    rules:
      # A node that is cut off finds the cluster unavailable, so the critical alert needs the verdict of all nodes.
      - alert: TigerChatUnavailable
        expr: min by (job) (tigerchat_cluster_state{state="unavailable"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Writes to {{ $labels.job }} fail. `tigerctl status` and every console give the cause and the remedy."
          runbook_url: docs/operating/troubleshooting.md#the-cluster-is-degraded-or-unavailable
      - alert: TigerChatDegraded
        expr: min by (job) (tigerchat_cluster_state{state="healthy"}) + min by (job) (tigerchat_cluster_state{state="unavailable"}) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is degraded. `tigerctl status` and every console give the cause and the remedy."
          runbook_url: docs/operating/troubleshooting.md#the-cluster-is-degraded-or-unavailable
      # A failed scrape drops a node's series, and service discovery may drop its `up` too.
      - alert: TigerChatClusterSilent
        expr: (count by (job) (tigerchat_info) or 0 * count by (job) (up{job=~"tigerchat.*"} or last_over_time(tigerchat_info[1d]))) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reports."
          runbook_url: docs/operating/troubleshooting.md#there-is-no-quorum
      - alert: TigerChatShardSilent
        expr: (count by (job, shard) (tigerchat_replica_id) or 0 * count by (job, shard) (tigerchat_shard_exists)) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No replica of shard {{ $labels.shard }} reports."
          runbook_url: docs/operating/troubleshooting.md#there-is-no-quorum
      - alert: TigerChatNodeDown
        expr: up{job=~"tigerchat.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          runbook_url: docs/operating/troubleshooting.md#a-node-is-down-or-not-ready
      - alert: TigerChatNodeNotReady
        expr: tigerchat_ready == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready. Its /readyz gives the reason."
          runbook_url: docs/operating/troubleshooting.md#a-node-is-down-or-not-ready
      - alert: TigerChatNoQuorum
        expr: max by (job, shard) (tigerchat_replica_voters_reached - tigerchat_replica_voters_needed) < 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No replica of shard {{ $labels.shard }} reaches a quorum, so nothing can be written."
          runbook_url: docs/operating/troubleshooting.md#there-is-no-quorum
      - alert: TigerChatNoPrimary
        expr: max by (job, shard) (tigerchat_replica_is_primary) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} has no primary."
          runbook_url: docs/operating/troubleshooting.md#there-is-no-quorum
      - alert: TigerChatReplicaFailed
        expr: tigerchat_node_replicas_failed > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have stopped or do not respond."
          runbook_url: docs/operating/troubleshooting.md#a-node-is-down-or-not-ready
      - alert: TigerChatLeaderChangesOften
        expr: max by (job, shard) (increase(tigerchat_replica_view_changes_total[15m])) > 6
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} changed its primary more than 6 times in 15 minutes."
          runbook_url: docs/operating/troubleshooting.md#the-primary-changes-often
      - alert: TigerChatReplicaLags
        expr: max by (job, shard, replica) (tigerchat_member_lag_ops) > 1000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of shard {{ $labels.shard }} lacks {{ $value }} ops."
          runbook_url: docs/operating/troubleshooting.md#a-replica-lags
      - alert: TigerChatSlowRequests
        expr: histogram_quantile(0.99, sum by (job, le) (rate(tigerchat_edge_request_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of requests is {{ $value | humanizeDuration }}."
          runbook_url: docs/operating/troubleshooting.md#requests-are-slow
      - alert: TigerChatClocksDisagree
        expr: tigerchat_replica_clocks_agree == 0 and tigerchat_replica_voters_reached >= tigerchat_replica_voters_needed
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} finds no quorum of clocks that agree."
          runbook_url: docs/operating/troubleshooting.md#clocks-disagree
      - alert: TigerChatDiskAlmostFull
        expr: tigerchat_disk_available_bytes / tigerchat_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free."
          runbook_url: docs/operating/troubleshooting.md#a-disk-is-full
      - alert: TigerChatDiskFull
        expr: max_over_time(tigerchat_replica_disk_full[2m]) == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} refuses writes."
          runbook_url: docs/operating/troubleshooting.md#a-disk-is-full
      - alert: TigerChatDamagedData
        expr: increase(tigerchat_replica_damaged_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found damaged data on its disk."
          runbook_url: docs/operating/troubleshooting.md#a-disk-corrupts-data
      - alert: TigerChatDataFileAlmostFull
        expr: max by (job, shard) (tigerchat_storage_used_bytes / tigerchat_storage_limit_bytes) > 0.6
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The data file of shard {{ $labels.shard }} is at {{ $value | humanizePercentage }} of its limit."
          runbook_url: docs/operating/troubleshooting.md#a-table-or-the-data-file-is-full
      - alert: TigerChatDataFileFull
        expr: max by (job, shard) (tigerchat_storage_full) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} refuses messages, because its data file is full."
          runbook_url: docs/operating/troubleshooting.md#a-table-or-the-data-file-is-full
      - alert: TigerChatTableAlmostFull
        expr: max by (job, shard, table) (tigerchat_table_rows{table!="keys"} / (tigerchat_table_rows_limit > 0)) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The table {{ $labels.table }} of shard {{ $labels.shard }} is {{ $value | humanizePercentage }} full."
          runbook_url: docs/operating/troubleshooting.md#a-table-or-the-data-file-is-full
      - alert: TigerChatShareAlmostUsed
        expr: max by (job, shard, tenant, resource) (tigerchat_tenant_used / (tigerchat_tenant_share > 0)) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its share of {{ $labels.resource }} on shard {{ $labels.shard }}."
          runbook_url: docs/operating/troubleshooting.md#a-share-is-almost-used-up
      - alert: TigerChatConnectionShareAlmostUsed
        expr: tigerchat_edge_tenant_connections / tigerchat_edge_tenant_connections_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its connections on {{ $labels.instance }}."
          runbook_url: docs/operating/troubleshooting.md#a-share-is-almost-used-up
      - alert: TigerChatErasuresPending
        expr: max by (job, shard) (tigerchat_erasures_pending) > 8192
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} erasures wait for a checkpoint of shard {{ $labels.shard }}."
          runbook_url: docs/operating/troubleshooting.md#many-erasures-are-pending
      - alert: TigerChatRowsMissed
        # Not `increase`, which would overlook a miss before the first scrape.
        expr: max by (job, shard) (tigerchat_missed_rows_total) > 0
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} has needed stored rows that it had not fetched, which is a bug."
          runbook_url: docs/operating/troubleshooting.md#a-shard-has-missed-rows
      - alert: TigerChatPurgeOverdue
        # The default of `timeouts.purge`.
        expr: tigerchat_replica_unpurged_seconds > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Erased or expired text has been on {{ $labels.instance }} for {{ $value | humanizeDuration }}."
          runbook_url: docs/operating/troubleshooting.md#many-erasures-are-pending
      - alert: TigerChatKeyHorizonShort
        expr: max by (job, shard) (tigerchat_idempotency_horizon_seconds) < 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} remembers idempotency keys for only {{ $value | humanizeDuration }}."
          runbook_url: docs/operating/troubleshooting.md#idempotency-keys-are-forgotten-early
      - alert: TigerChatConnectionsNearLimit
        expr: tigerchat_edge_connections / tigerchat_edge_connections_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections."
          runbook_url: docs/operating/troubleshooting.md#clients-are-refused
      - alert: TigerChatClientsRefused
        expr: sum by (job, error) (rate(tigerchat_edge_refusals_total{error=~"overloaded|too_many_connections|too_many_edges|no_leader|outcome_unknown"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Clients get {{ $labels.error }} {{ $value | humanize }} times a second."
          runbook_url: docs/operating/troubleshooting.md#clients-are-refused
      - alert: TigerChatCertificateExpiresSoon
        expr: tigerchat_certificate_expiry_timestamp_seconds - time() < 2592000 and (tigerchat_certificate_expiry_timestamp_seconds - time()) / tigerchat_certificate_lifetime_seconds < 0.2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          runbook_url: docs/operating/troubleshooting.md#a-certificate-expires
      - alert: TigerChatCertificateExpires
        expr: tigerchat_certificate_expiry_timestamp_seconds - time() < 259200 and (tigerchat_certificate_expiry_timestamp_seconds - time()) / tigerchat_certificate_lifetime_seconds < 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          runbook_url: docs/operating/troubleshooting.md#a-certificate-expires
      - alert: TigerChatPeersRefused
        expr: sum by (job, instance, reason) (increase(tigerchat_peer_rejections_total[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Peer links of {{ $labels.instance }} are being refused: {{ $labels.reason }}."
          runbook_url: docs/operating/troubleshooting.md#peers-are-refused
      - alert: TigerChatIssuerKeysMissing
        expr: tigerchat_jwks_keys == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no keys for {{ $labels.key }} of {{ $labels.tenant }}, and refuses its logins."
          runbook_url: docs/operating/troubleshooting.md#keys-cannot-be-fetched
      - alert: TigerChatIssuerUnreachable
        expr: tigerchat_jwks_failing == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the keys for {{ $labels.key }} of {{ $labels.tenant }}."
          runbook_url: docs/operating/troubleshooting.md#keys-cannot-be-fetched
      - alert: TigerChatRedisDown
        expr: tigerchat_redis_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use Redis."
          runbook_url: docs/operating/troubleshooting.md#redis-is-down
      - alert: TigerChatAttachmentStoreFails
        expr: tigerchat_attachment_store_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the store of attachments."
          runbook_url: docs/operating/attachments.md#the-store-fails
      - alert: TigerChatAttachmentStoreDiffers
        expr: tigerchat_attachment_store_differs == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has another store of attachments than its cluster."
          runbook_url: docs/operating/attachment-store.md#an-edge-has-another-store
      - alert: TigerChatAttachmentRemovalsWait
        expr: max by (job) (tigerchat_attachment_removals_waiting) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Erased or expired files stay in the store. `tigerctl status` has the cause."
          runbook_url: docs/operating/attachment-store.md#after-a-restore
      - alert: TigerChatAttachmentsNearLimit
        expr: max by (job, tenant) (tigerchat_attachment_bytes / (tigerchat_attachment_limit_bytes > 0)) > 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its bytes for attachments."
          runbook_url: docs/operating/attachments.md#a-tenant-is-near-its-limit
      - alert: TigerChatWebhookLags
        expr: max by (job, tenant, webhook) (tigerchat_webhook_lag_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The webhook {{ $labels.webhook }} of {{ $labels.tenant }} is {{ $value | humanizeDuration }} behind."
          runbook_url: docs/operating/troubleshooting.md#a-webhook-lags
      # The second part keeps the webhooks of edges that have disappeared, as in a lost region.
      - alert: TigerChatWebhookUnsent
        expr: max by (job, tenant, webhook) (tigerchat_webhook_is_sender or (0 * last_over_time(tigerchat_webhook_is_sender[1d]) unless on (job, instance) tigerchat_info)) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No edge sends the webhook {{ $labels.webhook }} of {{ $labels.tenant }}."
          runbook_url: docs/operating/configuration-checks.md#a-webhook-has-no-sender
      - alert: TigerChatSettingsDiffer
        expr: max by (job) (tigerchat_settings_differ) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Settings differ between the nodes of {{ $labels.job }}. `tigerctl status` names them."
          runbook_url: docs/operating/configuration-checks.md#settings-that-differ
      - alert: TigerChatFilesAbandoned
        expr: tigerchat_abandoned_files > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} data files that erasures do not reach."
          runbook_url: docs/operating/health.md#abandoned-files
      - alert: TigerChatClientsKnowLaterHistory
        expr: rate(tigerchat_edge_later_history_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.instance }} claim a recovery or promotion that it does not know."
          runbook_url: docs/operating/recovery.md#clients-know-a-later-history
      - alert: TigerChatStandbyLags
        expr: max by (job) (tigerchat_standby_mirrors_behind) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} mirrors in the standby region are missing or over 5 s behind."
          runbook_url: docs/operating/regions.md#the-standby-lags
  # Relays belong to the job of their cluster. A direction works while any of its relays does.
  - name: tigerchat-relay
    rules:
      - alert: TigerChatRelayDown
        expr: max by (job, tenant, source, destination) (tigerchat_relay_up or 0 * last_over_time(tigerchat_relay_up[1d])) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No relay carries entries from {{ $labels.source }} to {{ $labels.destination }} for {{ $labels.tenant }}."
          runbook_url: docs/operating/relay.md#a-direction-is-down
      - alert: TigerChatRelayLags
        expr: min by (job, tenant, source, destination) (tigerchat_relay_lag_seconds and tigerchat_relay_up == 1) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A room is {{ $value | humanizeDuration }} behind from {{ $labels.source }} to {{ $labels.destination }} for {{ $labels.tenant }}."
          runbook_url: docs/operating/relay.md#a-room-lags-or-is-blocked
      - alert: TigerChatRelayBlocked
        expr: min by (job, tenant, source, destination) (tigerchat_relay_rooms_blocked and tigerchat_relay_up == 1) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} rooms are blocked from {{ $labels.source }} to {{ $labels.destination }} for {{ $labels.tenant }}."
          runbook_url: docs/operating/relay.md#a-room-lags-or-is-blocked
      # `increase` would miss a gap that a new relay finds before its first scrape.
      - alert: TigerChatRelayGap
        expr: max by (job, tenant, source, destination) (tigerchat_relay_gaps_total unless tigerchat_relay_gaps_total == tigerchat_relay_gaps_total offset 1h) > 0
        labels: { severity: warning }
        annotations:
          summary: "Lost entries had expired before they could be carried from {{ $labels.source }} to {{ $labels.destination }} for {{ $labels.tenant }}."
          runbook_url: docs/operating/relay.md#a-region-has-lost-entries
  - name: tigerchat-matrix
    rules:
      - alert: TigerChatMatrixDown
        expr: max by (job, tenant) (tigerchat_matrix_up or 0 * last_over_time(tigerchat_matrix_up[1d])) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The Matrix bridge of {{ $labels.tenant }} is down, or does not reach the cluster or the homeserver."
          runbook_url: docs/operating/matrix.md#the-bridge-is-down
      - alert: TigerChatMatrixBlocked
        expr: tigerchat_matrix_link_blocked == 1 and ignoring (room) tigerchat_matrix_up == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The Matrix link of {{ $labels.room }} in {{ $labels.tenant }} is blocked."
          runbook_url: docs/operating/matrix.md#a-link-lags-or-is-blocked
      - alert: TigerChatMatrixLags
        expr: tigerchat_matrix_link_lag_seconds > 60 and tigerchat_matrix_link_blocked == 0 and ignoring (room) tigerchat_matrix_up == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The Matrix link of {{ $labels.room }} in {{ $labels.tenant }} has had a backlog for {{ $value | humanizeDuration }}."
          runbook_url: docs/operating/matrix.md#a-link-lags-or-is-blocked
      - alert: TigerChatMatrixOwes
        expr: tigerchat_matrix_owed > 0 and ignoring (kind) tigerchat_matrix_up == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Erased data of {{ $labels.tenant }} is still in Matrix: {{ $value }} {{ $labels.kind }} are due."
          runbook_url: docs/operating/matrix-removals.md#removals-are-owed
  - name: tigerchat-search
    rules:
      - alert: TigerChatSearchDown
        expr: max by (job, tenant) (tigerchat_search_up or 0 * last_over_time(tigerchat_search_up[1d])) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The search service of {{ $labels.tenant }} is down, does not reach the cluster, or has no index yet."
          runbook_url: docs/operating/search.md#search-is-down
      - alert: TigerChatSearchFails
        expr: >-
          (rate(tigerchat_search_failures_total[5m]) + rate(tigerchat_search_partial_results_total[5m]))
          / rate(tigerchat_search_duration_seconds_count[5m]) > 0.1 and max_over_time(tigerchat_search_up[5m]) == 1
        for: 6m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the searches of {{ $labels.tenant }} fail or lack a shard."
          runbook_url: docs/operating/search.md#searches-fail
      - alert: TigerChatSearchLags
        expr: tigerchat_search_lag_seconds > 60 and tigerchat_search_up == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The search index of {{ $labels.tenant }} has been behind for {{ $value | humanizeDuration }}."
          runbook_url: docs/operating/search.md#the-index-lags
