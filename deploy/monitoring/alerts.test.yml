# Tests of the alerts: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'up{job="gfs",instance="a:1"}', values: '1 0x2000'}
    alert_rule_test:
      - {alertname: GfsDown, eval_time: 0s}
      - alertname: GfsDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: gfs, instance: "a:1"}
            exp_annotations: {summary: "the gfs server a:1 does not answer"}
  - interval: 15s
    input_series:
      - {series: 'gfs_master_leads{instance="a:1"}', values: '1 0x2000'}
      - {series: 'gfs_master_leads{instance="b:1"}', values: '0x2000'}
      # The leader of a volume does not count.
      - {series: 'gfs_volume_master_leads{volume="/photos",instance="v:1"}', values: '1x2000'}
    alert_rule_test:
      - {alertname: GfsNoLeader, eval_time: 0s}
      - alertname: GfsNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "no master leads: names can't be changed, and soon nothing can be read"}
  - interval: 15s
    input_series:
      - {series: 'gfs_volume_answers{volume="/photos",instance="a:1"}', values: '1 0x2000'}
      # An election in a volume, and a former leader of the root group, cause no alert.
      - {series: 'gfs_volume_answers{volume="/logs",instance="a:1"}', values: '1 1 1 1 1 1 1 1 0 1x2000'}
      - {series: 'gfs_volume_answers{volume="/logs",instance="b:1"}', values: '0x8 stale'}
    alert_rule_test:
      - {alertname: GfsVolumeSilent, eval_time: 0s}
      - alertname: GfsVolumeSilent
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, volume: /photos}
            exp_annotations: {summary: "the volume /photos does not answer the root group: run gfs cluster status"}
  - interval: 15s
    input_series:
      - {series: 'gfs_finding{light="master_behind",instance="a:1"}', values: '0 2x2000'}
    alert_rule_test:
      - {alertname: GfsMasterBehind, eval_time: 0s}
      - alertname: GfsMasterBehind
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "a master does not catch up with the leader: run gfs cluster status"}
  - interval: 15s
    input_series:
      - {series: 'gfs_master_free_bytes{instance="a:1"}', values: '2000000000 1000x2000'}
    alert_rule_test:
      - {alertname: GfsMasterDiskNearlyFull, eval_time: 0s}
      - alertname: GfsMasterDiskNearlyFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "a:1"}
            exp_annotations: {summary: "the disk of the master a:1 is nearly full: new files will be refused"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunkserver_alive{server="s4",address="c:1",instance="a:1"}', values: '1 0x2000'}
      # A former leader does not delay the alert.
      - {series: 'gfs_chunkserver_alive{server="s4",address="c:1",instance="b:1"}', values: '1x4 stale'}
    alert_rule_test:
      - {alertname: GfsChunkserverLost, eval_time: 0s}
      - alertname: GfsChunkserverLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, server: s4, address: "c:1"}
            exp_annotations: {summary: "the chunkserver s4 at c:1 is silent"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunkserver_slow{server="s4",address="c:1",instance="a:1"}', values: '0 1x2000'}
      - {series: 'gfs_finding{light="chunkserver_slow",instance="a:1"}', values: '0 2x2000'}
    alert_rule_test:
      - {alertname: GfsChunkserverSlow, eval_time: 0s}
      - alertname: GfsChunkserverSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, server: s4, address: "c:1"}
            exp_annotations: {summary: "the chunkserver s4 is far slower than its peers: check its disk and network"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunkserver_slow{server="s4",address="c:1",instance="a:1"}', values: '0x2000'}
      - {series: 'gfs_finding{light="chunkserver_slow",instance="a:1"}', values: '0 2x2000'}
    alert_rule_test:
      - alertname: GfsChunkserverSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, light: chunkserver_slow}
            exp_annotations: {summary: "the chunkserver that gfs cluster status names is far slower than its peers: check its disk and network"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunkserver_failed_disks{server="s4",address="c:1",instance="a:1"}', values: '0 1x2000'}
    alert_rule_test:
      - {alertname: GfsDiskFailed, eval_time: 0s}
      - alertname: GfsDiskFailed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, server: s4, address: "c:1"}
            exp_annotations: {summary: "a disk of the chunkserver s4 at c:1 has failed"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunkserver_free_bytes{server="s4",address="c:1",instance="a:1"}', values: '50 5x2000'}
      - {series: 'gfs_chunkserver_total_bytes{server="s4",address="c:1",instance="a:1"}', values: '100x2000'}
    alert_rule_test:
      - {alertname: GfsChunkserversNearlyFull, eval_time: 0s}
      - alertname: GfsChunkserversNearlyFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "the chunkservers have less than a tenth of their space left"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunks_without_replica{instance="a:1"}', values: '0 3x2000'}
    alert_rule_test:
      - {alertname: GfsChunksUnreadable, eval_time: 0s}
      - alertname: GfsChunksUnreadable
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "3 chunks have no replica on a live chunkserver: run gfs fsck"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunks_below_goal{instance="a:1"}', values: '0 3x2000'}
    alert_rule_test:
      - {alertname: GfsChunksBelowGoal, eval_time: 0s}
      - alertname: GfsChunksBelowGoal
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "3 chunks have had too few replicas for an hour"}
  - interval: 15s
    input_series:
      - {series: 'gfs_chunks_misplaced{instance="a:1"}', values: '0 3x2000'}
    alert_rule_test:
      - {alertname: GfsChunksMisplaced, eval_time: 0s}
      - alertname: GfsChunksMisplaced
        eval_time: 361m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "3 chunks are in too few racks: do the chunkservers of the other racks have room?"}
  - interval: 15s
    input_series:
      - {series: 'gfs_s3_request_seconds_count{operation="PutObject",status="503",instance="d:1"}', values: '0+1x2000'}
      - {series: 'gfs_s3_request_seconds_count{operation="GetObject",status="404",instance="e:1"}', values: '0+1x2000'}
      - {series: 'gfs_s3_request_seconds_count{operation="PutBucketPolicy",status="501",instance="e:1"}', values: '0+1x2000'}
    alert_rule_test:
      - {alertname: GfsGatewayErrors, eval_time: 0s}
      - alertname: GfsGatewayErrors
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "d:1"}
            exp_annotations: {summary: "requests fail at the S3 gateway d:1"}
  - interval: 15s
    input_series:
      - {series: 'gfs_finding{light="states_differ"}', values: '0 3x2000'}
    alert_rule_test:
      - {alertname: GfsStatesDiffer, eval_time: 0s}
      - alertname: GfsStatesDiffer
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "the masters have found a fault in their state, and delete nothing: run gfs cluster status"}
  - interval: 15s
    input_series:
      - {series: 'gfs_finding{light="too_few_chunkservers"}', values: '0 3x2000'}
    alert_rule_test:
      - {alertname: GfsTooFewChunkservers, eval_time: 0s}
      - alertname: GfsTooFewChunkservers
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "too few chunkservers run: nothing can be written"}
  - interval: 15s
    input_series:
      - {series: 'gfs_finding{light="quota"}', values: '0 3x2000'}
    alert_rule_test:
      - {alertname: GfsFinding, eval_time: 0s}
      - alertname: GfsFinding
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, light: quota}
            exp_annotations: {summary: "the health check quota fails: run gfs cluster status"}
  - interval: 15s
    input_series:
      - {series: 'gfs_finding{light="webhook"}', values: '3x2000'}
      - {series: 'gfs_finding{light="chunkservers_full"}', values: '3x2000'}
      - {series: 'gfs_finding{light="red_of_a_later_release"}', values: '3x2000'}
      - {series: 'gfs_finding{light="yellow_of_a_later_release"}', values: '2x2000'}
      - {series: 'gfs_finding{light="master_silent"}', values: '2x2000'}
    alert_rule_test:
      - {alertname: GfsProblem, eval_time: 1m}
      - alertname: GfsProblem
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, light: webhook}
            exp_annotations: {summary: "the health check webhook is red: run gfs cluster status"}
          - exp_labels: {severity: critical, light: chunkservers_full}
            exp_annotations: {summary: "the health check chunkservers_full is red: run gfs cluster status"}
          - exp_labels: {severity: critical, light: red_of_a_later_release}
            exp_annotations: {summary: "the health check red_of_a_later_release is red: run gfs cluster status"}
    promql_expr_test:
      - expr: count(ALERTS{alertname="GfsFinding",alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: "{}", value: 5}]
  # A maintenance alerts nobody, whatever Prometheus calls the server. Another server that fails meanwhile does.
  - interval: 1m
    input_series:
      - {series: 'gfs_master_leads{instance="a:1"}', values: '1x200'}
      - {series: 'up{job="gfs",instance="c:1"}', values: '0x200'}
      - {series: 'up{job="gfs",instance="other-name:1"}', values: '0x200'}
      - {series: 'up{job="gfs",instance="e:1"}', values: '1x130 0x70'}
      - {series: 'gfs_chunkserver_alive{server="s4",address="c:1",instance="a:1"}', values: '0x200'}
      - {series: 'gfs_chunkserver_maintenance{server="s4",address="c:1",instance="a:1"}', values: '1x200'}
      - {series: 'gfs_chunkserver_alive{server="s5",address="d:1",instance="a:1"}', values: '0x200'}
      - {series: 'gfs_chunkserver_maintenance{server="s5",address="d:1",instance="a:1"}', values: '1x200'}
      - {series: 'gfs_chunks_below_goal{instance="a:1"}', values: '3x200'}
      - {series: 'gfs_finding{light="chunks_below_goal",instance="a:1"}', values: '0x200'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 2h, exp_samples: []}
      - expr: count by (instance) (ALERTS{instance=~"c:1|e:1"})
        eval_time: 3h
        exp_samples: [{labels: '{instance="e:1"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'gfs_finding{light="standby_behind",instance="a:1"}', values: '0x5 2x20'}
    alert_rule_test:
      - alertname: GfsStandbyBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "the last complete copy on the standby is too old: run gfs standby status"}
      - {alertname: GfsFinding, eval_time: 25m, exp_alerts: []}
