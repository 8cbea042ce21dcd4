# The recommended alerts for Prometheus: list this file under rule_files, instead of alerts.yml.
# Page for the severity "critical", which means that clients are failing or data is at risk.
# The scrape job must be called elliptics-registry. Targets whose labels differ only in instance
# and pod count as the machines of one registry.
groups:
  - name: elliptics-registry-pages
    rules:
      - alert: RegistryOutage
        expr: >-
          (
            max without (instance, pod) (up{job="elliptics-registry"})
            unless max without (instance, pod) (elliptics_registry_ready) == 1
          )
          or absent(up{job="elliptics-registry"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No machine of the registry is ready."
          description: "Run elliptics-registry status on a machine, or read its log."
      - alert: RegistryFailing
        # One unavailable machine is routine, and RegistryOutage covers all of them. The window
        # bridges the scrapes that a crashing registry misses.
        expr: >-
          max without (instance, pod) (
            elliptics_registry_problems{severity="critical", code!="registry-unavailable"}
            or last_over_time(elliptics_registry_problems{code="registry-crashing"}[5m])
            or elliptics_registry_problems{code="auth-header-dropped"}
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Clients are failing, or data is being lost: {{ $labels.code }}."
          description: "Run elliptics-registry status, which names the cause and the remedy."
      - alert: RegistryDataAtRisk
        # A backup that is catching up, such as the first one, needs no operator.
        expr: >-
          max without (instance, pod) (
            elliptics_registry_problems{code=~"backup-dropped|maintenance-damage-left"}
            or elliptics_registry_problems{code="backup-behind"}
              unless on (instance) elliptics_registry_bucket_state{state="catching up"} == 1
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Images are at risk: {{ $labels.code }}."
          description: "Run elliptics-registry status, which names the cause and the remedy."
      - alert: RegistryProbeFails
        # The systemd timer needs node_exporter with --collector.systemd, and the Helm chart's
        # CronJob needs kube-state-metrics. The delay spans two probes.
        expr: >-
          node_systemd_unit_state{name="elliptics-registry-probe.service", state="inactive"} == 0
          or kube_cronjob_status_last_schedule_time{cronjob=~".*elliptics-registry-probe"}
            unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
        for: 7m
        labels: {severity: critical}
        annotations:
          summary: "The probe cannot push or pull."
          description: "Read the probe's log, which names the failed step and its likely cause."
  - name: elliptics-registry-warnings
    rules:
      - alert: RegistryNeedsAttention
        expr: max without (instance, pod) (elliptics_registry_problems{severity="warning"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The registry has the problem {{ $labels.code }}."
          description: "Run elliptics-registry status, which names the cause and the remedy."
      - alert: RegistryMachineUnstable
        expr: >-
          up{job="elliptics-registry"} == 0
          or elliptics_registry_ready == 0
          or changes(process_start_time_seconds{job="elliptics-registry"}[15m]) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down, is not ready, or keeps restarting."
          description: "Check the process and its log."
      - alert: RegistryQuotaNearlyFull
        expr: >-
          max without (instance, pod) (
            elliptics_registry_quota_used_bytes / elliptics_registry_quota_limit_bytes >= 0.85
            or elliptics_registry_quota_used_tags / elliptics_registry_quota_limit_tags >= 0.85
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} uses {{ $value | humanizePercentage }} of the quota {{ $labels.rule }}."
          description: "Raise the quota, or make room on the web page Space."
      - alert: RegistryRobotTokenExpires
        # This alert and the next one also work if status.notices lists their problems.
        expr: >-
          max without (instance, pod) (
            elliptics_registry_token_expiry_timestamp_seconds{owner=~"robot:.*"} - time()
            < clamp_max((elliptics_registry_token_expiry_timestamp_seconds - elliptics_registry_token_created_timestamp_seconds) / 3, 14 * 86400)
          )
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The token {{ $labels.id }} of {{ $labels.owner }} expires soon."
          description: "Create a replacement, and then revoke this token."
      - alert: RegistryPullsWillBeRefused
        expr: max without (instance, pod) (elliptics_registry_pull_rule_images{status="upcoming"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The pull rule {{ $labels.rule }} will refuse recently pulled images within 14 days."
          description: "The web page Refused pulls lists the images. Sign or rebuild them, or add exceptions."
