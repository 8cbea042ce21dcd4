# Run with: promtool test rules alerts_test.yml. Each alert must fire under its
# condition, and none while the registry is healthy.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: RegistryDown
    interval: 1m
    input_series:
      - {series: 'up{job="elliptics-registry",instance="a"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryDown
        exp_alerts:
          - exp_labels: {"job": "elliptics-registry", "instance": "a", "severity": "critical"}
            exp_annotations: {"summary": "The registry a does not respond.", "description": "Check the process and its log."}
  - name: RegistryHasProblem
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_problems{instance="a",code="scans-stopped",severity="warning"}', values: '1x60'}
      - {series: 'elliptics_registry_problems{instance="b",code="scans-stopped",severity="warning"}', values: '1x60'}
      - {series: 'elliptics_registry_problems{instance="a",code="cluster-machine-down",severity="warning"}', values: '0x10 1x5 0x45'}
      - {series: 'elliptics_registry_problems{instance="a",code="storage-full",severity="critical"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 15m
        alertname: RegistryHasProblem
        exp_alerts:
          - exp_labels: {"code": "scans-stopped", "severity": "warning"}
            exp_annotations: {"summary": "The registry has the problem scans-stopped.", "description": "Run elliptics-registry status, which names the cause and the remedy."}
  - name: RegistryNotReady
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_ready{instance="a"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryNotReady
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "critical"}
            exp_annotations: {"summary": "a is unavailable or has no quorum.", "description": "Run elliptics-registry health, which lists the reasons. In a cluster, elliptics-registry cluster status names the next step."}
  - name: RegistryClusterWeak
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_may_fail{instance="a"}', values: '1 0x60'}
      - {series: 'elliptics_registry_cluster_machines{instance="a"}', values: '3x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryClusterWeak
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "warning"}
            exp_annotations: {"summary": "The cluster stops if another machine fails.", "description": "Run elliptics-registry cluster status, which says what is missing."}
  - name: RegistryClusterNoLeader
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_has_leader{instance="a"}', values: '1 0x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RegistryClusterNoLeader
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "critical"}
            exp_annotations: {"summary": "This machine sees no leader, so pushes through it fail, and by default so do pulls.", "description": "Run elliptics-registry cluster status, which names the machines to start."}
  - name: RegistryClusterElections
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_term{instance="a"}', values: '1+2x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RegistryClusterElections
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "warning"}
            exp_annotations: {"summary": "The cluster keeps electing new leaders.", "description": "Check the network between the machines, and their disks and processors for overload."}
  - name: RegistryClusterNotInSync
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_machines_complete{instance="a"}', values: '1x60'}
      - {series: 'elliptics_registry_cluster_machines{instance="a"}', values: '2x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RegistryClusterNotInSync
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "warning"}
            exp_annotations: {"summary": "A machine of the cluster has not been in sync for 30 minutes.", "description": "Run elliptics-registry cluster status. This is normal while a new machine copies many images."}
  - name: RegistryClusterLags
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_lag_entries{instance="a"}', values: '5000x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RegistryClusterLags
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "warning"}
            exp_annotations: {"summary": "This machine is far behind the log of its cluster.", "description": "Check its disk, and its network connection to the leader."}
  - name: RegistryClusterMissesChunks
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_lost_chunks{instance="a"}', values: '1x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RegistryClusterMissesChunks
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "warning"}
            exp_annotations: {"summary": "This machine has lacked parts of layers for 30 minutes.", "description": "Run elliptics-registry cluster status, which says whether it is still catching up, has a full disk, or finds no intact copy."}
  - name: RegistryClusterDiverged
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_cluster_machines_diverged{instance="a"}', values: '0 1x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: RegistryClusterDiverged
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "critical"}
            exp_annotations: {"summary": "Machines of the cluster have different images.", "description": "Run elliptics-registry cluster status, which says where to run cluster rejoin --export. Do not empty a data directory."}
  - name: RegistryGroupAway
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_up{group="2"}', values: '1 0x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryGroupAway
        exp_alerts:
          - exp_labels: {"group": "2", "severity": "warning"}
            exp_annotations: {"summary": "Group 2 does not respond; the loss of another group may stop the registry.", "description": "Restart it before another one fails. After days, run elliptics-registry scrub."}
  - name: RegistryGroupBackfilling
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_backfilling{group="2"}', values: '0 1x60'}
    alert_rule_test:
      - {eval_time: 5m, alertname: RegistryGroupBackfilling, exp_alerts: []}
      - eval_time: 15m
        alertname: RegistryGroupBackfilling
        exp_alerts:
          - exp_labels: {"group": "2", "severity": "warning"}
            exp_annotations: {"summary": "Group 2 is not part of the quorum until it is backfilled.", "description": "Keep all other nodes running. If the backfill does not end, the registry's log says why."}
  - name: RegistryNodeAway
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_node_up{node="db1:1025:2"}', values: '1 0x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryNodeAway
        exp_alerts:
          - exp_labels: {"node": "db1:1025:2", "severity": "warning"}
            exp_annotations: {"summary": "Node db1:1025:2 is unreachable.", "description": "Restart it before another one fails. After days, run elliptics-registry scrub."}
  - name: RegistryGroupFull
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_full{group="2"}', values: '1x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryGroupFull
        exp_alerts:
          - exp_labels: {"group": "2", "severity": "critical"}
            exp_annotations: {"summary": "Group 2 has no space left.", "description": "Free space as docs/runbooks/failures.md says, then run elliptics-registry scrub."}
  - name: RegistryDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_disk_free_bytes{group="1"}', values: '5x60'}
      - {series: 'elliptics_registry_disk_size_bytes{group="1"}', values: '100x60'}
    alert_rule_test:
      - eval_time: 30m
        alertname: RegistryDiskNearlyFull
        exp_alerts:
          - exp_labels: {"group": "1", "severity": "warning"}
            exp_annotations: {"summary": "Less than 10% of the disk of group 1 is free.", "description": "Free space as docs/runbooks/failures.md says."}
  - name: RegistryDiskNearlyFull ignores a cache that manages its disk
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_disk_free_bytes{group="1",instance="healthy"}', values: '5x60'}
      - {series: 'elliptics_registry_disk_size_bytes{group="1",instance="healthy"}', values: '100x60'}
      - {series: 'elliptics_registry_mirror_manages_disk{instance="healthy"}', values: '1x60'}
      - {series: 'elliptics_registry_disk_free_bytes{group="1",instance="stuck"}', values: '1x60'}
      - {series: 'elliptics_registry_disk_size_bytes{group="1",instance="stuck"}', values: '100x60'}
      - {series: 'elliptics_registry_mirror_manages_disk{instance="stuck"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 30m
        alertname: RegistryDiskNearlyFull
        exp_alerts:
          - exp_labels: {"group": "1", "instance": "stuck", "severity": "warning"}
            exp_annotations: {"summary": "Less than 10% of the disk of group 1 is free.", "description": "Free space as docs/runbooks/failures.md says."}
  - name: RegistryStoreReadOnly
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_store_read_only{group="1"}', values: '0 1x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryStoreReadOnly
        exp_alerts:
          - exp_labels: {"group": "1", "severity": "critical"}
            exp_annotations: {"summary": "The embedded node has made group 1 read-only.", "description": "A write failed: check the disk, then restart the node."}
  - name: RegistryGroupLags
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_lag_seconds{group="3"}', values: '0+60x60'}
    alert_rule_test:
      - eval_time: 30m
        alertname: RegistryGroupLags
        exp_alerts:
          - exp_labels: {"group": "3", "severity": "warning"}
            exp_annotations: {"summary": "Group 3 has been slower than the others for minutes.", "description": "Check its disk and network."}
  - name: RegistryGroupMissesWrites
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_missed_writes_total{group="3"}', values: '0+1x200'}
    alert_rule_test:
      - eval_time: 150m
        alertname: RegistryGroupMissesWrites
        exp_alerts:
          - exp_labels: {"group": "3", "severity": "warning"}
            exp_annotations: {"summary": "Group 3 has missed writes.", "description": "Bring its nodes back. It then catches up by itself; elliptics-registry status shows when it has."}
  - name: RegistryQuorumFailures
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_quorum_failures_total{operation="write"}', values: '0+1x60'}
    alert_rule_test:
      - eval_time: 30m
        alertname: RegistryQuorumFailures
        exp_alerts:
          - exp_labels: {"operation": "write", "severity": "critical"}
            exp_annotations: {"summary": "Operations (write) fail for lack of a majority.", "description": "See the log."}
  - name: RegistryContentLost
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_quarantines_total', values: '0x5 1x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryContentLost
        exp_alerts:
          - exp_labels: {"severity": "critical"}
            exp_annotations: {"summary": "Content was damaged in every group.", "description": "Run elliptics-registry repair, which names the images that you must push again."}
  - name: RegistryErrors
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_http_requests_total{instance="a",route="blob",method="GET",code="200"}', values: '0+90x60'}
      - {series: 'elliptics_registry_http_requests_total{instance="a",route="blob",method="GET",code="503"}', values: '0+10x60'}
    alert_rule_test:
      - eval_time: 30m
        alertname: RegistryErrors
        exp_alerts:
          - exp_labels: {"instance": "a", "severity": "warning"}
            exp_annotations: {"summary": "More than 5% of the requests to a fail.", "description": "See the log."}
  - name: RegistryTaskFails
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_task_failing_seconds{instance="a",task="retention"}', values: '0+60x40 0x60'}
      - {series: 'elliptics_registry_notifications_lost_total{instance="a"}', values: '0x50 1x50'}
    alert_rule_test:
      - {eval_time: 25m, alertname: RegistryTaskFails, exp_alerts: []}
      - eval_time: 35m
        alertname: RegistryTaskFails
        exp_alerts:
          - exp_labels: {"instance": "a", "task": "retention", "severity": "warning"}
            exp_annotations: {"summary": "The background task retention fails on a.", "description": "The log and the Status page name the cause. docs/runbooks/failures.md has the next step."}
      - eval_time: 55m
        alertname: RegistryTaskFails
        exp_alerts:
          - exp_labels: {"instance": "a", "task": "webhook", "severity": "warning"}
            exp_annotations: {"summary": "The background task webhook fails on a.", "description": "The log and the Status page name the cause. docs/runbooks/failures.md has the next step."}
      - {eval_time: 95m, alertname: RegistryTaskFails, exp_alerts: []}
  - name: RegistryBackupLags
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_bucket_lag_seconds{instance="a"}', values: '0+60x30 20x30'}
      - {series: 'elliptics_registry_bucket_lag_seconds{instance="b"}', values: '0+60x60'}
    alert_rule_test:
      - {eval_time: 15m, alertname: RegistryBackupLags, exp_alerts: []}
      - eval_time: 25m
        alertname: RegistryBackupLags
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "The backup in the bucket is more than 15 minutes behind.", "description": "Run elliptics-registry bucket status, which names the cause."}
      - {eval_time: 45m, alertname: RegistryBackupLags, exp_alerts: []}
  - name: RegistryBackupNeedsAttention
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_bucket_state{instance="a",state="in sync"}', values: '1x19 0x40'}
      - {series: 'elliptics_registry_bucket_state{instance="a",state="superseded"}', values: '0x19 1x40'}
    alert_rule_test:
      - {eval_time: 25m, alertname: RegistryBackupNeedsAttention, exp_alerts: []}
      - eval_time: 35m
        alertname: RegistryBackupNeedsAttention
        exp_alerts:
          - exp_labels: {"state": "superseded", "severity": "warning"}
            exp_annotations: {"summary": "The state of the backup in the bucket is superseded.", "description": "Run elliptics-registry bucket status, which names the cause and the remedy."}
  - name: RegistryFollowerLags
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_follow_lag_seconds{instance="a",source="hq"}', values: '0+60x60'}
      - {series: 'elliptics_registry_follow_interval_seconds{instance="a",source="hq"}', values: '60x60'}
    alert_rule_test:
      - {eval_time: 15m, alertname: RegistryFollowerLags, exp_alerts: []}
      - eval_time: 25m
        alertname: RegistryFollowerLags
        exp_alerts:
          - exp_labels: {"source": "hq", "severity": "warning"}
            exp_annotations: {"summary": "The copy of hq is more than 15 minutes behind.", "description": "Run elliptics-registry follow status, which names the cause."}
  - name: RegistryFollowerNeedsAttention
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_follow_differences{instance="a",source="hq"}', values: '40x20 0x9 1x30'}
    alert_rule_test:
      - eval_time: 15m
        alertname: RegistryFollowerNeedsAttention
        exp_alerts: &attention
          - exp_labels: {"source": "hq", "severity": "warning"}
            exp_annotations: {"summary": "The copy of hq differs from its source, or changes wait for confirmation.", "description": "Run elliptics-registry follow status. Before you confirm, check that the source has not lost data."}
      - {eval_time: 25m, alertname: RegistryFollowerNeedsAttention, exp_alerts: []}
      - {eval_time: 50m, alertname: RegistryFollowerNeedsAttention, exp_alerts: *attention}
  - name: RegistryGarbageStays
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_review_last_success_timestamp_seconds', values: '0x2400'}
    alert_rule_test:
      - {eval_time: 37h, alertname: RegistryGarbageStays, exp_alerts: []}
      - eval_time: 38h
        alertname: RegistryGarbageStays
        exp_alerts:
          - exp_labels: {"severity": "warning"}
            exp_annotations: {"summary": "No garbage has been collected for 36 hours: a group may be unreachable.", "description": "Garbage collection needs every group: restart the missing one."}
  - name: RegistryScrubOverdue
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_check_last_run_timestamp_seconds{command="scrub"}', values: '-4000000x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryScrubOverdue
        exp_alerts:
          - exp_labels: {"command": "scrub", "severity": "warning"}
            exp_annotations: {"summary": "The last scrub was more than 45 days ago.", "description": "Run it, and read its report."}
  - name: RegistryImagesWillBeRefused
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_pull_rule_images{rule="production",status="upcoming"}', values: '2x60'}
      - {series: 'elliptics_registry_pull_rule_images{rule="staging",status="refused"}', values: '2x60'}
      - {series: 'elliptics_registry_pull_rule_images{rule="staging",status="reported"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryImagesWillBeRefused
        exp_alerts:
          - exp_labels: {"rule": "production", "severity": "warning"}
            exp_annotations: {"summary": "The pull rule production will refuse recently pulled images within 14 days, or would if it were enforced.", "description": "The web page Refused pulls lists the images. Sign or rebuild them, or add exceptions."}
  - name: RegistryProblemsLeft
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_check_last_run_problems{command="fsck",state="left"}', values: '3x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RegistryProblemsLeft
        exp_alerts:
          - exp_labels: {"command": "fsck", "severity": "warning"}
            exp_annotations: {"summary": "The last fsck has left problems.", "description": "Run it again, and read its report."}
  - name: RegistryTokenExpires
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_token_created_timestamp_seconds{owner="robot:old",id="1"}', values: '-7000000x90'}
      - {series: 'elliptics_registry_token_expiry_timestamp_seconds{owner="robot:old",id="1"}', values: '1000000x90'}
      - {series: 'elliptics_registry_token_created_timestamp_seconds{owner="robot:short",id="2"}', values: '0x90'}
      - {series: 'elliptics_registry_token_expiry_timestamp_seconds{owner="robot:short",id="2"}', values: '86400x90'}
      - {series: 'elliptics_registry_token_created_timestamp_seconds{owner="robot:long",id="3"}', values: '-30000000x90'}
      - {series: 'elliptics_registry_token_expiry_timestamp_seconds{owner="robot:long",id="3"}', values: '2000000x90'}
    alert_rule_test:
      - eval_time: 70m
        alertname: RegistryTokenExpires
        exp_alerts:
          - exp_labels: {"owner": "robot:old", "id": "1", "severity": "warning"}
            exp_annotations: {"summary": "The token 1 of robot:old expires soon.", "description": "Create a replacement, and then run elliptics-registry token revoke 1."}
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'up{job="elliptics-registry",instance="a"}', values: '1x600'}
      - {series: 'elliptics_registry_ready{instance="a"}', values: '1x600'}
      - {series: 'elliptics_registry_cluster_may_fail{instance="a"}', values: '0x600'}
      - {series: 'elliptics_registry_cluster_machines{instance="a"}', values: '2x600'}
      - {series: 'elliptics_registry_group_up{group="2"}', values: '1x600'}
      - {series: 'elliptics_registry_group_backfilling{group="2"}', values: '0x600'}
      - {series: 'elliptics_registry_node_up{node="n"}', values: '1x600'}
      - {series: 'elliptics_registry_group_full{group="2"}', values: '0x600'}
      - {series: 'elliptics_registry_disk_free_bytes{group="1"}', values: '50x600'}
      - {series: 'elliptics_registry_disk_size_bytes{group="1"}', values: '100x600'}
      - {series: 'elliptics_registry_store_read_only{group="1"}', values: '0x600'}
      - {series: 'elliptics_registry_group_lag_seconds{group="3"}', values: '0x600'}
      - {series: 'elliptics_registry_group_missed_writes_total{group="3"}', values: '5x600'}
      - {series: 'elliptics_registry_quorum_failures_total{operation="write"}', values: '7x600'}
      - {series: 'elliptics_registry_quarantines_total', values: '1x600'}
      - {series: 'elliptics_registry_http_requests_total{instance="a",route="blob",method="GET",code="200"}', values: '0+90x600'}
      - {series: 'elliptics_registry_http_requests_total{instance="a",route="blob",method="GET",code="404"}', values: '0+90x600'}
      - {series: 'elliptics_registry_follow_lag_seconds{source="hq"}', values: '3500x600'}
      - {series: 'elliptics_registry_follow_interval_seconds{source="hq"}', values: '3600x600'}
      - {series: 'elliptics_registry_follow_differences{source="hq"}', values: '0x600'}
      - {series: 'elliptics_registry_task_failing_seconds{task="retention"}', values: '0x600'}
      - {series: 'elliptics_registry_notifications_lost_total', values: '3x600'}
      - {series: 'elliptics_registry_review_last_success_timestamp_seconds', values: '0+60x600'}
      - {series: 'elliptics_registry_check_last_run_timestamp_seconds{command="scrub"}', values: '0x600'}
      - {series: 'elliptics_registry_check_last_run_problems{command="fsck",state="left"}', values: '0x600'}
    alert_rule_test:
      - {eval_time: 450m, alertname: RegistryDown, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryNotReady, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterWeak, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterNoLeader, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterElections, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterNotInSync, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterLags, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterMissesChunks, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryClusterDiverged, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryGroupAway, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryGroupBackfilling, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryNodeAway, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryGroupFull, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryDiskNearlyFull, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryStoreReadOnly, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryGroupLags, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryGroupMissesWrites, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryQuorumFailures, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryContentLost, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryErrors, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryBackupLags, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryBackupNeedsAttention, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryFollowerLags, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryFollowerNeedsAttention, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryTaskFails, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryImagesWillBeRefused, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryGarbageStays, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryScrubOverdue, exp_alerts: []}
      - {eval_time: 450m, alertname: RegistryProblemsLeft, exp_alerts: []}
