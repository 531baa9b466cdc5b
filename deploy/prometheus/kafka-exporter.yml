# Recording rules for dashboards that were written for kafka_exporter. Like the exporter, they give a cluster one series per
# partition or group, with instance="janus/CLUSTER". The first three need the metric_relabel_configs of prometheus.yml.
groups:
  - name: kafka-exporter
    rules:
      - record: kafka_topic_partition_current_offset
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (scraped:kafka_topic_partition_current_offset),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partition_oldest_offset
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (scraped:kafka_topic_partition_oldest_offset),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_consumergroup_current_offset
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, consumergroup, topic, partition) (scraped:kafka_consumergroup_current_offset),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_consumergroup_current_offset_sum
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(sum without (partition) (
          max by (cluster, namespace, strimzi_io_cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset)),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_consumergroup_lag
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (kafka_topic_partition_current_offset)
          - ignoring (consumergroup) group_right
          max by (cluster, namespace, strimzi_io_cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_consumergroup_lag_sum
        expr: sum without (partition) (kafka_consumergroup_lag{job="kafka-exporter"})
      - record: kafka_consumergroup_members
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, consumergroup) (janus_group_members),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_brokers
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster) (kafka_controller_kafkacontroller_activebrokercount),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_broker_info
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, id, address) (janus_broker_info),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partitions
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(count without (partition) (
          max by (cluster, namespace, strimzi_io_cluster, topic, partition) (kafka_log_log_logendoffset)),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partition_leader
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (janus_partition_leader),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partition_leader_is_preferred
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (janus_partition_leader_is_preferred),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partition_replicas
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (kafka_cluster_partition_replicascount),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partition_in_sync_replica
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (kafka_cluster_partition_insyncreplicascount),
          "instance", "janus/$1", "cluster", "(.*)")
      - record: kafka_topic_partition_under_replicated_partition
        labels: { job: kafka-exporter }
        expr: >-
          label_replace(max by (cluster, namespace, strimzi_io_cluster, topic, partition) (kafka_cluster_partition_underreplicated),
          "instance", "janus/$1", "cluster", "(.*)")
