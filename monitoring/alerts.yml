# Alert rules for Prometheus. `critical` means that clients fail or data is at risk.
# Metrics that other servers also report are limited to the jobs whose name starts with `headwater`.
groups:
  - name: headwater
    rules:
      - alert: HeadwaterNodeDown
        expr: up{job=~"headwater.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: "Check that the node runs, and that Prometheus can connect and log in."

      - alert: HeadwaterNodeFenced
        expr: max by (job) (kafka_controller_kafkacontroller_fencedbrokercount{job=~"headwater.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has registered nodes that do not serve"
          description: "`headwater cluster status` names them. Start them, or unregister them."

      - alert: HeadwaterNoQuorum
        expr: max by (job) (headwater_quorum_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata quorum of {{ $labels.job }} has no leader"
          description: "Start or reconnect a majority of the voters."

      - alert: HeadwaterOfflinePartitions
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount{job=~"headwater.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has partitions without a leader"
          description: "Clients cannot read or write them. Run `headwater doctor`."

      - alert: HeadwaterUnderMinIsr
        expr: sum by (job, topic) (kafka_cluster_partition_underminisr{job=~"headwater.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Topic {{ $labels.topic }} rejects writes with acks=all"
          description: "Too few replicas are in sync. Run `headwater doctor`."

      - alert: HeadwaterUnderReplicated
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions{job=~"headwater.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has replicas that are out of sync"
          description: "Run `headwater doctor`."

      - alert: HeadwaterDamagedReplicas
        expr: headwater_damaged_replicas > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged replicas that are not repaired"
          description: "`headwater cluster status` names them and says what to do."

      - alert: HeadwaterOfflineReplicas
        expr: headwater_offline_replicas > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has replicas without a usable log"
          description: "Check its disk. The log of the node has the reason."

      - alert: HeadwaterDiskAlmostFull
        expr: headwater_disk_free_bytes / headwater_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10 % of the disk of {{ $labels.instance }} is free"
          description: "Free some space, lower the retention of large topics, or move replicas."

      - alert: HeadwaterSlowFlushes
        expr: rate(headwater_flush_duration_seconds_sum[5m]) / rate(headwater_flush_duration_seconds_count[5m]) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Flushes on {{ $labels.instance }} take more than 250 ms on average"
          description: "Producers wait for them. Check whether the disk is overloaded or failing."

      - alert: HeadwaterConsumerLag
        expr: max by (job, consumergroup, topic) (kafka_consumergroup_lag_seconds{job=~"headwater.*"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is more than 5 minutes behind in {{ $labels.topic }}"
          description: "Start or add consumers. Delete the group if it is no longer used."

      - alert: HeadwaterHangingTransaction
        expr: headwater_partition_transaction_age_seconds > 1200
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction in {{ $labels.topic }}-{{ $labels.partition }} has been open for more than 20 minutes"
          description: "Consumers with `read_committed` cannot get past it. Run `headwater doctor`."

      - alert: HeadwaterCertificateRejected
        expr: headwater_certificate_rejected > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects its new certificate files"
          description: "Fix them before the node restarts. `headwater doctor` gives the reason."

      - alert: HeadwaterCertificateExpires
        expr: headwater_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days"
          description: "Replace its files. The node loads them without a restart."

      - alert: HeadwaterIncompleteMetrics
        expr: headwater_scrape_errors > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Metrics of topics or groups are missing on {{ $labels.instance }}"
          description: "Alerts on lag may not fire. The log of the node has the reason."
