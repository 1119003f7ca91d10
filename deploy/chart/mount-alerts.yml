# Alerts for the metrics that only mounters have. docs/run/kubernetes-monitoring.md says what to do about each.
groups:
  - name: gfs-mounts
    rules:
      - alert: GfsMountDown
        expr: gfs_mount_up == 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "the mount of {{ $labels.volume }} does not answer: read the log of {{ $labels.instance }}"}
      - alert: GfsMountUnsavedFiles
        # The mounter stores them by itself after a short outage.
        expr: gfs_mount_unsaved_files > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "changes to {{ $labels.volume }} are only on the node of {{ $labels.instance }}: keep that node"}
