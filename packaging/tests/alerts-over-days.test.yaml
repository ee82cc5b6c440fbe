# Like alerts.test.yaml, for faults that last days. Rules are evaluated hourly, to keep it quick.
rule_files: [../alerts.yaml]
evaluation_interval: 1h
tests:
  - name: BackupStale goes on firing for a follower that is down, or gone and not replaced
    interval: 1h
    input_series:
      - { series: 'plimsoll_backup_restorable_timestamp_seconds{job="a",instance="down"}', values: 0 3600 stale }
      - { series: 'up{job="a",instance="down"}', values: 1 1 0x100 }
      - { series: 'plimsoll_backup_restorable_timestamp_seconds{job="a",instance="replaced"}', values: 0 3600 stale }
      - { series: 'plimsoll_backup_restorable_timestamp_seconds{job="a",instance="running"}', values: 0+3600x100 }
      - { series: 'plimsoll_backup_restorable_timestamp_seconds{job="b",instance="gone"}', values: 0 3600 stale }
      - { series: 'plimsoll_backup_restorable_timestamp_seconds{job="c",instance="back"}', values: 0 _x89 324000+3600x10 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PlimsollBackupStale",alertstate="firing"})
        eval_time: 96h
        exp_samples: [{ labels: '{instance="down"}', value: 1 }, { labels: '{instance="gone"}', value: 1 }]
