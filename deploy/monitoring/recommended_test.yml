# Run with: promtool test rules recommended_test.yml. Each check lists all alerts that have fired
# until its time.
rule_files: [recommended.yml]
evaluation_interval: 1m
tests:
  - name: a healthy registry
    interval: 1m
    input_series:
      - &up {series: 'up{job="elliptics-registry",instance="a"}', values: '1x90'}
      - &ready {series: 'elliptics_registry_ready{job="elliptics-registry",instance="a"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="storage-full",severity="critical"}', values: '0x90'}
      - {series: 'elliptics_registry_quota_used_bytes{job="elliptics-registry",instance="a",rule="homes",scope="home/anna/"}', values: '80x90'}
      - {series: 'elliptics_registry_quota_limit_bytes{job="elliptics-registry",instance="a",rule="homes",scope="home/anna/"}', values: '100x90'}
      - {series: 'elliptics_registry_token_created_timestamp_seconds{job="elliptics-registry",instance="a",owner="anna"}', values: '-9000000x90'}
      - {series: 'elliptics_registry_token_expiry_timestamp_seconds{job="elliptics-registry",instance="a",owner="anna"}', values: '86400x90'}
    promql_expr_test:
      - expr: &fired count by (alertname, severity) (max_over_time(ALERTS{alertstate="firing"}[2h]))
        eval_time: 90m
        exp_samples: []
  - name: routine administration
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="requests-refused",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="quota-full",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="token-expired",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="token-expiring",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="token-password-changed",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="pull-rule-blocking",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="pull-rule-will-refuse",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="config-restart-needed",severity="warning"}', values: '1x90'}
    promql_expr_test:
      - expr: *fired
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="RegistryNeedsAttention",severity="warning"}', value: 8}
  - name: a restart
    interval: 1m
    input_series:
      - {series: 'up{job="elliptics-registry",instance="a"}', values: '1 1 0 1 1x30'}
      - {series: 'elliptics_registry_ready{job="elliptics-registry",instance="a"}', values: '1 1 stale 0 1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
  - name: one machine is drained and stopped
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'up{job="elliptics-registry",instance="b"}', values: '1x9 0x30'}
      - {series: 'elliptics_registry_ready{job="elliptics-registry",instance="b"}', values: '0x9 stale'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="b",code="registry-unavailable",severity="critical"}', values: '1x9 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 14m
        exp_samples: []
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RegistryMachineUnstable",severity="warning"}', value: 1}
  - name: no machine is ready
    interval: 1m
    input_series:
      - {series: 'up{job="elliptics-registry",instance="a"}', values: '0x9'}
      - {series: 'up{job="elliptics-registry",instance="b"}', values: '1x9'}
      - {series: 'elliptics_registry_ready{job="elliptics-registry",instance="b"}', values: '0x9'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RegistryOutage",severity="critical"}', value: 1}
  - name: the only pod is gone
    interval: 1m
    input_series:
      - {series: 'up{job="elliptics-registry",instance="a"}', values: '1 stale'}
      - {series: 'elliptics_registry_ready{job="elliptics-registry",instance="a"}', values: '1 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RegistryOutage",severity="critical"}', value: 1}
  - name: clients fail
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="requests-failing",severity="critical"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="b",code="requests-failing",severity="critical"}', values: '1x90'}
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="auth-header-dropped",severity="warning"}', values: '1x90'}
    promql_expr_test:
      - expr: *fired
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="RegistryFailing",severity="critical"}', value: 2}
  - name: a crash loop
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="registry-crashing",severity="critical"}', values: '1 stale 1 stale 1 stale 1'}
      - {series: 'process_start_time_seconds{job="elliptics-registry",instance="a"}', values: '0+60x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RegistryFailing",severity="critical"}', value: 1}
      - expr: *fired
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RegistryFailing",severity="critical"}', value: 1}
          - {labels: '{alertname="RegistryMachineUnstable",severity="warning"}', value: 1}
  - name: the first backup takes long, and then fails
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'elliptics_registry_problems{job="elliptics-registry",instance="a",code="backup-behind",severity="warning"}', values: '1x90'}
      - {series: 'elliptics_registry_bucket_state{job="elliptics-registry",instance="a",state="catching up"}', values: '1x59 0x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="RegistryNeedsAttention",severity="warning"}', value: 1}
      - expr: *fired
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="RegistryNeedsAttention",severity="warning"}', value: 1}
          - {labels: '{alertname="RegistryDataAtRisk",severity="critical"}', value: 1}
  - name: one probe fails
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'node_systemd_unit_state{name="elliptics-registry-probe.service",state="inactive"}', values: '0x5 1x20'}
      - {series: 'kube_cronjob_status_last_schedule_time{cronjob="a-elliptics-registry-probe"}', values: '10x4 300x20'}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="a-elliptics-registry-probe"}', values: '1x5 310x20'}
    promql_expr_test:
      - expr: *fired
        eval_time: 20m
        exp_samples: []
  - name: two probes fail
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'node_systemd_unit_state{name="elliptics-registry-probe.service",state="inactive"}', values: '0x9'}
      - {series: 'kube_cronjob_status_last_schedule_time{cronjob="a-elliptics-registry-probe"}', values: '10x4 300x4'}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="a-elliptics-registry-probe"}', values: '1x9'}
      - {series: 'kube_cronjob_status_last_schedule_time{cronjob="new-elliptics-registry-probe"}', values: '10x9'}
    promql_expr_test:
      - expr: *fired
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="RegistryProbeFails",severity="critical"}', value: 3}
  - name: quotas fill up
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'elliptics_registry_quota_used_bytes{job="elliptics-registry",instance="a",rule="homes",scope="home/anna/"}', values: '90x30'}
      - {series: 'elliptics_registry_quota_limit_bytes{job="elliptics-registry",instance="a",rule="homes",scope="home/anna/"}', values: '100x30'}
      - {series: 'elliptics_registry_quota_used_bytes{job="elliptics-registry",instance="a",rule="homes",scope="home/ben/"}', values: '1x30'}
      - {series: 'elliptics_registry_quota_limit_bytes{job="elliptics-registry",instance="a",rule="homes",scope="home/ben/"}', values: '100x30'}
      - {series: 'elliptics_registry_quota_used_tags{job="elliptics-registry",instance="a",rule="homes",scope="home/ben/"}', values: '9x30'}
      - {series: 'elliptics_registry_quota_limit_tags{job="elliptics-registry",instance="a",rule="homes",scope="home/ben/"}', values: '10x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RegistryQuotaNearlyFull",severity="warning"}', value: 2}
  - name: deadlines approach
    interval: 1m
    input_series:
      - *up
      - *ready
      - {series: 'elliptics_registry_token_created_timestamp_seconds{job="elliptics-registry",instance="a",owner="robot:ci"}', values: '-9000000x90'}
      - {series: 'elliptics_registry_token_expiry_timestamp_seconds{job="elliptics-registry",instance="a",owner="robot:ci"}', values: '86400x90'}
      - {series: 'elliptics_registry_pull_rule_images{job="elliptics-registry",instance="a",rule="a",status="upcoming"}', values: '1x90'}
      - {series: 'elliptics_registry_pull_rule_images{job="elliptics-registry",instance="a",rule="b",status="reported"}', values: '1x90'}
    promql_expr_test:
      - expr: *fired
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="RegistryRobotTokenExpires",severity="warning"}', value: 1}
          - {labels: '{alertname="RegistryPullsWillBeRefused",severity="warning"}', value: 1}
