# Alerts for Prometheus over what each node serves at /metrics. The nodes of a zone are one job.
# Every rule aggregates over them, so that one problem is one alert.
groups:
  - name: zoneward
    rules:
      - alert: ZonewardBackupOld
        expr: time() - max by (job, source) (zoneward_last_checkpoint_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The newest checkpoint of {{ $labels.source }} is older than two days"
      - alert: ZonewardSourceLeftOut
        expr: min by (job, source) (zoneward_last_checkpoint_success) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The last backup skipped {{ $labels.source }}: zoneward status shows why"
      - alert: ZonewardTargetDown
        expr: min by (job, target) (zoneward_target_up) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No node can use the target {{ $labels.target }}"
      - alert: ZonewardTargetPaidUntil
        expr: min by (job, target) (zoneward_target_paid_until_timestamp_seconds) - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The target {{ $labels.target }} is paid for another {{ $value | humanizeDuration }}: renew it, then run zoneward target set"
      - alert: ZonewardTargetFull
        expr: (min by (job, target) (zoneward_target_full_timestamp_seconds) - time() < 30 * 86400) or (min by (job, target) (zoneward_target_free_bytes) == 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The target {{ $labels.target }} is full, or will be within 30 days at this rate: zoneward target ls"
      - alert: ZonewardCopiesMissing
        expr: min by (job, source) (zoneward_copies_present < zoneward_copies_wanted)
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.source }} has fewer copies than configured"
      - alert: ZonewardCopiesBad
        expr: max by (job, target, state) (zoneward_sectors{state=~"damaged|lost"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Copies on {{ $labels.target }} are {{ $labels.state }}: zoneward check lists them"
      - alert: ZonewardAuditOld
        expr: >-
          time() - max by (job, target) (zoneward_audit_oldest_timestamp_seconds) > 35 * 86400
          unless time() - max by (job, target) (zoneward_audit_oldest_timestamp_seconds)
          <= max by (job, target) (zoneward_audit_overdue_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Some data on {{ $labels.target }} is overdue for verification: zoneward check --read-data-subset 5%"
      - alert: ZonewardReliability
        expr: max by (job) (zoneward_reliability_level) >= 4
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The zone's safety rating is {{ $value }} of 7: zoneward status shows why and what to do"
      - alert: ZonewardAvailability
        expr: max by (job) (zoneward_availability_level) >= 5
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The zone's availability rating is {{ $value }} of 7: zoneward status shows why and what to do"
      - alert: ZonewardScheduleWaits
        expr: time() - max by (job, schedule) (zoneward_schedule_due_timestamp_seconds) > 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} has been due for a day and cannot start: zoneward schedule ls shows what it is waiting for"
      - alert: ZonewardNodeDown
        # A node that is cut off hears nobody but itself, so at least half of the nodes must agree.
        expr: avg by (job, node) (zoneward_node_up) <= 0.5 unless on (job, node) zoneward_node_standby == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The node {{ $labels.node }} does not respond"
      - alert: ZonewardNoLeader
        expr: sum by (job) (zoneward_raft_is_leader) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The zone has no leader: more than half of the voting nodes are offline or unreachable"
      # These two cover every kind of docs/dev/troubles.md that has no rule above.
      - alert: ZonewardTrouble
        expr: |
          max by (job, kind, subject) (zoneward_trouble{severity="warning",
            kind!~"backup-late|backup-stale|source-refused|target-away|target-expires|target-full|copies-unaudited",
            kind!~"device-silent|never-stored|one-disk|same-disk|disk-unknown|no-targets|nobody-works|all-paused"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}: zoneward status shows what to do"
      - alert: ZonewardDataInDanger
        expr: |
          max by (job, kind, subject) (zoneward_trouble{severity="error",
            kind!~"copies-damaged|no-majority|nothing-works|not-restorable"})
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}: zoneward status shows what to do"
      - alert: ZonewardNotServing
        expr: absent(zoneward_build_info)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "No node of the zone responds"
