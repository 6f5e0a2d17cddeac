# Alerts for confman, by Prometheus: rule_files: [alerts.yml]. The job of the scrape is "confman".
# `make conformance` checks them by promtool and alerts_test.yml, `make test` that every metric that
# they name is served.
groups:
  - name: confman
    rules:
      - alert: ConfmanDown
        expr: up{job="confman"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmandown
          summary: "{{ $labels.instance }} does not answer"
      - alert: ConfmanNoQuorum
        expr: sum by (job) (up{job="confman"}) < floor(count by (job) (up{job="confman"}) / 2) + 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmannoquorum
          summary: "fewer members than a majority answer: no write is taken"
      - alert: ConfmanNoLeader
        expr: etcd_server_has_leader{job="confman"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmannoleader
          summary: "{{ $labels.instance }} knows no leader"
      - alert: ConfmanLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="confman"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanleaderchanges
          summary: "{{ $labels.instance }} has seen {{ $value }} changes of leader in 15 minutes"
      - alert: ConfmanMemberLags
        expr: confman_raft_lag_max{job="confman"} > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanmemberlags
          summary: "a member lacks {{ $value }} entries of the log"
      - alert: ConfmanMembersFarApart
        expr: >
          histogram_quantile(0.99,
          rate(etcd_network_peer_round_trip_time_seconds_bucket{job="confman"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanmembersfarapart
          summary: "{{ $labels.instance }} to {{ $labels.To }}: a round trip takes {{ $value }} s"
      - alert: ConfmanNoSpace
        expr: confman_nospace{job="confman"} == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmannospace
          summary: "{{ $labels.instance }} refuses writes for want of disk or memory"
      - alert: ConfmanMemberStalled
        expr: confman_stalled{job="confman"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanmemberstalled
          summary: "{{ $labels.instance }} has stopped following the leader"
      - alert: ConfmanClockWrong
        expr: confman_clock_suspect{job="confman"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanclockwrong
          summary: "{{ $labels.instance }} does not trust its clock"
      - alert: ConfmanCorrupt
        expr: confman_corrupt{job="confman"} == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmancorrupt
          summary: "members have different states: the alarm CORRUPT is raised"
      - alert: ConfmanSealed
        expr: confman_sealed{job="confman"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmansealed
          summary: "{{ $labels.instance }} is sealed and cannot serve secrets"
      - alert: ConfmanDataDirCopied
        expr: confman_data_dir_copied{job="confman"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmandatadircopied
          summary: "{{ $labels.instance }} runs on a copied or moved data directory"
      # A certificate that ends with the peer CA is left to ConfmanPeerCaEnds.
      - alert: ConfmanCertificateEnds
        expr: >
          confman_certificate_end_seconds{job="confman"} > 0
          and confman_certificate_end_seconds{job="confman"} - time() < 14 * 86400
          unless confman_certificate_end_seconds{job="confman"} == confman_peer_ca_end_seconds{job="confman"}
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmancertificateends
          summary: "{{ $labels.instance }}: the certificate that clients are shown ends soon"
      - alert: ConfmanClientCaEnds
        expr: >
          confman_client_ca_end_seconds{job="confman"} > 0
          and confman_client_ca_end_seconds{job="confman"} - time() < 14 * 86400
          unless confman_client_ca_end_seconds{job="confman"} == confman_peer_ca_end_seconds{job="confman"}
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanclientcaends
          summary: "{{ $labels.instance }}: a certificate in trusted-ca-file expires soon"
      - alert: ConfmanPeerCertificateEnds
        expr: >
          confman_peer_certificate_end_seconds{job="confman"} > 0
          and confman_peer_certificate_end_seconds{job="confman"} - time() < 14 * 86400
          unless confman_peer_certificate_end_seconds{job="confman"} == confman_peer_ca_end_seconds{job="confman"}
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanpeercertificateends
          summary: "{{ $labels.instance }}: a certificate in peer-cert-file expires soon"
      - alert: ConfmanPeerClientCertificateEnds
        expr: >
          confman_peer_client_certificate_end_seconds{job="confman"} > 0
          and confman_peer_client_certificate_end_seconds{job="confman"} - time() < 14 * 86400
          unless confman_peer_client_certificate_end_seconds{job="confman"} == confman_peer_ca_end_seconds{job="confman"}
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanpeerclientcertificateends
          summary: "{{ $labels.instance }}: a certificate in peer-client-cert-file expires soon"
      - alert: ConfmanPeerCaEnds
        expr: >
          confman_peer_ca_end_seconds{job="confman"} > 0
          and confman_peer_ca_end_seconds{job="confman"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanpeercaends
          summary: "{{ $labels.instance }}: a certificate in peer-trusted-ca-file expires soon"
      - alert: ConfmanMemoryLow
        expr: >
          etcd_mvcc_db_total_size_in_bytes{job="confman"}
          / etcd_server_quota_backend_bytes{job="confman"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanmemorylow
          summary: "{{ $labels.instance }}: the store has {{ $value | humanizePercentage }} of what it may"
      - alert: ConfmanDiskLow
        expr: >
          confman_disk_free_bytes{job="confman"} < 2 * 1024 ^ 3
          or confman_disk_free_bytes{job="confman"}
          and predict_linear(confman_disk_free_bytes{job="confman"}[6h], 24 * 3600) < 0
          and confman_disk_free_bytes{job="confman"} offset 6h
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmandisklow
          summary: "{{ $labels.instance }}: the disk is filling up, and has {{ $value | humanize1024 }}B free"
      - alert: ConfmanSlowDisk
        expr: >
          histogram_quantile(0.99,
          rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="confman"}[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanslowdisk
          summary: "{{ $labels.instance }}: writing the log takes {{ $value }} s"
      - alert: ConfmanFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job="confman"}[5m]) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanfailedproposals
          summary: "{{ $labels.instance }}: {{ $value }} writes a second find no place in the log"
      - alert: ConfmanOverloaded
        expr: rate(confman_requests_overloaded_total{job="confman"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanoverloaded
          summary: "{{ $labels.instance }} refuses requests: too much is in progress"
      - alert: ConfmanAnswersRefused
        expr: increase(confman_answers_refused_total{job="confman"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmananswersrefused
          summary: "{{ $labels.instance }}: ranges ask for more at once than answers may hold"
      - alert: ConfmanAuditLost
        expr: increase(confman_audit_dropped_total{job="confman"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanauditlost
          summary: "{{ $labels.instance }}: {{ $value }} lines of the audit log are lost"
      - alert: ConfmanInstancesOut
        expr: >
          confman_service_instances_critical{job="confman"}
          / confman_service_instances{job="confman"} > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmaninstancesout
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of all instances of
            services fail their checks"
      - alert: ConfmanInstancesUnconfirmed
        expr: confman_service_instances_unconfirmed{job="confman"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmaninstancesunconfirmed
          summary: "{{ $labels.instance }}: {{ $value }} instances of services are silent, and stay in
            because many are at once"
      - alert: ConfmanProvisionalWrites
        expr: confman_service_provisional_entries{job="confman"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanprovisionalwrites
          summary: "{{ $labels.instance }}: {{ $value }} registry writes are not committed"
      - alert: ConfmanBackupOverdue
        expr: confman_backup_overdue{job="confman"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanbackupoverdue
          summary: "{{ $labels.instance }}: the newest backup is too old, or was not uploaded"
      - alert: ConfmanRegionCannotWrite
        expr: confman_region_alarm{job="confman", kind=~"home_away|fenced|clock_skew|removed|no_source|standby"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanregioncannotwrite
          summary: "{{ $labels.instance }}: shared keys cannot be written ({{ $labels.kind }},
            region {{ $labels.peer }})"
      - alert: ConfmanRegionAlarm
        expr: confman_region_alarm{job="confman", kind!~"home_away|fenced|clock_skew|removed|no_source|standby"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanregionalarm
          summary: "{{ $labels.instance }}: alarm {{ $labels.kind }} about region {{ $labels.peer }}"
      - alert: ConfmanRegionLags
        expr: confman_region_lag_seconds{job="confman"} > 10 and confman_region_up{job="confman"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanregionlags
          summary: "{{ $labels.instance }} is {{ $value }} s behind region {{ $labels.peer }}"
      - alert: ConfmanCheckpointsFail
        expr: increase(confman_checkpoints_failed_total{job="confman"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmancheckpointsfail
          summary: "{{ $labels.instance }}: a checkpoint could not be written"
      - alert: ConfmanSinkDown
        expr: max by (job) (confman_sinks_down{job="confman"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmansinkdown
          summary: "a sink is failing or stopped; confman sink list says why"
      - alert: ConfmanNotificationsFailing
        expr: max by (job) (confman_notification_targets_failing{job="confman"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmannotificationsfailing
          summary: "notifications do not reach a target; confman doctor names it"
      - alert: ConfmanSyncDown
        expr: max by (job) (confman_syncs_down{job="confman"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmansyncdown
          summary: "a sync is failing or stopped, so lookups may return instances that are gone"
      # It has no delay, because a short-lived certificate may have only seconds left.
      - alert: ConfmanServedCertificateExpires
        expr: max by (job, served_by, state) (confman_served_certificate_problem{job="confman"}) > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanservedcertificateexpires
          summary: "{{ $labels.served_by }} serves a certificate that is {{ $labels.state }}"
      - alert: ConfmanProjectCaExpires
        expr: max by (job) (confman_pki_cas_expiring{job="confman"}) > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanprojectcaexpires
          summary: "a CA for projects expires soon; confman doctor names it"
      - alert: ConfmanRotationWaiting
        expr: max by (job, rotation, client, reason) (confman_rotation_waiting{job="confman"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanrotationwaiting
          summary: "{{ $labels.rotation }} keeps its old password: {{ $labels.client }} {{ $labels.reason }}"
      - alert: ConfmanRotationStalled
        expr: max by (job, rotation) (confman_rotation_stalled{job="confman"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanrotationstalled
          summary: "the rotation of {{ $labels.rotation }} is failing or paused; confman doctor says why"
      - alert: ConfmanLeaseNotRevoked
        expr: sum by (job) (increase(confman_vault_lease_drops_failed_total{job="confman"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanleasenotrevoked
          summary: "the database account of an ended lease cannot be dropped; confman doctor says why"
      - alert: ConfmanErrors
        expr: >
          sum by (job, instance) (rate(grpc_server_handled_total{job="confman",
          grpc_code=~"Unknown|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance) (rate(grpc_server_handled_total{job="confman"}[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmanerrors
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the calls fail"
      - alert: ConfmanDescriptorsLow
        expr: process_open_fds{job="confman"} / process_max_fds{job="confman"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/runbooks/alerts.md#confmandescriptorslow
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its descriptors open"
