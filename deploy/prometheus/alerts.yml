# Alerting rules for Janus. Alerts use the conventional Kafka names where they exist.
# critical: data is unavailable or at risk. warning: one more failure could cause an outage.
# docs/operations/alerts.md is generated from the annotations. `manual` lists the pages to read.
groups:
  - name: janus-partitions
    rules:
      - alert: OfflinePartitions
        expr: max by (cluster) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Offline partitions: {{ $value }}"
          action: "Run `janus status` to list the partitions, and start the brokers of their replicas. If a disk is gone, follow the runbook."
          manual: "docs/operations/recovery.md#lost-disk"
      - alert: UnderMinIsrPartitions
        expr: sum by (cluster, instance) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Partitions below min.insync.replicas on {{ $labels.instance }}: {{ $value }}"
          action: "Writes with `acks=all` are rejected. Bring back the followers. Lowering `min.insync.replicas` also ends the alert, but leaves fewer copies of new records."
      - alert: UncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "An unclean leader election may have lost acknowledged records"
          action: "When the other replicas are back, look for lost records with `janus strays list`. If nobody intended the election, turn off `unclean.leader.election.enable`."
          manual: "docs/operations/strays.md"
      - alert: UnderReplicatedPartitions
        expr: sum by (cluster, instance) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Under-replicated partitions on {{ $labels.instance }}: {{ $value }}"
          action: "Start the follower's broker. If it runs, act as for `FollowerLag`. Restart no other broker meanwhile."
      - alert: OfflineReplicas
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Offline replicas on {{ $labels.instance }}: {{ $value }}"
          action: "A broker cannot open or find a log. `janus strays list` shows the error. Fix the permissions or the disk, or put the directory back."
          manual: "docs/operations/strays.md#a-directory-is-missing-from-logdirs"
      - alert: HaltedReplicas
        expr: janus_halted_replicas > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Followers whose leader lacks committed records on {{ $labels.instance }}: {{ $value }}"
          action: "The controller normally resolves this. If the alert stays, run `janus strays list`, and choose soon which log to keep."
          manual: "docs/operations/strays.md#a-follower-has-halted"
      - alert: StrayLogs
        expr: janus_stray_logs > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Stray logs on {{ $labels.instance }}: {{ $value }}"
          action: "The broker keeps logs that it does not serve, which may be the only copy. Run `janus strays list`, and restore or delete them."
          manual: "docs/operations/strays.md#a-broker-has-strays"
      - alert: LongOpenTransaction
        # Raise the threshold if your transactions, such as Flink's checkpoints, take longer.
        expr: janus_oldest_open_transaction_age_seconds > 600
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A transaction on {{ $labels.instance }} has held back read_committed consumers for {{ $value | humanizeDuration }}"
          action: "Find its producer with `janus transactions list --state Ongoing`. Raise the threshold if your transactions take that long."
          manual: "docs/operations/transactions.md#consumers-are-held-back"
      - alert: HangingTransactions
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions on {{ $labels.instance }} with a transaction that has outlived transaction.max.timeout.ms: {{ $value }}"
          action: "First repair any unavailable partition that `janus status` names. If the alert stays, run `janus transactions list --hanging`, and abort the transaction."
          manual: "docs/operations/transactions.md#hanging-transactions"
      - alert: FollowerLag
        expr: kafka_server_replicafetchermanager_maxlag > 100000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A follower on {{ $labels.instance }} is {{ $value }} records behind the leader"
          action: "Expected after a restart or during a move, while the lag falls. Otherwise check the follower's disk, network and CPU, and any throttle."
          manual: "docs/operations/moving-data.md#throttles"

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
          manual: "docs/operations/log-directories.md#a-failed-disk"
      - alert: CorruptionNotRepaired
        expr: janus_corrupt_ranges > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Corrupt ranges on {{ $labels.instance }} that no other replica has supplied: {{ $value }}"
          action: "Search the broker log for `cannot repair`, and start the replicas that it names."
          manual: "docs/operations/corruption.md#if-a-repair-fails"
      - alert: DiskCorruptsData
        expr: increase(janus_corrupt_ranges_found_total[1h]) + increase(janus_scrubber_errors_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt or unreadable data in the last hour"
          action: "The broker log names the files. Check the disk, and replace it if this repeats."
          manual: "docs/operations/corruption.md"
      - alert: DiskAlmostFull
        expr: janus_disk_free_bytes / janus_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free space"
          action: "Lower the retention of the largest topics, delete unneeded strays, move partitions or add a disk. Do not delete segment files."
          manual: "docs/operations/moving-data.md docs/operations/log-directories.md#full-disks"
      - alert: DiskFullSoon
        expr: predict_linear(janus_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} is predicted to be full within 24 hours"
          action: "Find the largest partitions with `janus topics describe`. Lower their retention, move them or add a disk."
          manual: "docs/operations/moving-data.md docs/operations/log-directories.md"
      - alert: ConsumerGroupFallsBehind
        # Fires when lag is both high and greater than it was 10 minutes ago.
        expr: >-
          (janus:consumergroup_lag > 10000) and (janus:consumergroup_lag > janus:consumergroup_lag offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Lag of group {{ $labels.consumergroup }} on {{ $labels.topic }} is {{ $value }} records and growing"
          action: "Run `janus groups describe GROUP`. Start missing members, or add some, up to one per partition."
      - alert: ShareGroupFallsBehind
        expr: >-
          (janus:share_group_lag > 10000) and (janus:share_group_lag > janus:share_group_lag offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Lag of share group {{ $labels.group }} on {{ $labels.topic }} is {{ $value }} records and growing"
          action: "Run `janus status` and `janus groups describe GROUP`. Add consumers, or unblock the group's dead letters."
          manual: "docs/operations/share-groups.md#dead-letters"

  - name: janus-control
    rules:
      - alert: MetadataStoreRejected
        expr: janus_metadata_store_rejected > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects the metadata store as empty, outdated, forked, foreign or edited"
          action: "Leave the brokers running, and do not wipe them. Run `janus status` for the cause. Correct `zookeeper.connect` or the data directories, or choose a runbook."
          manual: "docs/operations/recovery.md"
      - alert: AbnormalControllerState
        expr: sum by (cluster) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The cluster has {{ $value }} active controllers; expected 1"
          action: "Without an active controller, no leader can fail over. Start the controllers and ZooKeeper servers that are down. If a majority has lost its disks, recover the metadata."
          manual: "docs/operations/recovery.md"
      - alert: BrokersFenced
        expr: max by (cluster) (kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Fenced brokers: {{ $value }}"
          action: "A broker is down, unreachable or has a full disk. Start it, reconnect it or free space. If it will not return, drain and remove it."
          manual: "docs/operations/changing-a-cluster.md#removing-a-broker"
      - alert: ModeSwitchStalled
        expr: max by (cluster) (janus_controller_switch_in_progress) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A mode switch has been in progress for more than 5 minutes"
          action: "Run `janus mode status` to see what it waits for, or `janus mode abort`."
          manual: "docs/operations/switching.md#failures"
      - alert: ZooKeeperServerDown
        expr: up{job="zookeeper"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "ZooKeeper server {{ $labels.instance }} does not respond"
          action: "Start it, and restart no other one meanwhile. If the ensemble loses its majority, no leader can fail over."
          manual: "docs/operations/restarts.md#zookeeper-servers"
      - alert: BrokerLeaseLost
        expr: janus_broker_lease_valid == 0 and janus_broker_epoch >= 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot renew its lease; it keeps serving, and handles acks=1 like acks=all"
          action: "If all brokers report it, act as for `AbnormalControllerState`. Otherwise restore this broker's connection to the controllers and, in ZooKeeper mode, to the ensemble."
      - alert: ServerNotReady
        expr: janus_ready == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          action: "Request `/readyz` on the server to see the reason."
          manual: "docs/operations/monitoring.md#readiness"
      - alert: ControllersChangeOften
        expr: sum by (cluster) (increase(janus_controller_elections_total[10m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} controller elections in the last 10 minutes"
          action: "Expected during repeated restarts. Otherwise look for slow disks, pauses and packet loss on the controllers, or raise their timeouts."
          manual: "docs/operations/deployment.md#failure-detection"
      - alert: MetadataCommitsSlow
        expr: >-
          histogram_quantile(0.99, sum by (cluster, le) (rate(janus_controller_commit_seconds_bucket[5m])))
          > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 metadata commit latency is {{ $value }} s"
          action: "Check the disk latency of the controllers or ZooKeeper servers, and give them their own disk."
          manual: "docs/operations/sizing.md#disks-and-file-systems"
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
          manual: "docs/operations/monitoring.md#conditions"
      - alert: MirrorStopped
        # The brokers report this also while no copier runs. mirror-alerts.yml has the copiers' rules.
        expr: max by (cluster) (janus_conditions{condition="mirror_stopped"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A mirrored topic has stopped following its source"
          action: "The brokers report this also while no copier runs. Run `janus mirror status`, and then resume the topic or fail over."
          manual: "docs/operations/mirroring.md#a-topic-has-stopped"
      - alert: BackupOverdue
        expr: janus_conditions{condition="backup_overdue"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no complete backup within janus.backup.max.age.ms"
          action: "The scheduled backups fail, take too long, or have not run yet. Read the log of `janus-backup.service` or of the backup's Job, and then start a backup."
          manual: "docs/operations/backup.md#overdue-backups"
      - alert: TieredRecordsUnavailable
        expr: janus_conditions{condition=~"tier_unverified|tier_unreadable"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Tiered partitions on {{ $labels.instance }} with the condition {{ $labels.condition }}: {{ $value }}"
          action: "A partition serves no client, or not its old records. Run `janus tier status` for the cause. Restore access to the bucket or its objects, or claim it after a restore."
          manual: "docs/operations/tiered-storage.md#unverified-tiers docs/operations/tiered-storage.md#missing-or-corrupt-objects"
      - alert: TierUploadOverdue
        expr: janus_conditions{condition="tier_upload_overdue"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Partitions on {{ $labels.instance }} with an overdue upload: {{ $value }}"
          action: "Their logs grow beyond the local retention. Run `janus tier status`, and fix the cause before the disks fill."
          manual: "docs/operations/tiered-storage.md#uploads"
      - alert: ServerNotice
        expr: janus_conditions{severity="notice", condition!~"mirror_stopped|backup_overdue|tier_upload_overdue"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the notice {{ $labels.condition }}; instances: {{ $value }}"
          action: "Run `janus status` for the details and the remedy, and see {{ $labels.manual }}."
          manual: "docs/operations/monitoring.md#conditions"
      - alert: ScrapeProblem
        expr: up{job=~"janus-.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          action: "This server's other alerts are silent meanwhile. Start it. If it runs, check `janus.metrics.listener` and the firewall."
          manual: "docs/operations/monitoring.md#http-endpoints"
      - alert: FailedProduceRequests
        expr: rate(kafka_server_brokertopicmetrics_failedproducerequests_total{topic=""}[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Failed produce requests per second on {{ $labels.instance }}: {{ $value }}"
          action: "Find the error code in `kafka_network_requestmetrics_errors_total`, and look it up."
          manual: "docs/operations/troubleshooting.md#clients-fail"
      - alert: FailedFetchRequests
        expr: rate(kafka_server_brokertopicmetrics_failedfetchrequests_total{topic=""}[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Failed fetch requests per second on {{ $labels.instance }}: {{ $value }}"
          action: "Find the error code in `kafka_network_requestmetrics_errors_total`, and look it up."
          manual: "docs/operations/troubleshooting.md#clients-fail"
      - alert: UnsupportedRequests
        expr: increase(janus_unsupported_requests_total[10m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A client keeps sending requests that {{ $labels.instance }} does not support"
          action: "The client is disconnected, usually because it is too old. Search the broker's log for `is not supported`, which gives its address and client ID. Upgrade that client."
      - alert: ProduceSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (cluster, instance, le) (rate(janus_network_request_seconds_bucket{request="Produce"}[5m])))
          > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 produce latency on {{ $labels.instance }} is {{ $value }} s"
          action: "Check `FollowerLag` first, because `acks=all` waits for the slowest in-sync replica. Then check the disks, and `RequestThreadsBusy`."
      - alert: RequestThreadsBusy
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Request threads on {{ $labels.instance }} are more than 90% busy"
          action: "Raise `num.network.threads` if cores are idle. Otherwise run `janus topics elect`, balance the replicas or add brokers."
          manual: "docs/operations/tuning.md#threads docs/operations/moving-data.md#balancing"
      - alert: FileDescriptorsScarce
        expr: process_open_fds / process_max_fds > 0.85
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptor limit"
          action: "Look for a client that leaks connections, and limit it. Or raise `LimitNOFILE`, and restart the server."
          manual: "docs/security/listeners.md#limits docs/reference/limits.md#open-files"
      - alert: ServerRestartsOften
        expr: changes(process_start_time_seconds{job=~"janus-.*"}[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in the last 15 minutes"
          action: "Read the server's log before each exit, and the kernel's log for out-of-memory kills."
          manual: "docs/operations/troubleshooting.md#a-server-does-not-start"
      - alert: CertificateExpiresSoon
        expr: janus_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Replace the key store or trust store. The server reloads it without a restart."
          manual: "docs/security/tls.md#renewal"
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
          action: "This broker serves every client. Set `authorizer.class.name` or remove `janus.authorizer.audit.only`, and restart it."
          manual: "docs/security/acls.md"
