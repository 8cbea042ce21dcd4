# Alerts for Prometheus: list this file under rule_files. The descriptions say what to
# do. A scrape job must be called elliptics-registry. One cause can fire several of these
# alerts, so prefer recommended.yml for paging.
groups:
  - name: elliptics-registry
    rules:
      - alert: RegistryDown
        expr: up{job="elliptics-registry"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The registry {{ $labels.instance }} does not respond."
          description: "Check the process and its log."
      - alert: RegistryHasProblem
        # It covers everything that the command status lists, and gets its severity from the metric.
        # The alerts below are more specific, and mostly report the same problems.
        expr: max by (code, severity) (elliptics_registry_problems) > 0
        for: 10m
        annotations:
          summary: "The registry has the problem {{ $labels.code }}."
          description: "Run elliptics-registry status, which names the cause and the remedy."
      - alert: RegistryNotReady
        expr: elliptics_registry_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is unavailable or has no quorum."
          description: "Run elliptics-registry health, which lists the reasons. In a cluster, elliptics-registry cluster status names the next step."
      - alert: RegistryClusterWeak
        expr: elliptics_registry_cluster_may_fail < 1 and elliptics_registry_cluster_machines > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster stops if another machine fails."
          description: "Run elliptics-registry cluster status, which says what is missing."
      - alert: RegistryClusterNoLeader
        expr: elliptics_registry_cluster_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "This machine sees no leader, so pushes through it fail, and by default so do pulls."
          description: "Run elliptics-registry cluster status, which names the machines to start."
      - alert: RegistryClusterElections
        expr: delta(elliptics_registry_cluster_term[30m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster keeps electing new leaders."
          description: "Check the network between the machines, and their disks and processors for overload."
      - alert: RegistryClusterNotInSync
        expr: elliptics_registry_cluster_machines_complete < elliptics_registry_cluster_machines
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A machine of the cluster has not been in sync for 30 minutes."
          description: "Run elliptics-registry cluster status. This is normal while a new machine copies many images."
      - alert: RegistryClusterLags
        expr: elliptics_registry_cluster_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "This machine is far behind the log of its cluster."
          description: "Check its disk, and its network connection to the leader."
      - alert: RegistryClusterMissesChunks
        expr: elliptics_registry_cluster_lost_chunks > 0 or elliptics_registry_cluster_missing_chunks > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "This machine has lacked parts of layers for 30 minutes."
          description: "Run elliptics-registry cluster status, which says whether it is still catching up, has a full disk, or finds no intact copy."
      - alert: RegistryClusterDiverged
        expr: elliptics_registry_cluster_machines_diverged > 0 or elliptics_registry_cluster_split > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Machines of the cluster have different images."
          description: "Run elliptics-registry cluster status, which says where to run cluster rejoin --export. Do not empty a data directory."
      - alert: RegistryGroupAway
        expr: elliptics_registry_group_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} does not respond; the loss of another group may stop the registry."
          description: "Restart it before another one fails. After days, run elliptics-registry scrub."
      - alert: RegistryGroupBackfilling
        expr: elliptics_registry_group_backfilling == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is not part of the quorum until it is backfilled."
          description: "Keep all other nodes running. If the backfill does not end, the registry's log says why."
      - alert: RegistryNodeAway
        expr: elliptics_registry_node_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is unreachable."
          description: "Restart it before another one fails. After days, run elliptics-registry scrub."
      - alert: RegistryGroupFull
        expr: elliptics_registry_group_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no space left."
          description: "Free space as docs/runbooks/failures.md says, then run elliptics-registry scrub."
      - alert: RegistryDiskNearlyFull
        expr: >-
          elliptics_registry_disk_free_bytes / elliptics_registry_disk_size_bytes < 0.1
          unless ignoring (group) elliptics_registry_mirror_manages_disk == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10% of the disk of group {{ $labels.group }} is free."
          description: "Free space as docs/runbooks/failures.md says."
      - alert: RegistryStoreReadOnly
        expr: elliptics_registry_store_read_only == 1
        labels: {severity: critical}
        annotations:
          summary: "The embedded node has made group {{ $labels.group }} read-only."
          description: "A write failed: check the disk, then restart the node."
      - alert: RegistryGroupLags
        expr: elliptics_registry_group_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has been slower than the others for minutes."
          description: "Check its disk and network."
      - alert: RegistryGroupMissesWrites
        expr: increase(elliptics_registry_group_missed_writes_total[1h]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has missed writes."
          description: "Bring its nodes back. It then catches up by itself; elliptics-registry status shows when it has."
      - alert: RegistryQuorumFailures
        expr: rate(elliptics_registry_quorum_failures_total[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Operations ({{ $labels.operation }}) fail for lack of a majority."
          description: "See the log."
      - alert: RegistryContentLost
        expr: increase(elliptics_registry_quarantines_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Content was damaged in every group."
          description: "Run elliptics-registry repair, which names the images that you must push again."
      - alert: RegistryErrors
        expr: sum by (instance) (rate(elliptics_registry_http_requests_total{code=~"5..",route!~"readyz"}[5m])) > 0.05 * sum by (instance) (rate(elliptics_registry_http_requests_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 5% of the requests to {{ $labels.instance }} fail."
          description: "See the log."
      - alert: RegistryBackupLags
        expr: min(elliptics_registry_bucket_lag_seconds) > 15 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backup in the bucket is more than 15 minutes behind."
          description: "Run elliptics-registry bucket status, which names the cause."
      - alert: RegistryBackupNeedsAttention
        expr: max by (state) (elliptics_registry_bucket_state{state=~"needs attention|superseded"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The state of the backup in the bucket is {{ $labels.state }}."
          description: "Run elliptics-registry bucket status, which names the cause and the remedy."
      - alert: RegistryFollowerLags
        expr: max by (source) (elliptics_registry_follow_lag_seconds - elliptics_registry_follow_interval_seconds) > 15 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The copy of {{ $labels.source }} is more than 15 minutes behind."
          description: "Run elliptics-registry follow status, which names the cause."
      - alert: RegistryFollowerNeedsAttention
        expr: max by (source) (elliptics_registry_follow_differences) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The copy of {{ $labels.source }} differs from its source, or changes wait for confirmation."
          description: "Run elliptics-registry follow status. Before you confirm, check that the source has not lost data."
      - alert: RegistryTaskFails
        # Lost events count as well, because an endpoint that rejects only some events keeps having successes.
        expr: >-
          max by (instance, task) (elliptics_registry_task_failing_seconds) > 30 * 60
          or max by (instance, task) (label_replace(increase(elliptics_registry_notifications_lost_total[30m]), "task", "webhook", "", "")) > 0
        labels: {severity: warning}
        annotations:
          summary: "The background task {{ $labels.task }} fails on {{ $labels.instance }}."
          description: "The log and the Status page name the cause. docs/runbooks/failures.md has the next step."
      - alert: RegistryImagesWillBeRefused
        expr: sum by (rule) (max by (rule, status) (elliptics_registry_pull_rule_images{status=~"upcoming|reported"})) > 0
        labels: {severity: warning}
        annotations:
          summary: "The pull rule {{ $labels.rule }} will refuse recently pulled images within 14 days, or would if it were enforced."
          description: "The web page Refused pulls lists the images. Sign or rebuild them, or add exceptions."
      - alert: RegistryGarbageStays
        expr: time() - max(elliptics_registry_review_last_success_timestamp_seconds) > 36 * 3600 # reviewwindow may limit collection to once a day
        for: 90m # after a long stop, cleanup pauses for an hour
        labels: {severity: warning}
        annotations:
          summary: "No garbage has been collected for 36 hours: a group may be unreachable."
          description: "Garbage collection needs every group: restart the missing one."
      - alert: RegistryScrubOverdue
        expr: time() - max by (command) (elliptics_registry_check_last_run_timestamp_seconds) > 45 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The last {{ $labels.command }} was more than 45 days ago."
          description: "Run it, and read its report."
      - alert: RegistryProblemsLeft
        expr: max by (command) (elliptics_registry_check_last_run_problems{state="left"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The last {{ $labels.command }} has left problems."
          description: "Run it again, and read its report."
      - alert: RegistryTokenExpires
        # A token with a short lifetime alerts only in its last third.
        expr: |
          max by (owner, id) (
            elliptics_registry_token_expiry_timestamp_seconds - time()
            < clamp_max((elliptics_registry_token_expiry_timestamp_seconds - elliptics_registry_token_created_timestamp_seconds) / 3, 14 * 86400)
          )
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The token {{ $labels.id }} of {{ $labels.owner }} expires soon."
          description: "Create a replacement, and then run elliptics-registry token revoke {{ $labels.id }}."
