# promtool test rules deploy/monitoring/alerts.test.yml
# Each series is healthy for 30 minutes, and then shows a problem. Only the alert for that problem may fire.
# tests/metrics/test_alerts.py checks that no alert resolves when its metrics vanish.
rule_files:
  - alerts.yml

tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="headwater"}', values: 1x29 0x30}
      - {series: 'up{job="headwater", instance="other"}', values: 1x60}
    promql_expr_test:
      - &quiet {eval_time: 29m, expr: ALERTS, exp_samples: []}
      - eval_time: 50m
        expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="HeadwaterNodeDown"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_controller_kafkacontroller_fencedbrokercount{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterNodeFenced"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_quorum_has_leader{job="headwater"}', values: 1x29 0x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterNoQuorum"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterOfflinePartitions"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_cluster_partition_underminisr{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterUnderMinIsr"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_server_replicamanager_underreplicatedpartitions{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterUnderReplicated"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_damaged_replicas{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterDamagedReplicas"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_offline_replicas{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterOfflineReplicas"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_node_condition{job="headwater", condition="disk_almost_full"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterDiskAlmostFull"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_node_condition{job="headwater", condition="disk_slow"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterSlowDisk"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_node_condition{job="headwater", condition="clock_wrong"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterWrongClock"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_node_condition{job="headwater", condition="memory_almost_full"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMemoryAlmostFull"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_consumergroup_lag_seconds{job="headwater"}', values: 299x29 301x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterConsumerLag"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_partition_transaction_age_seconds{job="headwater"}', values: 900x29 1201x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterHangingTransaction"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_retention_held_bytes{job="headwater", topic="orders", partition="0", group="lake"}', values: _x30 1000x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterRetentionHeld"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_mirror_stopped{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMirrorStopped"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_mirror_report_age_seconds{job="headwater"}', values: 5x29 180+60x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMirrorSilent"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_mirror_recovery_point_age_seconds{job="headwater"}', values: 3x29 660+60x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMirrorRecoveryPointOld"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_mirror_stopped_groups{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMirrorIncomplete"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_mirror_stopped_topics{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMirrorIncomplete"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_mirror_lag{job="headwater"}', values: 100x29 100001x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterMirrorLag"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_certificate_expiry_timestamp_seconds{job="headwater"}', values: 1211400x60}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterCertificateExpires"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_certificate_rejected{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterCertificateRejected"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_scrape_errors{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterIncompleteMetrics"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_consumergroup_uncommitted_partitions{job="headwater"}', values: 0x29 5x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterConsumerNotCommitting"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kafka_consumergroup_given_up_records{job="headwater"}', values: 0x29 1x30}
      - {series: 'kafka_consumergroup_given_up_timestamp_seconds{job="headwater"}', values: 0x29 1800x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterShareRecordsGivenUp"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_share_dead_letter_failures_total{job="headwater"}', values: 0x29 1+1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterDeadLettersFailing"}', value: 1}]

  # Service discovery removes the last node.
  - interval: 1m
    input_series:
      - {series: 'up{job="headwater"}', values: 1x29 stale}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterClusterDown"}', value: 1}]

  # A group that catches up is no longer reported, although a node is down.
  - interval: 1m
    input_series:
      - {series: 'up{job="headwater"}', values: 0x60}
      - {series: 'up{job="headwater", instance="other"}', values: 1x60}
      - {series: 'kafka_consumergroup_lag_seconds{job="headwater"}', values: 301x29 0x30}
      - {series: 'kafka_consumergroup_current_offset{job="headwater"}', values: 1x60}
    promql_expr_test:
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterNodeDown"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_node_condition{job="headwater", condition="link_broken"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterBrokenLink"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_export_stopped{job="headwater", topic="t"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterExportStopped"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_export_bad_rows_total{job="headwater", topic="t"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterExportBadRows"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_data_loss_decisions_total{job="headwater", cause="accepted"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterRecordsLost"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_backup_stopped{job="headwater"}', values: 0x29 1x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterBackupStopped"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'headwater_backup_retrying{job="headwater"}', values: 0x29 0x30}
      - {series: 'headwater_backup_recovery_point_age_seconds{job="headwater"}', values: 3600x29 3601x30}
    promql_expr_test:
      - *quiet
      - eval_time: 50m
        expr: *firing
        exp_samples: [{labels: '{alertname="HeadwaterBackupRecoveryPointOld"}', value: 1}]
