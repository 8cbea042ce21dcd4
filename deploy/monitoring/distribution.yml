# Alerts for CNCF Distribution with the storage driver: list this file under rule_files.
# The scrape job must be called distribution. Targets that run "elliptics-registry serve" export
# the same metrics, and have their own rules in recommended.yml.
groups:
  - name: distribution-on-elliptics
    rules:
      - alert: DistributionDown
        expr: up{job="distribution"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          description: "Check the process and its log."
      - alert: DistributionWithoutQuorum
        expr: elliptics_registry_ready{job="distribution"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of the groups, so its requests fail."
          description: "Start the servers that are down, or check the network."
      - alert: DistributionGroupUnreachable
        expr: elliptics_registry_group_up{job="distribution"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is unreachable, so the loss of another group may stop the registry."
          description: "Start its servers. The group then catches up by itself."
      - alert: DistributionNodeUnreachable
        expr: elliptics_registry_node_up{job="distribution"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is unreachable."
          description: "Start the server, or check the network."
      - alert: DistributionGroupBackfilling
        expr: elliptics_registry_group_backfilling{job="distribution"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is not part of the quorum until it is backfilled."
          description: "Keep all nodes running. If the backfill does not end, the registry's log says why."
      - alert: DistributionWritesMissed
        expr: elliptics_registry_problems{job="distribution", code="storage-writes-missed"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A group has missed writes, which therefore have fewer replicas."
          description: "Keep all nodes up, or run elliptics-registry scrub. Take no disk out of service before this alert ends."
      - alert: DistributionReplicasDamaged
        expr: elliptics_registry_problems{job="distribution", code="storage-replicas-damaged"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A group has damaged replicas that no registry has healed."
          description: "Check that group's disks, restart its server, and run elliptics-registry repair."
      - alert: DistributionDataDamaged
        expr: elliptics_registry_problems{job="distribution", code="storage-damaged"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Stored data is damaged in too many replicas."
          description: "Follow the section Damage of docs/elliptics/distribution.md."
      - alert: DistributionGroupsOmitted
        expr: elliptics_registry_problems{job="distribution", code="storage-groups-omitted"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The configuration lists fewer groups than the store has."
          description: "List all groups, or count the removed ones in storage.elliptics.removedgroups."
      - alert: DistributionDiskNearlyFull
        expr: elliptics_registry_disk_free_bytes{job="distribution"} / elliptics_registry_disk_size_bytes{job="distribution"} < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10% of a disk of group {{ $labels.group }} is free."
          description: "Follow the section Free the space of docs/elliptics/distribution.md."
      - alert: DistributionGroupFull
        expr: elliptics_registry_group_full{job="distribution"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no space left."
          description: "Follow the section Free the space of docs/elliptics/distribution.md."
      - alert: DistributionGroupReadOnly
        expr: elliptics_registry_group_read_only{job="distribution"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} is read-only, as after a disk error."
          description: "Check the disk and the log of that group's server, and restart the server."
      - alert: DistributionTaskFails
        expr: elliptics_registry_task_failing_seconds{job="distribution"} > 2 * 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The background task {{ $labels.task }} has failed for two hours."
          description: "The registry's log names the cause."
