# Recording rules for dashboards that were written for kafka_exporter.
groups:
  - name: kafka-exporter
    rules:
      - record: kafka_consumergroup_lag
        expr: >-
          max by (cluster, topic, partition) (kafka_topic_partition_current_offset)
          - on (cluster, topic, partition) group_right
          max by (cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset)
      - record: kafka_consumergroup_lag_sum
        expr: sum by (cluster, consumergroup, topic) (kafka_consumergroup_lag)
      - record: kafka_brokers
        expr: max by (cluster) (kafka_controller_kafkacontroller_activebrokercount)
      - record: kafka_topic_partitions
        expr: count by (cluster, topic) (max by (cluster, topic, partition) (kafka_topic_partition_current_offset))
      - record: kafka_topic_partition_replicas
        expr: max by (cluster, topic, partition) (kafka_cluster_partition_replicascount)
      - record: kafka_topic_partition_in_sync_replica
        expr: max by (cluster, topic, partition) (kafka_cluster_partition_insyncreplicascount)
      - record: kafka_topic_partition_under_replicated_partition
        expr: max by (cluster, topic, partition) (kafka_cluster_partition_underreplicated)
