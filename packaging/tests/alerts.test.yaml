# For `promtool test rules`. Each alert fires for its fault, and never for what only resembles it.
rule_files: [../alerts.yaml]
tests:
  - name: NodeNotReady fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_ready{node="n1"}', values: 0x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollNodeNotReady",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: NodeNotReady ignores a restart
    interval: 1m
    input_series:
      - { series: 'plimsoll_ready{node="n1"}', values: 1 0 1x28 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollNodeNotReady",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: DiskDamaged fires while damage lasts, and after it has healed
    interval: 1m
    input_series:
      - { series: 'plimsoll_damaged{node="n1"}', values: 1x30 }
      - { series: 'plimsoll_healed_total{node="n2"}', values: 0 1x29 }
      - { series: 'plimsoll_healed_total{node="n3"}', values: 1x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollDiskDamaged",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 2 }]
  - name: NoEvaluator fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_build_evaluators{node="n1"}', values: 0x30 }
      - { series: 'plimsoll_build_active{node="n1",build="b",active="a"}', values: 0x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollNoEvaluator",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: NoEvaluator ignores a follower that is cut off, and a restart
    interval: 1m
    input_series:
      - { series: 'plimsoll_build_evaluators{node="n1"}', values: 0x30 }
      - { series: 'plimsoll_build_evaluators{node="n2"}', values: 1 0 1x28 }
      - { series: 'plimsoll_build_active{node="n1",build="b",active="a"}', values: 0x30 }
      - { series: 'plimsoll_build_active{node="n2",build="b",active="a"}', values: 0x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollNoEvaluator",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: NodeSilent fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_ready{node="n1"}', values: 1x30 }
      - { series: 'plimsoll_members{node="n1"}', values: 2x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollNodeSilent",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: NodeSilent ignores a member that was removed
    interval: 1m
    input_series:
      - { series: 'plimsoll_ready{node="n1"}', values: 1x30 }
      - { series: 'plimsoll_members{node="n1"}', values: 2 1x29 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollNodeSilent",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: CommitsWait fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_watermark_lag_seconds{node="n1"}', values: 1.5x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollCommitsWait",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: CommitsWait ignores a fail-over
    interval: 1m
    input_series:
      - { series: 'plimsoll_watermark_lag_seconds{node="n1"}', values: 0 3 0.9x28 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollCommitsWait",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: EvaluationBehind fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_evaluated_lag_seconds{node="n1"}', values: 7x30 }
      - { series: 'plimsoll_watermark_lag_seconds{node="n1"}', values: 1x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollEvaluationBehind",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: EvaluationBehind ignores a watermark that lags as well
    interval: 1m
    input_series:
      - { series: 'plimsoll_evaluated_lag_seconds{node="n1"}', values: 7x30 }
      - { series: 'plimsoll_watermark_lag_seconds{node="n1"}', values: 6x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollEvaluationBehind",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: ClockWrong fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_clock_ahead_seconds{node="n1"}', values: -0.3x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollClockWrong",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: ClockWrong ignores a small offset
    interval: 1m
    input_series:
      - { series: 'plimsoll_clock_ahead_seconds{node="n1"}', values: 0.2x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollClockWrong",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: CertificateEnds fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_certificate_ends_timestamp_seconds{node="n1"}', values: 1123200x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollCertificateEnds",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: CertificateEnds ignores fifteen days left
    interval: 1m
    input_series:
      - { series: 'plimsoll_certificate_ends_timestamp_seconds{node="n1"}', values: 1296000x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollCertificateEnds",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: EpochsChange fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_epoch_changes_total{node="n1"}', values: 0+1x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollEpochsChange",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: EpochsChange ignores a rolling restart
    interval: 1m
    input_series:
      - { series: 'plimsoll_epoch_changes_total{node="n1"}', values: 0+1x6 6x23 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollEpochsChange",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: QueueNearlyFull fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_queue{node="n1",queue="reads"}', values: 81x30 }
      - { series: 'plimsoll_queue_limit{node="n1",queue="reads"}', values: 100x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollQueueNearlyFull",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: QueueNearlyFull ignores a burst
    interval: 1m
    input_series:
      - { series: 'plimsoll_queue{node="n1",queue="reads"}', values: 0 100 79x28 }
      - { series: 'plimsoll_queue_limit{node="n1",queue="reads"}', values: 100x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollQueueNearlyFull",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: RefusesClients fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_refusals_total{node="n1",cause="overloaded"}', values: 0+120x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollRefusesClients",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: RefusesClients ignores a client's own mistakes
    interval: 1m
    input_series:
      - { series: 'plimsoll_refusals_total{node="n1",cause="not_allowed"}', values: 0+120x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollRefusesClients",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: DiskLow fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_disk_low{node="n1"}', values: 1x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollDiskLow",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: DiskLow ignores a merge that needs space briefly
    interval: 1m
    input_series:
      - { series: 'plimsoll_disk_low{node="n1"}', values: 0 1 0x28 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollDiskLow",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: LinkDead fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_peers_unheard{node="n1"}', values: 1x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollLinkDead",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: LinkDead ignores a peer that restarts
    interval: 1m
    input_series:
      - { series: 'plimsoll_peers_unheard{node="n1"}', values: 0 1x3 0x25 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollLinkDead",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: BackupStale fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_backup_restorable_timestamp_seconds', values: 0 60 stale }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollBackupStale",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: BackupStale ignores a follower that keeps up
    interval: 1m
    input_series:
      - { series: 'plimsoll_backup_restorable_timestamp_seconds', values: 0+60x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollBackupStale",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: BackupGap fires for a new follower that begins with a gap
    interval: 1m
    input_series:
      - { series: 'plimsoll_backup_gap_timestamp_seconds', values: _x10 590x19 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollBackupGap",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: BackupGap ignores a follower that restarts
    interval: 1m
    input_series:
      - { series: 'plimsoll_backup_gap_timestamp_seconds', values: 0 0 _ 0x27 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollBackupGap",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: GroupUnavailable fires
    interval: 1m
    input_series:
      - { series: 'plimsoll_group_available{node="n1",group="1"}', values: 1x30 }
      - { series: 'plimsoll_group_available{node="n1",group="2"}', values: 0x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollGroupUnavailable",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: GroupUnavailable ignores a fail-over
    interval: 1m
    input_series:
      - { series: 'plimsoll_group_available{node="n1",group="2"}', values: 1 0 1x28 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollGroupUnavailable",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: IndexFailed fires until the rows are corrected
    interval: 1m
    input_series:
      - { series: plimsoll_tables_failed, values: 1x10 0x20 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollIndexFailed",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]
      - expr: count(ALERTS{alertname="PlimsollIndexFailed",alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: JobsStuck fires
    interval: 1m
    input_series:
      - { series: plimsoll_jobs_failed, values: 1x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollJobsStuck",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: JobsStuck fires for late jobs
    interval: 1m
    input_series:
      - { series: plimsoll_jobs_late_seconds, values: 0+60x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollJobsStuck",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: JobsStuck ignores a job that waits for a deploy
    interval: 1m
    input_series:
      - { series: plimsoll_jobs_failed, values: 0 1 1 0x27 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollJobsStuck",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
  - name: FeedBehind fires while changes wait
    interval: 1m
    input_series:
      - { series: 'plimsoll_feed_lag_seconds{table="t",feed="f"}', values: 3000+60x30 }
      - { series: 'plimsoll_feed_lapse_seconds{table="t",feed="f"}', values: 601800-60x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollFeedBehind",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: FeedBehind fires before the feed of a quiet table lapses
    interval: 1m
    input_series:
      - { series: 'plimsoll_feed_lag_seconds{table="t",feed="f"}', values: 0x30 }
      - { series: 'plimsoll_feed_lapse_seconds{table="t",feed="f"}', values: 173400-60x30 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="PlimsollFeedBehind",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: FeedBehind ignores a consumer that starts over
    interval: 1m
    input_series:
      - { series: 'plimsoll_feed_lag_seconds{table="t",feed="f"}', values: 0 60 120 0x27 }
      - { series: 'plimsoll_feed_lapse_seconds{table="t",feed="f"}', values: 604800 0 0 604800x27 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PlimsollFeedBehind",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
