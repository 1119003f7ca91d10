# Alerts for Prometheus. docs/run/monitoring.md says what to do about each.
groups:
  - name: gfs
    rules:
      - alert: GfsDown
        # Not for chunkservers in maintenance. Prometheus may know them by other names, so their number is compared too.
        expr: >-
          up{job="gfs"} == 0
          unless on (instance) label_replace(gfs_chunkserver_maintenance == 1, "instance", "$1", "address", "(.+)")
          unless on () count(up{job="gfs"} == 0)
          <= count(max by (server) (gfs_chunkserver_maintenance == 1 and gfs_chunkserver_alive == 0))
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "the gfs server {{ $labels.instance }} does not answer"}
      - alert: GfsNoLeader
        # Only the masters of the root group have this metric.
        expr: (sum(gfs_master_leads) or vector(0)) == 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "no master leads: names can't be changed, and soon nothing can be read"}
      - alert: GfsVolumeSilent
        # A former leader of the root group shows its last values for a minute.
        expr: max by (volume) (gfs_volume_answers) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "the volume {{ $labels.volume }} does not answer the root group: run gfs cluster status"}
      - alert: GfsMasterBehind
        expr: max(gfs_finding{light="master_behind"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "a master does not catch up with the leader: run gfs cluster status"}
      - alert: GfsMasterDiskNearlyFull
        expr: gfs_master_free_bytes < 1e9
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "the disk of the master {{ $labels.instance }} is nearly full: new files will be refused"}
      - alert: GfsChunkserverLost
        # A former leader shows its last values for a minute.
        expr: min by (server, address) (gfs_chunkserver_alive) == 0 unless on (server) gfs_chunkserver_maintenance == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the chunkserver {{ $labels.server }} at {{ $labels.address }} is silent"}
      - alert: GfsChunkserverSlow
        # Only the health check has the verdicts of metadata volumes.
        expr: >-
          max by (server, address) (gfs_chunkserver_slow) == 1
          or (max by (light) (gfs_finding{light="chunkserver_slow"}) > 0 unless on () max by (server) (gfs_chunkserver_slow) == 1)
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "the chunkserver {{ or $labels.server `that gfs cluster status names` }} is far slower than its peers: check its disk and network"}
      - alert: GfsDiskFailed
        expr: max by (server, address) (gfs_chunkserver_failed_disks) > 0
        labels: {severity: warning}
        annotations: {summary: "a disk of the chunkserver {{ $labels.server }} at {{ $labels.address }} has failed"}
      - alert: GfsChunkserversNearlyFull
        expr: sum(max by (server) (gfs_chunkserver_free_bytes)) / sum(max by (server) (gfs_chunkserver_total_bytes)) < 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "the chunkservers have less than a tenth of their space left"}
      - alert: GfsChunksUnreadable
        expr: max(gfs_chunks_without_replica) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} chunks have no replica on a live chunkserver: run gfs fsck"}
      - alert: GfsChunksBelowGoal
        # The health check is 0 if a maintenance is the cause.
        expr: max(gfs_chunks_below_goal) > 0 unless on () max(gfs_finding{light="chunks_below_goal"}) == 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} chunks have had too few replicas for an hour"}
      - alert: GfsChunksMisplaced
        expr: max(gfs_chunks_misplaced) > 0
        for: 6h
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} chunks are in too few racks: do the chunkservers of the other racks have room?"}
      - alert: GfsGatewayErrors
        # Status 501 is the answer to calls that gfs does not support.
        expr: sum by (instance) (rate(gfs_s3_request_seconds_count{status=~"500|503"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "requests fail at the S3 gateway {{ $labels.instance }}"}
      - alert: GfsStandbyBehind
        expr: max(gfs_finding{light="standby_behind"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the last complete copy on the standby is too old: run gfs standby status"}
      - alert: GfsStatesDiffer
        expr: max(gfs_finding{light="states_differ"}) == 3
        labels: {severity: critical}
        annotations: {summary: "the masters have found a fault in their state, and delete nothing: run gfs cluster status"}
      - alert: GfsTooFewChunkservers
        expr: max(gfs_finding{light="too_few_chunkservers"}) == 3
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "too few chunkservers run: nothing can be written"}
      - alert: GfsProblem
        # Every red health check, also those of later releases, but for the two above.
        expr: max by (light) (gfs_finding{light!~"states_differ|too_few_chunkservers"}) == 3
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "the health check {{ $labels.light }} is red: run gfs cluster status"}
      - alert: GfsFinding
        # Every health check that has no alert of its own, also those of later releases. An upgrade may take days.
        expr: >-
          max by (light) (gfs_finding{light!~"no_leader|volume_silent|master_behind|master_full|chunkserver_silent|chunkserver_slow|disk_failed|chunks_lost|chunks_undecided|chunks_unreadable|chunks_below_goal|chunks_misplaced|gateway_errors|standby_behind|older_release"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "the health check {{ $labels.light }} fails: run gfs cluster status"}
