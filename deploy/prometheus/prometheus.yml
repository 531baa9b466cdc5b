# Prometheus configuration for a local cluster started by `janus up` with the default ports:
#   prometheus --config.file=deploy/prometheus/prometheus.yml
# After `janus up --secure`, write the output of `janus security metrics-token` to a file, and add to each job:
#   authorization: { credentials_file: FILE }
# `janus deploy` writes the jobs of a deployment. For other clusters, set janus.metrics.listener on every server
# and list the addresses here.
# Use the `cluster` label to distinguish multiple clusters.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - alerts.yml
  - mirror-alerts.yml
  - kafka-exporter.yml

scrape_configs:
  - job_name: janus-broker
    static_configs:
      - targets: [127.0.0.1:9492, 127.0.0.1:9493, 127.0.0.1:9494]
        labels:
          cluster: local
    # kafka-exporter.yml records these metrics again, for the whole cluster. Remove this if you do not load that file.
    metric_relabel_configs:
      - source_labels: [__name__]
        regex: (kafka_topic_partition_(current|oldest)_offset|kafka_consumergroup_current_offset)
        target_label: __name__
        replacement: scraped:$1
  - job_name: janus-controller
    static_configs:
      - targets: [127.0.0.1:9592, 127.0.0.1:9593, 127.0.0.1:9594]
        labels:
          cluster: local
  # For `janus mirror run --metrics 127.0.0.1:9406`:
  # - job_name: janus-mirror
  #   static_configs:
  #     - targets: [127.0.0.1:9406]
  #       labels:
  #         cluster: local
