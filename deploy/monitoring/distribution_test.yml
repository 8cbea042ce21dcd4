# Run with: promtool test rules distribution_test.yml. Each alert must fire under its condition,
# but not before, and not for another job.
rule_files: [distribution.yml]
evaluation_interval: 1m
tests:
  - name: DistributionDown
    interval: 1m
    input_series:
      - {series: 'up{job="distribution",instance="a"}', values: '1x10 0x120'}
      - {series: 'up{job="other",instance="a"}', values: '1x10 0x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionDown}
      - eval_time: 60m
        alertname: DistributionDown
        exp_alerts:
          - exp_labels: {"job": "distribution", "instance": "a", "severity": "critical"}
            exp_annotations: {"summary": "a does not respond.", "description": "Check the process and its log."}
  - name: DistributionWithoutQuorum
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_ready{job="distribution",instance="a"}', values: '1x10 0x120'}
      - {series: 'elliptics_registry_ready{job="other",instance="a"}', values: '1x10 0x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionWithoutQuorum}
      - eval_time: 60m
        alertname: DistributionWithoutQuorum
        exp_alerts:
          - exp_labels: {"job": "distribution", "instance": "a", "severity": "critical"}
            exp_annotations: {"summary": "a reaches no majority of the groups, so its requests fail.", "description": "Start the servers that are down, or check the network."}
  - name: DistributionGroupUnreachable
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_up{job="distribution",group="2"}', values: '1x10 0x120'}
      - {series: 'elliptics_registry_group_up{job="other",group="2"}', values: '1x10 0x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionGroupUnreachable}
      - eval_time: 60m
        alertname: DistributionGroupUnreachable
        exp_alerts:
          - exp_labels: {"job": "distribution", "group": "2", "severity": "warning"}
            exp_annotations: {"summary": "Group 2 is unreachable, so the loss of another group may stop the registry.", "description": "Start its servers. The group then catches up by itself."}
  - name: DistributionNodeUnreachable
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_node_up{job="distribution",node="db2:1025:2"}', values: '1x10 0x120'}
      - {series: 'elliptics_registry_node_up{job="other",node="db2:1025:2"}', values: '1x10 0x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionNodeUnreachable}
      - eval_time: 60m
        alertname: DistributionNodeUnreachable
        exp_alerts:
          - exp_labels: {"job": "distribution", "node": "db2:1025:2", "severity": "warning"}
            exp_annotations: {"summary": "Node db2:1025:2 is unreachable.", "description": "Start the server, or check the network."}
  - name: DistributionGroupBackfilling
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_backfilling{job="distribution",group="2"}', values: '0x10 1x120'}
      - {series: 'elliptics_registry_group_backfilling{job="other",group="2"}', values: '0x10 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionGroupBackfilling}
      - eval_time: 60m
        alertname: DistributionGroupBackfilling
        exp_alerts:
          - exp_labels: {"job": "distribution", "group": "2", "severity": "warning"}
            exp_annotations: {"summary": "Group 2 is not part of the quorum until it is backfilled.", "description": "Keep all nodes running. If the backfill does not end, the registry's log says why."}
  - name: DistributionWritesMissed
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_problems{job="distribution",code="storage-writes-missed",severity="notice"}', values: '_x11 1x120'}
      - {series: 'elliptics_registry_problems{job="other",code="storage-writes-missed",severity="notice"}', values: '_x11 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionWritesMissed}
      - eval_time: 60m
        alertname: DistributionWritesMissed
        exp_alerts:
          - exp_labels: {"job": "distribution", "code": "storage-writes-missed", "severity": "warning"}
            exp_annotations: {"summary": "A group has missed writes, which therefore have fewer replicas.", "description": "Keep all nodes up, or run elliptics-registry scrub. Take no disk out of service before this alert ends."}
  - name: DistributionReplicasDamaged
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_problems{job="distribution",code="storage-replicas-damaged",severity="warning"}', values: '0x10 1x120'}
      - {series: 'elliptics_registry_problems{job="other",code="storage-replicas-damaged",severity="warning"}', values: '0x10 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionReplicasDamaged}
      - eval_time: 60m
        alertname: DistributionReplicasDamaged
        exp_alerts:
          - exp_labels: {"job": "distribution", "code": "storage-replicas-damaged", "severity": "warning"}
            exp_annotations: {"summary": "A group has damaged replicas that no registry has healed.", "description": "Check that group's disks, restart its server, and run elliptics-registry repair."}
  - name: DistributionDataDamaged
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_problems{job="distribution",code="storage-damaged",severity="warning"}', values: '0x10 1x120'}
      - {series: 'elliptics_registry_problems{job="other",code="storage-damaged",severity="warning"}', values: '0x10 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionDataDamaged}
      - eval_time: 60m
        alertname: DistributionDataDamaged
        exp_alerts:
          - exp_labels: {"job": "distribution", "code": "storage-damaged", "severity": "critical"}
            exp_annotations: {"summary": "Stored data is damaged in too many replicas.", "description": "Follow the section Damage of docs/elliptics/distribution.md."}
  - name: DistributionGroupsOmitted
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_problems{job="distribution",code="storage-groups-omitted",severity="warning"}', values: '0x10 1x120'}
      - {series: 'elliptics_registry_problems{job="other",code="storage-groups-omitted",severity="warning"}', values: '0x10 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionGroupsOmitted}
      - eval_time: 60m
        alertname: DistributionGroupsOmitted
        exp_alerts:
          - exp_labels: {"job": "distribution", "code": "storage-groups-omitted", "severity": "warning"}
            exp_annotations: {"summary": "The configuration lists fewer groups than the store has.", "description": "List all groups, or count the removed ones in storage.elliptics.removedgroups."}
  - name: DistributionDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_disk_free_bytes{job="distribution",group="2"}', values: '50x10 5x120'}
      - {series: 'elliptics_registry_disk_free_bytes{job="other",group="2"}', values: '50x10 5x120'}
      - {series: 'elliptics_registry_disk_size_bytes{job="distribution",group="2"}', values: '100x130'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionDiskNearlyFull}
      - eval_time: 60m
        alertname: DistributionDiskNearlyFull
        exp_alerts:
          - exp_labels: {"job": "distribution", "group": "2", "severity": "warning"}
            exp_annotations: {"summary": "Less than 10% of a disk of group 2 is free.", "description": "Follow the section Free the space of docs/elliptics/distribution.md."}
  - name: DistributionGroupFull
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_full{job="distribution",group="2"}', values: '0x10 1x120'}
      - {series: 'elliptics_registry_group_full{job="other",group="2"}', values: '0x10 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionGroupFull}
      - eval_time: 60m
        alertname: DistributionGroupFull
        exp_alerts:
          - exp_labels: {"job": "distribution", "group": "2", "severity": "critical"}
            exp_annotations: {"summary": "Group 2 has no space left.", "description": "Follow the section Free the space of docs/elliptics/distribution.md."}
  - name: DistributionGroupReadOnly
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_group_read_only{job="distribution",group="2"}', values: '0x10 1x120'}
      - {series: 'elliptics_registry_group_read_only{job="other",group="2"}', values: '0x10 1x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionGroupReadOnly}
      - eval_time: 60m
        alertname: DistributionGroupReadOnly
        exp_alerts:
          - exp_labels: {"job": "distribution", "group": "2", "severity": "critical"}
            exp_annotations: {"summary": "Group 2 is read-only, as after a disk error.", "description": "Check the disk and the log of that group's server, and restart the server."}
  - name: DistributionTaskFails
    interval: 1m
    input_series:
      - {series: 'elliptics_registry_task_failing_seconds{job="distribution",task="trash"}', values: '0x10 7300+60x120'}
      - {series: 'elliptics_registry_task_failing_seconds{job="other",task="trash"}', values: '0x10 7300+60x120'}
    alert_rule_test:
      - {eval_time: 10m, alertname: DistributionTaskFails}
      - eval_time: 60m
        alertname: DistributionTaskFails
        exp_alerts:
          - exp_labels: {"job": "distribution", "task": "trash", "severity": "warning"}
            exp_annotations: {"summary": "The background task trash has failed for two hours.", "description": "The registry's log names the cause."}
