# Alerting rules for the copiers of `janus mirror`. Scrape their --metrics address as the job janus-mirror.
# The rules aggregate over instances, because a copier may restart on another machine.
groups:
  - name: janus-mirrors
    rules:
      - record: janus:mirror_unpromoted_topics
        expr: >-
          count by (cluster, mirror) (janus_mirror_topic_state{state!="promoted"})
          or 0 * count by (cluster, mirror) (janus_mirror_topic_state)
      - record: janus:mirror_skipped_records
        expr: max by (cluster, mirror, topic) (janus_mirror_skipped_records) > 0
      - record: janus:mirror_lag_records
        expr: >-
          max by (cluster, mirror, topic) (janus_mirror_lag_records
          and ignoring (state, reason) janus_mirror_topic_state{state="following"})
      - alert: MirrorTopicStopped
        expr: max by (cluster, mirror, topic, reason) (janus_mirror_topic_state{state="stopped"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped {{ $labels.topic }} as {{ $labels.reason }}"
          action: "Run `janus mirror status`, and then resume the topic or fail over. It may hold the only copy of some records."
      - alert: MirrorSkippedRecords
        # The count never falls. The long range finds its value from before an outage of the copier.
        expr: >-
          janus:mirror_skipped_records
          unless janus:mirror_skipped_records <= last_over_time(janus:mirror_skipped_records[7d] offset 1h)
        labels: { severity: critical }
        annotations:
          summary: "Offsets of {{ $labels.topic }} that the source deleted before mirror {{ $labels.mirror }} copied them: {{ $value }}"
          action: "Raise the retention in the source, or remove the cause of the lag."
      - alert: MirrorRecordsLeftInSource
        expr: max by (cluster, mirror, topic) (janus_mirror_left_records) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Offsets that the source has beyond those of the promoted topic {{ $labels.topic }}: {{ $value }}"
          action: "Move the producers that still write to the source, and produce their records again."
      - alert: MirrorCopierGone
        # A deleted pod leaves no target that could be down. A copier may stop once all its topics are promoted.
        expr: last_over_time(janus:mirror_unpromoted_topics[1d]) > 0 unless janus:mirror_unpromoted_topics
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No copier of mirror {{ $labels.mirror }} can be scraped; topics that need one: {{ $value }}"
          action: "Start the copier. If it exits, its log has the reason."
      - alert: MirrorLag
        # Set the threshold to the loss that you accept in a failover.
        expr: >-
          max by (cluster, mirror, topic) (janus_mirror_lag_seconds
          and ignoring (state, reason) janus_mirror_topic_state{state="following"}) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.topic }} of mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind the source"
          action: "Run `janus mirror status`. Check that the source is reachable, and raise --rate if it is set."
      - alert: MirrorFallsBehind
        # A topic that has never caught up has no lag in seconds.
        expr: (janus:mirror_lag_records > 10000) and (janus:mirror_lag_records > janus:mirror_lag_records offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Lag of mirror {{ $labels.mirror }} on {{ $labels.topic }} is {{ $value }} records and growing"
          action: "Raise --rate if it is set. Otherwise check the network, and the CPU of the copier."
      - alert: MirrorGroupOffsetsOld
        expr: max by (cluster, mirror) (janus_mirror_group_offsets_age_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The group offsets of mirror {{ $labels.mirror }} are {{ $value | humanizeDuration }} old"
          action: "Run `janus mirror status` to see which partition they wait for, and read the copier's log."
      - alert: MirrorTopicsRejected
        expr: max by (cluster, mirror) (janus_mirror_rejected_topics) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Selected topics that mirror {{ $labels.mirror }} cannot copy: {{ $value }}"
          action: "The copier's log names each topic and the reason. Remove the cause, or pass the topic to --exclude-topics."
      - alert: MirrorGroupsFailing
        expr: max by (cluster, mirror) (janus_mirror_failed_groups) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Selected groups that mirror {{ $labels.mirror }} cannot copy: {{ $value }}"
          action: "Run `janus mirror status`. Remove the cause, or pass the group to --exclude-groups."
