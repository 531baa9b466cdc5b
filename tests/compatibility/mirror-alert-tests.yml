# Unit tests of the alerts for mirrors and backups, for `make run NAME=alerts`. A series has one value per minute. Each test lists
# all the alerts that fire. `make run NAME=mirror` checks that a copier has these metrics.
rule_files: [../../deploy/prometheus/alerts.yml, ../../deploy/prometheus/mirror-alerts.yml]
evaluation_interval: 1m
tests:
  - name: a copier that keeps up, and stops after the promotion
    interval: 1m
    input_series:
      - { series: 'janus_mirror_topic_state{mirror="m",topic="t",state="following"}', values: 1x30 stale }
      - { series: 'janus_mirror_topic_state{mirror="m",topic="t",state="promoted"}', values: _x31 1x5 stale }
      - { series: 'janus_mirror_lag_seconds{mirror="m",topic="t"}', values: 1x30 stale }
      - { series: 'janus_mirror_lag_records{mirror="m",topic="t"}', values: 90000-3000x30 stale }
      - { series: 'janus_mirror_skipped_records{mirror="m",topic="t"}', values: 0x36 stale }
      - { series: 'janus_mirror_left_records{mirror="m",topic="t"}', values: _x31 0x5 stale }
      - { series: 'janus_mirror_rejected_topics{mirror="m"}', values: 0x36 stale }
      - { series: 'janus_mirror_group_offsets_age_seconds{mirror="m"}', values: 2x30 stale }
    promql_expr_test:
      - { eval_time: 25m, expr: &firing 'count by (alertname, topic) (ALERTS{alertstate="firing"})' }
      - { eval_time: 50m, expr: *firing }

  - name: a copier that disappears, and returns as another instance
    interval: 1m
    input_series:
      - { series: 'janus_mirror_topic_state{instance="a",mirror="m",topic="t",state="following"}', values: 1x5 stale }
      - { series: 'janus_mirror_topic_state{instance="b",mirror="m",topic="t",state="following"}', values: _x60 1x5 }
    promql_expr_test:
      - { eval_time: 50m, expr: *firing, exp_samples: [{ labels: '{alertname="MirrorCopierGone"}', value: 1 }] }
      - { eval_time: 62m, expr: *firing }

  - name: a stopped topic, whose lag and notice raise no further alert
    interval: 1m
    input_series:
      - { series: 'janus_mirror_topic_state{mirror="m",topic="t",state="stopped",reason="diverged"}', values: 1x70 }
      - { series: 'janus_mirror_lag_seconds{mirror="m",topic="t"}', values: 0+60x70 }
      - { series: 'janus_mirror_lag_records{mirror="m",topic="t"}', values: 0+9000x70 }
      - { series: 'janus_conditions{condition="mirror_stopped",severity="notice"}', values: 1x70 }
    promql_expr_test:
      - eval_time: 70m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="MirrorTopicStopped",topic="t"}', value: 1 }
          - { labels: '{alertname="MirrorStopped"}', value: 1 }

  - name: an overdue backup raises its own alert, and another notice the general one
    interval: 1m
    input_series:
      - { series: 'janus_conditions{condition="backup_overdue",severity="notice"}', values: 1x70 0x5 }
      - { series: 'janus_conditions{condition="expiration_paused",severity="notice"}', values: 1x70 0x5 }
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - { eval_time: 20m, expr: *firing, exp_samples: [{ labels: '{alertname="BackupOverdue"}', value: 1 }] }
      - eval_time: 70m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="BackupOverdue"}', value: 1 }
          - { labels: '{alertname="ServerNotice"}', value: 1 }
      - { eval_time: 75m, expr: *firing }

  - name: lag, old group offsets, a rejected topic and writes after a promotion
    interval: 1m
    input_series:
      - { series: 'janus_mirror_topic_state{mirror="m",topic="old",state="following"}', values: 1x30 }
      - { series: 'janus_mirror_topic_state{mirror="m",topic="new",state="following"}', values: 1x30 }
      - { series: 'janus_mirror_lag_seconds{mirror="m",topic="old"}', values: 0+60x30 }
      - { series: 'janus_mirror_lag_records{mirror="m",topic="new"}', values: 0+9000x30 }
      - { series: 'janus_mirror_left_records{mirror="m",topic="moved"}', values: 3x30 }
      - { series: 'janus_mirror_rejected_topics{mirror="m"}', values: 1x30 }
      - { series: 'janus_mirror_failed_groups{mirror="m"}', values: 1x30 }
      - { series: 'janus_mirror_group_offsets_age_seconds{mirror="m"}', values: 0+60x30 }
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="MirrorLag",topic="old"}', value: 1 }
          - { labels: '{alertname="MirrorFallsBehind",topic="new"}', value: 1 }
          - { labels: '{alertname="MirrorRecordsLeftInSource",topic="moved"}', value: 1 }
          - { labels: '{alertname="MirrorTopicsRejected"}', value: 1 }
          - { labels: '{alertname="MirrorGroupsFailing"}', value: 1 }
          - { labels: '{alertname="MirrorGroupOffsetsOld"}', value: 1 }

  - name: each skip fires for an hour, also if it is the first that a restarted copier reports
    interval: 1m
    input_series:
      - { series: 'janus_mirror_skipped_records{instance="a",mirror="m",topic="t"}', values: 0x9 5x90 stale }
      - { series: 'janus_mirror_skipped_records{instance="b",mirror="m",topic="t"}', values: _x200 5x20 stale }
      - { series: 'janus_mirror_skipped_records{instance="c",mirror="m",topic="t"}', values: _x300 8x20 }
    promql_expr_test:
      - eval_time: 11m
        expr: *firing
        exp_samples: &skipped [{ labels: '{alertname="MirrorSkippedRecords",topic="t"}', value: 1 }]
      - { eval_time: 80m, expr: *firing }
      - { eval_time: 210m, expr: *firing }
      - { eval_time: 310m, expr: *firing, exp_samples: *skipped }
