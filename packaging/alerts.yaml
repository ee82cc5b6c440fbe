# Alerts for Prometheus. docs/operate/monitoring.md says what to do about each.
groups:
  - name: plimsoll
    rules:
      - alert: PlimsollNodeNotReady
        expr: plimsoll_ready == 0
        for: 1m
        annotations: { summary: "{{ $labels.node }} is unhealthy: `plimsoll status` says why" }
      - alert: PlimsollNodeSilent
        expr: absent(plimsoll_ready) or count(plimsoll_ready) < max(plimsoll_members)
        for: 1m
        annotations: { summary: "A member cannot be scraped: it is down, or cannot be reached" }
      - alert: PlimsollCommitsWait
        expr: max(plimsoll_watermark_lag_seconds) > 1
        for: 1m
        annotations: { summary: "Commits wait for a node: `plimsoll trace ID` of a recent transaction names it" }
      - alert: PlimsollEvaluationBehind
        expr: >-
          plimsoll_evaluated_lag_seconds - plimsoll_watermark_lag_seconds > 5
          or plimsoll_group_evaluated_lag_seconds - plimsoll_group_watermark_lag_seconds > 5
        for: 1m
        annotations: { summary: "{{ $labels.node }} evaluates more slowly than transactions arrive" }
      - alert: PlimsollGroupUnavailable
        expr: min by (group) (plimsoll_group_available) == 0
        for: 1m
        annotations: { summary: "Group {{ $labels.group }} takes no transactions: `plimsoll status` names its members" }
      - alert: PlimsollNoEvaluator
        expr: max(plimsoll_build_evaluators and on (node) plimsoll_build_active{active!=""}) == 0
        for: 1m
        annotations: { summary: "Calls are refused, because no member of some group runs the active build: `plimsoll status` names it" }
      - alert: PlimsollClockWrong
        expr: abs(plimsoll_clock_ahead_seconds) > 0.25
        for: 1m
        annotations: { summary: "The clock of the machine of {{ $labels.node }} is wrong by {{ $value }} s" }
      - alert: PlimsollCertificateEnds
        expr: plimsoll_certificate_ends_timestamp_seconds - time() < 14 * 86400
        annotations: { summary: "The certificate of {{ $labels.node }} expires within two weeks" }
      - alert: PlimsollEpochsChange
        expr: increase(plimsoll_epoch_changes_total[1h]) > 10
        annotations: { summary: "The coordinators of the cluster change often: a node or a link is unstable" }
      - alert: PlimsollQueueNearlyFull
        expr: plimsoll_queue / plimsoll_queue_limit > 0.8
        for: 1m
        annotations: { summary: "{{ $labels.node }} will soon refuse requests: its queue {{ $labels.queue }} is nearly full" }
      - alert: PlimsollRefusesClients
        expr: sum by (node, cause) (rate(plimsoll_refusals_total{cause!~"too_large|not_allowed|out_of_scope|not_admitted"}[5m])) > 1
        for: 5m
        annotations: { summary: "{{ $labels.node }} keeps refusing requests: {{ $labels.cause }}" }
      - alert: PlimsollDiskLow
        expr: plimsoll_disk_low == 1
        for: 1m
        annotations: { summary: "The disk of {{ $labels.node }} is full or nearly full" }
      - alert: PlimsollDiskDamaged
        expr: plimsoll_damaged > 0 or increase(plimsoll_healed_total[1h]) > 0
        annotations: { summary: "Files of {{ $labels.node }} are damaged, or have had to be healed" }
      - alert: PlimsollLinkDead
        expr: plimsoll_peers_unheard > 0
        for: 5m
        annotations: { summary: "{{ $labels.node }} hears nothing from a member: `plimsoll status` names it" }
      # A follower that has died exports nothing, so this keeps its last value for as long as it is a
      # target of Prometheus, or no other follower of its job has replaced it.
      - record: instance:plimsoll_backup_restorable_timestamp_seconds:last
        expr: >-
          plimsoll_backup_restorable_timestamp_seconds
          or (last_over_time(instance:plimsoll_backup_restorable_timestamp_seconds:last[1d]) and on (job, instance) up)
          or (last_over_time(instance:plimsoll_backup_restorable_timestamp_seconds:last[1d]) unless on (job) plimsoll_backup_restorable_timestamp_seconds)
      - alert: PlimsollBackupStale
        expr: time() - max_over_time(instance:plimsoll_backup_restorable_timestamp_seconds:last[1d]) > 300
        for: 10m
        annotations: { summary: "The last minutes cannot be restored from the backup" }
      - alert: PlimsollBackupGap
        # A follower that comes back after a gap has noticed it before its first scrape, so no counter rises.
        expr: time() - (max_over_time(plimsoll_backup_gap_timestamp_seconds[1h]) > 0) < 3600
        annotations: { summary: "The backup has missed changes, so some moments cannot be restored" }
      - alert: PlimsollIndexFailed
        expr: plimsoll_tables_failed > 0
        for: 1m
        annotations: { summary: "The build of a table or index has failed: `plimsoll tables` names the rows" }
      - alert: PlimsollJobsStuck
        expr: plimsoll_jobs_failed > 0 or plimsoll_jobs_late_seconds > 60
        for: 10m
        annotations: { summary: "Scheduled transactions or actions have failed or are late: `plimsoll jobs` lists them" }
      - alert: PlimsollFeedBehind
        expr: >-
          max by (table, feed) (plimsoll_feed_lag_seconds) > 3600
          or min by (table, feed) (plimsoll_feed_lapse_seconds) < 2 * 86400
        for: 10m
        annotations: { summary: "The consumer of feed {{ $labels.feed }} has stopped or is an hour behind: `plimsoll tables` says when the feed lapses" }
