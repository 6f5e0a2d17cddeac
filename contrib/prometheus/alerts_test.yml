rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      - {series: 'confman_region_alarm{job="confman", instance="a", kind="home_away", peer="eu"}', values: '1x10'}
      - {series: 'confman_region_alarm{job="confman", instance="a", kind="away", peer="eu"}', values: '1x10'}
      - {series: 'confman_region_lag_seconds{job="confman", instance="a", peer="eu"}', values: '99x10'}
      - {series: 'confman_region_up{job="confman", instance="a", peer="eu"}', values: '0x10'}
      - {series: 'confman_region_lag_seconds{job="confman", instance="a", peer="ap"}', values: '30x10'}
      - {series: 'confman_region_up{job="confman", instance="a", peer="ap"}', values: '1x10'}
    alert_rule_test:
      - eval_time: 4m
        alertname: ConfmanRegionCannotWrite
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a, kind: home_away, peer: eu}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanregioncannotwrite
              summary: "a: shared keys cannot be written (home_away, region eu)"
      - eval_time: 4m
        alertname: ConfmanRegionAlarm
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a, kind: away, peer: eu}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanregionalarm
              summary: "a: alarm away about region eu"
      - eval_time: 4m
        alertname: ConfmanRegionLags
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a, peer: ap}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanregionlags
              summary: "a is 30 s behind region ap"
  - interval: 30s
    input_series:
      - {series: 'up{job="confman", instance="a"}', values: '1x20'}
      - {series: 'up{job="confman", instance="b"}', values: '1x5 0x15'}
      - {series: 'up{job="confman", instance="c"}', values: '1x10 0x10'}
      - {series: 'etcd_server_has_leader{job="confman", instance="a"}', values: '1x10 0x10'}
      - {series: 'confman_nospace{job="confman", instance="a"}', values: '0x10 1x10'}
      - {series: 'confman_stalled{job="confman", instance="a"}', values: '0x10 1x10'}
      - {series: 'confman_clock_suspect{job="confman", instance="a"}', values: '0x10 1x10'}
    alert_rule_test:
      - eval_time: 9m
        alertname: ConfmanMemberStalled
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanmemberstalled
              summary: "a has stopped following the leader"
      - eval_time: 9m
        alertname: ConfmanClockWrong
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanclockwrong
              summary: "a does not trust its clock"
      - eval_time: 2m
        alertname: ConfmanDown
        exp_alerts: []
      - eval_time: 5m
        alertname: ConfmanDown
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: b}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmandown
              summary: "b does not answer"
      - eval_time: 5m
        alertname: ConfmanNoQuorum
        exp_alerts: []
      - eval_time: 9m
        alertname: ConfmanNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: confman}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmannoquorum
              summary: "fewer members than a majority answer: no write is taken"
      - eval_time: 9m
        alertname: ConfmanNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmannoleader
              summary: "a knows no leader"
      - eval_time: 9m
        alertname: ConfmanNoSpace
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmannospace
              summary: "a refuses writes for want of disk or memory"
  - interval: 30s
    input_series:
      - series: 'confman_corrupt{job="confman", instance="a"}'
        values: '0x4 1x20'
      - series: 'confman_certificate_end_seconds{job="confman", instance="a"}'
        values: '1000000x30'
      - series: 'confman_certificate_end_seconds{job="confman", instance="b"}'
        values: '0x30'
      - series: 'confman_certificate_end_seconds{job="confman", instance="c"}'
        values: '9000000x30'
    alert_rule_test:
      - eval_time: 1m
        alertname: ConfmanCorrupt
        exp_alerts: []
      - eval_time: 5m
        alertname: ConfmanCorrupt
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmancorrupt
              summary: "members have different states: the alarm CORRUPT is raised"
      - eval_time: 5m
        alertname: ConfmanCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmancertificateends
              summary: "a: the certificate that clients are shown ends soon"
  - interval: 30s
    input_series:
      - series: 'grpc_server_handled_total{job="confman", instance="a", grpc_code="OK"}'
        values: '0+98x40'
      - series: 'grpc_server_handled_total{job="confman", instance="a", grpc_code="Internal"}'
        values: '0+2x40'
      - {series: 'confman_service_instances{job="confman", instance="a"}', values: '40x40'}
      - {series: 'confman_service_instances_critical{job="confman", instance="a"}', values: '10x40'}
      - {series: 'confman_service_instances_unconfirmed{job="confman", instance="a"}', values: '3x40'}
      - {series: 'confman_audit_dropped_total{job="confman", instance="a"}', values: '0x20 7x20'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="confman", instance="a"}', values: '95x40'}
      - {series: 'etcd_server_quota_backend_bytes{job="confman", instance="a"}', values: '100x40'}
    alert_rule_test:
      - eval_time: 12m
        alertname: ConfmanErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanerrors
              summary: "a: 2% of the calls fail"
      - eval_time: 12m
        alertname: ConfmanInstancesUnconfirmed
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmaninstancesunconfirmed
              summary: "a: 3 instances of services are silent, and stay in because many are at once"
      - eval_time: 12m
        alertname: ConfmanInstancesOut
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmaninstancesout
              summary: "a: 25% of all instances of services fail their checks"
      - eval_time: 12m
        alertname: ConfmanMemoryLow
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanmemorylow
              summary: "a: the store has 95% of what it may"
      - eval_time: 9m
        alertname: ConfmanAuditLost
        exp_alerts: []
  - interval: 30s
    input_series:
      - {series: 'confman_client_ca_end_seconds{job="confman", instance="a"}', values: '1000000x4'}
      - {series: 'confman_client_ca_end_seconds{job="confman", instance="b"}', values: '0x4'}
      - {series: 'confman_client_ca_end_seconds{job="confman", instance="c"}', values: '9000000x4'}
      - {series: 'confman_peer_certificate_end_seconds{job="confman", instance="a"}', values: '1000000x4'}
      - {series: 'confman_peer_certificate_end_seconds{job="confman", instance="b"}', values: '0x4'}
      - {series: 'confman_peer_certificate_end_seconds{job="confman", instance="c"}', values: '9000000x4'}
      - {series: 'confman_peer_client_certificate_end_seconds{job="confman", instance="a"}', values: '1000000x4'}
      - {series: 'confman_peer_client_certificate_end_seconds{job="confman", instance="b"}', values: '0x4'}
      - {series: 'confman_peer_client_certificate_end_seconds{job="confman", instance="c"}', values: '9000000x4'}
      - {series: 'confman_peer_ca_end_seconds{job="confman", instance="a"}', values: '1100000x4'}
      - {series: 'confman_peer_ca_end_seconds{job="confman", instance="b"}', values: '0x4'}
      - {series: 'confman_peer_ca_end_seconds{job="confman", instance="c"}', values: '9000000x4'}
    alert_rule_test:
      - eval_time: 1m
        alertname: ConfmanClientCaEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanclientcaends
              summary: "a: a certificate in trusted-ca-file expires soon"
      - eval_time: 1m
        alertname: ConfmanPeerCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanpeercertificateends
              summary: "a: a certificate in peer-cert-file expires soon"
      - eval_time: 1m
        alertname: ConfmanPeerClientCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanpeerclientcertificateends
              summary: "a: a certificate in peer-client-cert-file expires soon"
      - eval_time: 1m
        alertname: ConfmanPeerCaEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanpeercaends
              summary: "a: a certificate in peer-trusted-ca-file expires soon"
  - interval: 1m
    input_series:
      - {series: 'confman_sealed{job="confman", instance="a"}', values: '1x4'}
      - {series: 'confman_sealed{job="confman", instance="b"}', values: '0 0 0 1 0'}
    alert_rule_test:
      - eval_time: 3m
        alertname: ConfmanSealed
        exp_alerts:
          - exp_labels: {severity: critical, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmansealed
              summary: "a is sealed and cannot serve secrets"
  - name: a moved member has not been confirmed
    interval: 1m
    input_series:
      - {series: 'confman_data_dir_copied{job="confman", instance="a"}', values: 1x5}
      - {series: 'confman_data_dir_copied{job="confman", instance="b"}', values: 1 0x4}
    alert_rule_test:
      - eval_time: 3m
        alertname: ConfmanDataDirCopied
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: a}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmandatadircopied
              summary: "a runs on a copied or moved data directory"
  - name: certificates that end with their CA raise only the CA's alert
    interval: 1m
    input_series:
      - {series: 'confman_certificate_end_seconds{job="confman", instance="a"}', values: '1000000x4'}
      - {series: 'confman_peer_certificate_end_seconds{job="confman", instance="a"}', values: '1000000x4'}
      - {series: 'confman_peer_ca_end_seconds{job="confman", instance="a"}', values: '1000000x4'}
    promql_expr_test:
      - eval_time: 1m
        expr: count by (alertname) (ALERTS{alertname=~".*Ends"})
        exp_samples: [{labels: '{alertname="ConfmanPeerCaEnds"}', value: 1}]
  - name: a disk that is small or filling raises the alert, and a new or slowly filling one does not
    interval: 5m
    input_series:
      - {series: 'confman_disk_free_bytes{job="confman", instance="small"}', values: '1073741824x84'}
      - {series: 'confman_disk_free_bytes{job="confman", instance="filling"}', values: '19139657728-100000000x84'}
      - {series: 'confman_disk_free_bytes{job="confman", instance="slow"}', values: '19139657728-1000000x84'}
      - {series: 'confman_disk_free_bytes{job="confman", instance="new"}', values: '_x78 19139657728-100000000x6'}
    alert_rule_test:
      - eval_time: 7h
        alertname: ConfmanDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, instance: small}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmandisklow
              summary: "small: the disk is filling up, and has 1GiB free"
          - exp_labels: {severity: warning, job: confman, instance: filling}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmandisklow
              summary: "filling: the disk is filling up, and has 10GiB free"
  - interval: 1m
    input_series:
      - {series: 'confman_vault_lease_drops_failed_total{job="confman", instance="a"}', values: '0+1x20 20x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: ConfmanLeaseNotRevoked
        exp_alerts:
          - exp_labels: {severity: warning, job: confman}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanleasenotrevoked
              summary: "the database account of an ended lease cannot be dropped; confman doctor says why"
      - eval_time: 35m
        alertname: ConfmanLeaseNotRevoked
  - interval: 1m
    input_series:
      - series: 'confman_served_certificate_problem{job="confman", instance="a",
          served_by="default/web/10.0.0.5/web-1", state="expiring"}'
        values: '1 1 stale'
      - {series: 'confman_pki_cas_expiring{job="confman", instance="a"}', values: '0 0 1'}
    alert_rule_test:
      - eval_time: 1m
        alertname: ConfmanServedCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, state: expiring,
                         served_by: default/web/10.0.0.5/web-1}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanservedcertificateexpires
              summary: "default/web/10.0.0.5/web-1 serves a certificate that is expiring"
      - {eval_time: 2m, alertname: ConfmanServedCertificateExpires, exp_alerts: []}
      - {eval_time: 1m, alertname: ConfmanProjectCaExpires, exp_alerts: []}
      - eval_time: 2m
        alertname: ConfmanProjectCaExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: confman}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanprojectcaexpires
              summary: "a CA for projects expires soon; confman doctor names it"
  # The leader changes from a to b after 10 minutes, which does not restart the alerts.
  - interval: 1m
    input_series:
      - series: 'confman_rotation_waiting{job="confman", instance="a", rotation="secret/shop/db",
          client="web/1", reason="is behind"}'
        values: '1x9 stale'
      - series: 'confman_rotation_waiting{job="confman", instance="b", rotation="secret/shop/db",
          client="web/1", reason="is behind"}'
        values: '_x10 1x10'
      - series: 'confman_rotation_stalled{job="confman", instance="b", rotation="secret/shop/db"}'
        values: '0x4 1x4 0x10'
      - series: 'confman_rotation_stalled{job="confman", instance="b", rotation="admin/main"}'
        values: '1x20'
    alert_rule_test:
      - {eval_time: 14m, alertname: ConfmanRotationWaiting, exp_alerts: []}
      - eval_time: 16m
        alertname: ConfmanRotationWaiting
        exp_alerts:
          - exp_labels:
              {severity: warning, job: confman, rotation: secret/shop/db, client: web/1,
               reason: is behind}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanrotationwaiting
              summary: "secret/shop/db keeps its old password: web/1 is behind"
      - eval_time: 20m
        alertname: ConfmanRotationStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: confman, rotation: admin/main}
            exp_annotations:
              runbook: docs/runbooks/alerts.md#confmanrotationstalled
              summary: "the rotation of admin/main is failing or paused; confman doctor says why"
