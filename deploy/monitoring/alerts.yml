# Alert rules for Prometheus. `critical` means that clients fail or data is at risk.
# Metrics that other servers also report are limited to the jobs whose name starts with `headwater`.
#
# An alert must not resolve because its node has stopped reporting. So each expression has a second part, which keeps a
# firing alert while metrics of its cluster are missing, unless those that would show the problem are there.
groups:
  - name: headwater
    rules:
      # Targets that service discovery has removed have no `up`, so a cluster is remembered for a day.
      - record: job:up:seen1d
        expr: group by (job) (last_over_time(up{job=~"headwater.*"}[1d]))

      # Only the leader of the quorum counts fenced nodes and offline partitions. The other nodes report 0.
      - record: job:controller:present
        expr: group by (job) (kafka_controller_kafkacontroller_activecontrollercount{job=~"headwater.*"} == 1)

      - record: job:leaders:present
        expr: job:controller:present unless on (job) kafka_controller_kafkacontroller_offlinepartitionscount > 0

      - record: job:metrics:missing
        expr: |
          job:up:seen1d unless on (job) (
            min by (job) (up) == 1
            unless on (job) headwater_scrape_errors > 0
            unless on (job) kafka_controller_kafkacontroller_fencedbrokercount > 0
            unless on (job) (headwater_quorum_has_leader unless on (job) job:leaders:present)
          )

      - alert: HeadwaterClusterDown
        expr: job:up:seen1d unless on (job) up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no node of {{ $labels.job }}"
          description: "Start the nodes, or check that Prometheus can connect and log in."

      - alert: HeadwaterNodeDown
        expr: |
          up{job=~"headwater.*"} == 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterNodeDown", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: "Check that the node runs, and that Prometheus can connect and log in."

      - alert: HeadwaterNodeFenced
        expr: |
          max by (job) (kafka_controller_kafkacontroller_fencedbrokercount{job=~"headwater.*"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterNodeFenced", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job) job:controller:present
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has registered nodes that do not serve"
          description: "`headwater cluster status` names them. Start them, or unregister them."

      - alert: HeadwaterNoQuorum
        expr: |
          max by (job) (headwater_quorum_has_leader) == 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterNoQuorum", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job) headwater_quorum_has_leader
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata quorum of {{ $labels.job }} has no leader"
          description: "Start or reconnect a majority of the voters."

      - alert: HeadwaterOfflinePartitions
        expr: |
          max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount{job=~"headwater.*"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterOfflinePartitions", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job) job:controller:present
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has partitions without a leader"
          description: "Clients cannot read or write them. Run `headwater doctor`."

      - alert: HeadwaterUnderMinIsr
        expr: |
          sum by (job, topic) (kafka_cluster_partition_underminisr{job=~"headwater.*"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterUnderMinIsr", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic) (count by (job, topic) (kafka_cluster_partition_underminisr) >= max by (job, topic) (kafka_topic_partitions))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Topic {{ $labels.topic }} rejects writes with acks=all"
          description: "Too few replicas are in sync. Run `headwater doctor`."

      - alert: HeadwaterUnderReplicated
        expr: |
          sum by (job) (kafka_server_replicamanager_underreplicatedpartitions{job=~"headwater.*"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterUnderReplicated", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job) (job:leaders:present and min by (job) (up) == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has replicas that are out of sync"
          description: "Run `headwater doctor`."

      - alert: HeadwaterDamagedReplicas
        expr: |
          headwater_damaged_replicas > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterDamagedReplicas", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged replicas that are not repaired"
          description: "`headwater cluster status` names them and says what to do."

      - alert: HeadwaterOfflineReplicas
        expr: |
          headwater_offline_replicas > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterOfflineReplicas", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has replicas without a usable log"
          description: "Check its disk. The log of the node has the reason."

      - alert: HeadwaterDiskAlmostFull
        expr: |
          max without (condition) (headwater_node_condition{condition=~"disk_(almost_)?full"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterDiskAlmostFull", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full or almost full"
          description: "Free some space, lower the retention of large topics, or move replicas."

      - alert: HeadwaterRetentionHeld
        expr: |
          sum without (topic, partition) (headwater_retention_held_bytes) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterRetentionHeld", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} holds {{ $value | humanize }}B of expired records on {{ $labels.instance }}"
          description: "Let the group catch up, or remove it from `retention.groups`. `headwater doctor` names the topics."

      - alert: HeadwaterSlowDisk
        expr: |
          max without (condition) (headwater_node_condition{condition="disk_slow"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterSlowDisk", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          description: "Check whether it is overloaded or failing."

      - alert: HeadwaterWrongClock
        expr: |
          max without (condition) (headwater_node_condition{condition="clock_wrong"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterWrongClock", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} has jumped, or differs from those of other nodes"
          description: "Synchronize it with NTP. If the new time is right, run `headwater cluster confirm-time`."

      - alert: HeadwaterBrokenLink
        expr: |
          max without (condition) (headwater_node_condition{condition="link_broken"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterBrokenLink", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and another node cannot connect in both directions"
          description: "`headwater cluster status` names both. Check the firewall and the advertised addresses."

      - alert: HeadwaterMemoryAlmostFull
        expr: |
          max without (condition) (headwater_node_condition{condition="memory_almost_full"}) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterMemoryAlmostFull", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon reject new groups, producers and topics"
          description: "Delete unused groups and topics, or raise `headwater.memory.bytes`."

      - alert: HeadwaterConsumerLag
        expr: |
          max by (job, consumergroup, topic) (kafka_consumergroup_lag_seconds{job=~"headwater.*"}) > 300
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterConsumerLag", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, consumergroup, topic) (count by (job, consumergroup, topic) (kafka_consumergroup_lag_seconds)
              == count by (job, consumergroup, topic) (kafka_consumergroup_current_offset))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is more than 5 minutes behind in {{ $labels.topic }}"
          description: "Start or add consumers. Delete the group if it is no longer used."

      - alert: HeadwaterConsumerNotCommitting
        expr: |
          max by (job, consumergroup, topic) (max_over_time(kafka_consumergroup_uncommitted_partitions{job=~"headwater.*"}[2m])) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterConsumerNotCommitting", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, consumergroup, topic) kafka_consumergroup_lag_exact == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} reads partitions of {{ $labels.topic }} without committing"
          description: "Its lag there is unknown. Look for a consumer that is stuck, or that never commits."

      - alert: HeadwaterShareRecordsGivenUp
        expr: |
          max by (job, consumergroup, outcome) (kafka_consumergroup_given_up_records{job=~"headwater.*"}) > 0
            and on (job, consumergroup) time() - kafka_consumergroup_given_up_timestamp_seconds < 86400
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterShareRecordsGivenUp", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, consumergroup) kafka_consumergroup_given_up_records
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.consumergroup }} has given up records ({{ $labels.outcome }})"
          description: "Run `headwater doctor`. After a repair, `headwater group redrive` sends dead letters back."

      - alert: HeadwaterDeadLettersFailing
        expr: |
          increase(headwater_share_dead_letter_failures_total[10m]) > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterDeadLettersFailing", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write the dead letters of a share group"
          description: "Their records stay unfinished. Run `headwater doctor`."

      - alert: HeadwaterHangingTransaction
        expr: |
          headwater_partition_transaction_age_seconds > 1200
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterHangingTransaction", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic, partition) kafka_cluster_partition_underminisr
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction in {{ $labels.topic }}-{{ $labels.partition }} has been open for more than 20 minutes"
          description: "Consumers with `read_committed` cannot get past it. Run `headwater doctor`."

      - alert: HeadwaterMirrorStopped
        expr: |
          headwater_mirror_stopped > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterMirrorStopped", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic, partition) kafka_cluster_partition_underminisr
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Copying to {{ $labels.topic }}-{{ $labels.partition }} has stopped"
          description: "The copy could no longer be exact. Run `headwater doctor`."

      - alert: HeadwaterMirrorSilent
        expr: |
          headwater_mirror_report_age_seconds > 120
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterMirrorSilent", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic, partition) kafka_cluster_partition_underminisr
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No copier reports on the source of {{ $labels.topic }}-{{ $labels.partition }}"
          description: "The lag is unknown. Check that `headwater mirror` runs and reaches both clusters."

      - alert: HeadwaterMirrorRecoveryPointOld
        expr: |
          headwater_mirror_recovery_point_age_seconds > 600
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterMirrorRecoveryPointOld", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic, partition) kafka_cluster_partition_underminisr
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.topic }} has no recovery point from the last 10 minutes"
          description: "After a forced promotion, groups would repeat all later work. Run `headwater doctor`."

      - alert: HeadwaterMirrorIncomplete
        expr: |
          headwater_mirror_stopped_groups > 0 or headwater_mirror_stopped_topics > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterMirrorIncomplete", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic, partition) kafka_cluster_partition_underminisr
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The copier of {{ $labels.topic }} leaves out a selected group or topic"
          description: "After a promotion, groups would skip or repeat records. Run `headwater mirror status`."

      - alert: HeadwaterMirrorLag
        expr: |
          headwater_mirror_lag > 100000
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterMirrorLag", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, topic, partition) kafka_cluster_partition_underminisr
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.topic }}-{{ $labels.partition }} is more than 100,000 offsets behind"
          description: "A forced promotion would lose these records. Check the copier's rate and connection."

      - alert: HeadwaterBackupStopped
        expr: |
          headwater_backup_stopped > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterBackupStopped", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The backup {{ $labels.instance }} leaves out a partition"
          description: "Its log names the partition, and says what to do."

      - alert: HeadwaterBackupRecoveryPointOld
        expr: |
          headwater_backup_retrying unless headwater_backup_recovery_point_age_seconds <= 3600
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterBackupRecoveryPointOld", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup {{ $labels.instance }} has no recovery point from the last hour"
          description: "A restore would lack all later work. Check that the backup reaches the cluster and its store."

      - alert: HeadwaterExportStopped
        expr: |
          headwater_export_stopped > 0 or headwater_export_retrying > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterExportStopped", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The export of {{ $labels.topic }} has stopped"
          description: "Its log and `headwater lake status` show the error."

      # Unlike `increase`, these two also notice a counter whose first sample is above 0.
      - alert: HeadwaterExportBadRows
        expr: |
          (headwater_export_bad_rows_total > 0 unless headwater_export_bad_rows_total == headwater_export_bad_rows_total offset 1h)
          or (headwater_export_dead_letters_total > 0 unless headwater_export_dead_letters_total == headwater_export_dead_letters_total offset 1h)
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterExportBadRows", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The export of {{ $labels.topic }} has met bad records"
          description: "The column `__value_error`, or the headers of the dead letters, have the reasons."

      - alert: HeadwaterRecordsLost
        expr: |
          (headwater_data_loss_decisions_total > 0 unless headwater_data_loss_decisions_total == headwater_data_loss_decisions_total offset 1d)
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterRecordsLost", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Acknowledged records may be lost ({{ $labels.cause }})"
          description: "Run `headwater doctor`. The log of {{ $labels.instance }} names the partitions."

      - alert: HeadwaterCertificateRejected
        expr: |
          headwater_certificate_rejected > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterCertificateRejected", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects its new certificate files"
          description: "Fix them before the node restarts. `headwater doctor` gives the reason."

      - alert: HeadwaterCertificateExpires
        expr: |
          headwater_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterCertificateExpires", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days"
          description: "Replace its files. The node loads them without a restart."

      - alert: HeadwaterIncompleteMetrics
        expr: |
          headwater_scrape_errors > 0
          or max without (alertname, alertstate, severity) (ALERTS{alertname="HeadwaterIncompleteMetrics", alertstate="firing"})
            and on (job) job:metrics:missing
            unless on (job, instance) up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Metrics of topics or groups are missing on {{ $labels.instance }}"
          description: "Alerts on lag may not fire. The log of the node has the reason."
