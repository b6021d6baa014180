# promtool test rules alerts.test.yml: the alerts that compute something.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - interval: 30m
    input_series:
      # Time begins at 0: 29, 40 and 10 days from then.
      - series: 'zoneward_target_paid_until_timestamp_seconds{target="soon"}'
        values: '2505600x10'
      - series: 'zoneward_target_paid_until_timestamp_seconds{target="later"}'
        values: '3456000x10'
      - series: 'zoneward_target_full_timestamp_seconds{target="fills"}'
        values: '864000x10'
      - series: 'zoneward_target_full_timestamp_seconds{target="wide"}'
        values: '3456000x10'
      - series: 'zoneward_target_free_bytes{target="fills"}'
        values: '100x10'
      - series: 'zoneward_target_free_bytes{target="full"}'
        values: '0x10'
      - series: 'zoneward_target_free_bytes{target="wide"}'
        values: '1000000x10'
    alert_rule_test:
      - eval_time: 2h
        alertname: ZonewardTargetPaidUntil
        exp_alerts:
          - exp_labels: {target: soon, severity: warning}
            exp_annotations:
              summary: "The target soon is paid for another 28d 22h 0m 0s: renew it, then run zoneward target set"
      - eval_time: 2h
        alertname: ZonewardTargetFull
        exp_alerts:
          - exp_labels: {target: fills, severity: warning}
            exp_annotations:
              summary: "The target fills is full, or will be within 30 days at this rate: zoneward target ls"
          - exp_labels: {target: full, severity: warning}
            exp_annotations:
              summary: "The target full is full, or will be within 30 days at this rate: zoneward target ls"
  # Two nodes report each problem, and each is one alert.
  - interval: 30m
    input_series:
      - {series: 'zoneward_last_checkpoint_timestamp_seconds{instance="a",source="mail"}', values: '-200000x60'}
      - {series: 'zoneward_last_checkpoint_timestamp_seconds{instance="b",source="mail"}', values: '-200000x60'}
      - {series: 'zoneward_last_checkpoint_success{instance="a",source="mail"}', values: '0x60'}
      - {series: 'zoneward_last_checkpoint_success{instance="b",source="mail"}', values: '0x60'}
      - {series: 'zoneward_copies_present{instance="a",source="mail"}', values: '1x60'}
      - {series: 'zoneward_copies_present{instance="b",source="mail"}', values: '1x60'}
      - {series: 'zoneward_copies_wanted{instance="a",source="mail"}', values: '2x60'}
      - {series: 'zoneward_copies_wanted{instance="b",source="mail"}', values: '2x60'}
      - {series: 'zoneward_target_up{instance="a",target="usb"}', values: '0x60'}
      - {series: 'zoneward_target_up{instance="b",target="usb"}', values: '0x60'}
      - {series: 'zoneward_sectors{instance="a",target="usb",state="lost"}', values: '1x60'}
      - {series: 'zoneward_sectors{instance="b",target="usb",state="lost"}', values: '1x60'}
      - {series: 'zoneward_audit_oldest_timestamp_seconds{instance="a",target="usb"}', values: '-4000000x60'}
      - {series: 'zoneward_audit_oldest_timestamp_seconds{instance="b",target="usb"}', values: '-4000000x60'}
      # As old, but within its budget.
      - {series: 'zoneward_audit_oldest_timestamp_seconds{instance="a",target="cloud"}', values: '-4000000x60'}
      - {series: 'zoneward_audit_overdue_seconds{instance="a",target="cloud"}', values: '9000000x60'}
      - {series: 'zoneward_node_up{instance="a",node="c"}', values: '0x60'}
      - {series: 'zoneward_node_up{instance="b",node="c"}', values: '0x60'}
      - {series: 'zoneward_node_up{instance="a",node="a"}', values: '1x60'}
      - {series: 'zoneward_node_up{instance="b",node="a"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="a",kind="sudden-change",subject="mail",severity="error"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="b",kind="sudden-change",subject="mail",severity="error"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="a",kind="clock-wrong",subject="b",severity="warning"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="b",kind="clock-wrong",subject="b",severity="warning"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="a",kind="target-away",subject="usb",severity="warning"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="b",kind="target-away",subject="usb",severity="warning"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="a",kind="one-site",severity="info"}', values: '1x60'}
      - {series: 'zoneward_trouble{instance="b",kind="one-site",severity="info"}', values: '1x60'}
      # The third node is cut off, and Prometheus still reaches it.
      - {series: 'zoneward_node_up{instance="c",node="a"}', values: '0x60'}
      - {series: 'zoneward_node_up{instance="c",node="c"}', values: '1x60'}
      - {series: 'zoneward_build_info{instance="c"}', values: '1x60'}
    promql_expr_test:
      - eval_time: 25h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="ZonewardBackupOld"}', value: 1}
          - {labels: '{alertname="ZonewardSourceLeftOut"}', value: 1}
          - {labels: '{alertname="ZonewardCopiesMissing"}', value: 1}
          - {labels: '{alertname="ZonewardTargetDown"}', value: 1}
          - {labels: '{alertname="ZonewardCopiesBad"}', value: 1}
          - {labels: '{alertname="ZonewardAuditOld"}', value: 1}
          - {labels: '{alertname="ZonewardNodeDown"}', value: 1}
          - {labels: '{alertname="ZonewardTrouble"}', value: 1}
          - {labels: '{alertname="ZonewardDataInDanger"}', value: 1}
