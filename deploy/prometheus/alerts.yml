# Alerting rules for Janus. Alerts use the conventional Kafka names where they exist.
# critical: data is unavailable or at risk. warning: one more failure could cause an outage.
groups:
  - name: janus-partitions
    rules:
      - alert: OfflinePartitions
        expr: max by (cluster) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Offline partitions: {{ $value }}"
          action: "Run `janus status` to list the partitions, and start the brokers that host their replicas."
      - alert: UnderMinIsrPartitions
        expr: sum by (cluster, instance) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Partitions below min.insync.replicas on {{ $labels.instance }}: {{ $value }}"
          action: "Writes with acks=all are rejected. Restore the followers, or lower min.insync.replicas at the cost of durability."
      - alert: UncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "An unclean leader election may have lost acknowledged records"
          action: "Check for missing records. Set unclean.leader.election.enable=false to prevent unclean elections."
      - alert: UnderReplicatedPartitions
        expr: sum by (cluster, instance) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Under-replicated partitions on {{ $labels.instance }}: {{ $value }}"
          action: "Check for brokers that are down, fenced or slow."
      - alert: OfflineReplicas
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Offline replicas on {{ $labels.instance }}: {{ $value }}"
          action: "Check the broker log for disk failures, permission errors or corrupt files."
      - alert: HaltedReplicas
        expr: janus_halted_replicas > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Followers whose leader lacks committed records on {{ $labels.instance }}: {{ $value }}"
          action: "Run `janus strays list`, then `janus strays restore --replace` or `janus strays resume`."
      - alert: StrayLogs
        expr: janus_stray_logs > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Stray logs on {{ $labels.instance }}: {{ $value }}"
          action: "Run `janus strays list`, then restore or delete them. They may be the only copy."
      - alert: LongOpenTransaction
        # Raise the threshold if your transactions, such as Flink's checkpoints, take longer.
        expr: janus_oldest_open_transaction_age_seconds > 600
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A transaction on {{ $labels.instance }} has held back read_committed consumers for {{ $value | humanizeDuration }}"
          action: "Find its producer with `janus transactions list --state Ongoing`."
      - alert: HangingTransactions
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions on {{ $labels.instance }} with a transaction that has outlived transaction.max.timeout.ms: {{ $value }}"
          action: "Check `janus status`, then run `janus transactions list --hanging`."
      - alert: FollowerLag
        expr: kafka_server_replicafetchermanager_maxlag > 100000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A follower on {{ $labels.instance }} is {{ $value }} records behind the leader"
          action: "Check disk, network and CPU utilization on the broker."

  - name: janus-room
    rules:
      - record: janus:consumergroup_lag
        expr: >-
          sum by (cluster, consumergroup, topic) (
          max by (cluster, topic, partition) (kafka_topic_partition_current_offset)
          - on (cluster, topic, partition) group_right
          max by (cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset))
      - record: janus:share_group_lag
        expr: >-
          sum by (cluster, group, topic) (
          max by (cluster, topic, partition) (kafka_topic_partition_current_offset)
          - on (cluster, topic, partition) group_right
          max by (cluster, group, topic, partition) (janus_share_group_position))
      - alert: OfflineLogDirectory
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs without {{ $value }} of its log directories"
          action: "Run `janus status` to see which. Repair or replace the disk, and restart the broker."
      - alert: CorruptionNotRepaired
        expr: janus_corrupt_ranges > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Corrupt ranges on {{ $labels.instance }} that no other replica has supplied: {{ $value }}"
          action: "Search the broker log for `cannot repair`, and start the replicas that it names."
      - alert: DiskCorruptsData
        expr: increase(janus_corrupt_ranges_found_total[1h]) + increase(janus_scrubber_errors_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt or unreadable data in the last hour"
          action: "The broker log names the files. Check the disk, and replace it if this repeats."
      - alert: DiskAlmostFull
        expr: janus_disk_free_bytes / janus_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free space"
          action: "Lower retention.ms or retention.bytes for the largest topics, add a disk, or reassign partitions."
      - alert: DiskFullSoon
        expr: predict_linear(janus_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} is predicted to be full within 24 hours"
          action: "Run `janus topics describe` to find the largest partitions."
      - alert: ConsumerGroupFallsBehind
        # Fires when lag is both high and greater than it was 10 minutes ago.
        expr: >-
          (janus:consumergroup_lag > 10000) and (janus:consumergroup_lag > janus:consumergroup_lag offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Lag of group {{ $labels.consumergroup }} on {{ $labels.topic }} is {{ $value }} records and growing"
          action: "Inspect the group with `janus groups describe GROUP`. Add consumers or increase their throughput."
      - alert: ShareGroupFallsBehind
        expr: >-
          (janus:share_group_lag > 10000) and (janus:share_group_lag > janus:share_group_lag offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Lag of share group {{ $labels.group }} on {{ $labels.topic }} is {{ $value }} records and growing"
          action: "Run `janus status` and `janus groups describe GROUP`. Add consumers, or unblock the group's dead letters."

  - name: janus-control
    rules:
      - alert: MetadataStoreRejected
        expr: janus_metadata_store_rejected > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects the metadata store as empty, outdated, forked, foreign or edited"
          action: "Run `janus status` for the cause. Correct zookeeper.connect or the data directories, or run `janus mode recover`. Do not wipe brokers."
      - alert: AbnormalControllerState
        expr: sum by (cluster) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The cluster has {{ $value }} active controllers; expected 1"
          action: "Metadata cannot change without an active controller. Check the controllers and, in ZooKeeper mode, the ensemble."
      - alert: BrokersFenced
        expr: max by (cluster) (kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Fenced brokers: {{ $value }}"
          action: "Start the brokers, or decommission them with `janus brokers drain N` and `janus brokers remove N`."
      - alert: ModeSwitchStalled
        expr: max by (cluster) (janus_controller_switch_in_progress) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A mode switch has been in progress for more than 5 minutes"
          action: "Run `janus mode status` to see what it waits for, or `janus mode abort`."
      - alert: ZooKeeperServerDown
        expr: up{job="zookeeper"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "ZooKeeper server {{ $labels.instance }} does not respond"
          action: "Start it. If the ensemble loses its majority, no leader can fail over."
      - alert: BrokerLeaseLost
        expr: janus_broker_lease_valid == 0 and janus_broker_epoch >= 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot renew its lease; it keeps serving, and handles acks=1 like acks=all"
          action: "Check connectivity from the broker to the controllers and, in ZooKeeper mode, to the ensemble."
      - alert: ServerNotReady
        expr: janus_ready == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          action: "Request /readyz on the server to see the reason."
      - alert: ControllersChangeOften
        expr: sum by (cluster) (increase(janus_controller_elections_total[10m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} controller elections in the last 10 minutes"
          action: "Check the controllers for slow disks, process pauses and network failures."
      - alert: MetadataCommitsSlow
        expr: >-
          histogram_quantile(0.99, sum by (cluster, le) (rate(janus_controller_commit_seconds_bucket[5m])))
          > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 metadata commit latency is {{ $value }} s"
          action: "Check disk latency on the controllers or the ZooKeeper servers."
      - alert: BrokerBehindOnMetadata
        expr: >-
          max by (cluster) (kafka_controller_kafkacontroller_lastappliedrecordoffset)
          - on (cluster) group_right
          kafka_server_broker_metadata_metrics_last_applied_record_offset > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Metadata on {{ $labels.instance }} has lagged behind the controller for 1 minute"
          action: "Check the broker log and the broker's connection to the active controller."

  - name: janus-servers
    rules:
      - alert: ServerDegraded
        expr: janus_conditions{severity="degraded"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the condition {{ $labels.condition }}; instances: {{ $value }}"
          action: "Run `janus status` for the details and the remedy, and see {{ $labels.manual }}."
      - alert: MirrorStopped
        # The brokers report this also while no copier runs. mirror-alerts.yml has the copiers' rules.
        expr: max by (cluster) (janus_conditions{condition="mirror_stopped"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A mirrored topic has stopped following its source"
          action: "Run `janus mirror status`, and then resume the topic or fail over."
      - alert: BackupOverdue
        expr: janus_conditions{condition="backup_overdue"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no complete backup within janus.backup.max.age.ms"
          action: "Read the log of janus-backup.service or of the backup's Job, and then start a backup."
      - alert: ServerNotice
        expr: janus_conditions{severity="notice", condition!~"mirror_stopped|backup_overdue"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the notice {{ $labels.condition }}; instances: {{ $value }}"
          action: "Run `janus status` for the details and the remedy, and see {{ $labels.manual }}."
      - alert: ScrapeProblem
        expr: up{job=~"janus-.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          action: "Check that the process is running and that janus.metrics.listener is set."
      - alert: FailedProduceRequests
        expr: rate(kafka_server_brokertopicmetrics_failedproducerequests_total{topic=""}[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Failed produce requests per second on {{ $labels.instance }}: {{ $value }}"
          action: "See kafka_network_requestmetrics_errors_total for the error codes."
      - alert: FailedFetchRequests
        expr: rate(kafka_server_brokertopicmetrics_failedfetchrequests_total{topic=""}[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Failed fetch requests per second on {{ $labels.instance }}: {{ $value }}"
          action: "See kafka_network_requestmetrics_errors_total for the error codes."
      - alert: UnsupportedRequests
        expr: increase(janus_unsupported_requests_total[10m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A client keeps sending requests that {{ $labels.instance }} does not support"
          action: "Search the broker's log for `is not supported`, and upgrade the client that it names."
      - alert: ProduceSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (cluster, instance, le) (rate(janus_network_request_seconds_bucket{request="Produce"}[5m])))
          > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 produce latency on {{ $labels.instance }} is {{ $value }} s"
          action: "Check follower lag first, because requests with acks=all wait for replication."
      - alert: RequestThreadsBusy
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Request threads on {{ $labels.instance }} are more than 90% busy"
          action: "Increase num.network.threads, move leadership to other brokers, or add brokers."
      - alert: FileDescriptorsScarce
        expr: process_open_fds / process_max_fds > 0.85
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptor limit"
          action: "Increase LimitNOFILE, or check for clients that open too many connections."
      - alert: ServerRestartsOften
        expr: changes(process_start_time_seconds{job=~"janus-.*"}[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in the last 15 minutes"
          action: "Check the server log for the cause of each exit."
      - alert: CertificateExpiresSoon
        expr: janus_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Replace the key store or trust store. The server reloads it without a restart."
      - alert: CredentialReloadFailed
        expr: janus_credential_reload_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $labels.name }} and uses its previous content"
          action: "Fix the file that the server log names before the server restarts."
      - alert: AclsNotEnforced
        expr: janus_acls_not_enforced == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not enforce the cluster's ACLs"
          action: "Set authorizer.class.name on this broker, or remove janus.authorizer.audit.only, and restart it."
