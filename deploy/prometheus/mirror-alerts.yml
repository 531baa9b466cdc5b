# Alerting rules for the copiers of `janus mirror`. Scrape their --metrics address as the job janus-mirror.
# The rules aggregate over instances, because a copier may restart on another machine.
# docs/operations/alerts.md is generated from the annotations. `manual` lists the pages to read.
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
          manual: "docs/operations/mirroring.md#a-topic-has-stopped"
      - alert: MirrorSkippedRecords
        # The count never falls. The long range finds its value from before an outage of the copier.
        expr: >-
          janus:mirror_skipped_records
          unless janus:mirror_skipped_records <= last_over_time(janus:mirror_skipped_records[7d] offset 1h)
        labels: { severity: critical }
        annotations:
          summary: "Offsets of {{ $labels.topic }} that the source deleted before mirror {{ $labels.mirror }} copied them: {{ $value }}"
          action: "The mirror continues without them, and the alert ends after an hour. Raise the source's retention, or remove the cause of the lag."
      - alert: MirrorRecordsLeftInSource
        expr: max by (cluster, mirror, topic) (janus_mirror_left_records) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Offsets that the source has beyond those of the promoted topic {{ $labels.topic }}: {{ $value }}"
          action: "Move the producers that still write to the source. Produce the missing records again, and then stop the copier."
      - alert: MirrorCopierGone
        # A deleted pod leaves no target that could be down. A copier may stop once all its topics are promoted.
        expr: last_over_time(janus:mirror_unpromoted_topics[1d]) > 0 unless janus:mirror_unpromoted_topics
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No copier of mirror {{ $labels.mirror }} can be scraped; topics that need one: {{ $value }}"
          action: "Start the copier. If it exits, its log has the reason. The alert ends a day after the last scrape, also if you have failed over meanwhile."
      - alert: MirrorLag
        # Set the threshold to the loss that you accept in a failover.
        expr: >-
          max by (cluster, mirror, topic) (janus_mirror_lag_seconds
          and ignoring (state, reason) janus_mirror_topic_state{state="following"}) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.topic }} of mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind the source"
          action: "A failover would lose that much. `janus mirror status` shows whether the source is unreachable. Otherwise act as for `MirrorFallsBehind`."
      - alert: MirrorFallsBehind
        # A topic that has never caught up has no lag in seconds.
        expr: (janus:mirror_lag_records > 10000) and (janus:mirror_lag_records > janus:mirror_lag_records offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Lag of mirror {{ $labels.mirror }} on {{ $labels.topic }} is {{ $value }} records and growing"
          action: "Raise `--rate` if it is set. Otherwise check the network, and the CPU of the copier."
      - alert: MirrorGroupOffsetsOld
        expr: max by (cluster, mirror) (janus_mirror_group_offsets_age_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The group offsets of mirror {{ $labels.mirror }} are {{ $value | humanizeDuration }} old"
          action: "After a failover, groups would repeat more records. `janus mirror status` names a partition that they wait for, such as one with an open transaction, or the oldest group's problem."
          manual: "docs/operations/mirroring.md#group-offsets"
      - alert: MirrorTopicsRejected
        expr: max by (cluster, mirror) (janus_mirror_rejected_topics) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Selected topics that mirror {{ $labels.mirror }} cannot copy: {{ $value }}"
          action: "The copier's log has the reason, such as a missing permission or an existing topic of that name. Remove the cause, or pass the topic to `--exclude-topics`."
      - alert: MirrorGroupsFailing
        expr: max by (cluster, mirror) (janus_mirror_failed_groups) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Selected groups that mirror {{ $labels.mirror }} cannot copy: {{ $value }}"
          action: "`janus mirror status` has the reason, such as a missing permission or members in the target. Remove the cause, or pass the group to `--exclude-groups`."
