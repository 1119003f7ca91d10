# check-chart runs this with promtool. The volume a has a lasting fault, and b a short one.
rule_files: [../../deploy/chart/mount-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'gfs_mount_up{volume="a",instance="m"}', values: '0x20'}
      - {series: 'gfs_mount_up{volume="b",instance="m"}', values: '1x17 0x2'}
      - {series: 'gfs_mount_unsaved_files{volume="a",instance="m"}', values: '2x20'}
      - {series: 'gfs_mount_unsaved_files{volume="b",instance="m"}', values: '0x9 2x10'}
    alert_rule_test:
      - alertname: GfsMountDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, volume: a, instance: m}
            exp_annotations: {summary: "the mount of a does not answer: read the log of m"}
      - alertname: GfsMountUnsavedFiles
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, volume: a, instance: m}
            exp_annotations: {summary: "changes to a are only on the node of m: keep that node"}
