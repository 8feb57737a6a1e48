# Situations for `promtool test rules`, and the alerts that fire in them.
rule_files: [../../deploy/ranch-alerts.yml]
tests:
  - name: backup and disk alerts follow the status, which knows schedules, disks and shares
    interval: 5m
    input_series:
      - { series: 'ranch_ready{job="ranch"}', values: 1x200 }
      - { series: 'ranch_backup_age_seconds{job="ranch"}', values: 200000+300x200 }
      - { series: 'ranch_check_findings{job="ranch",code="backup_overdue"}', values: 0x180 1x20 }
      - { series: 'ranch_check_findings{job="ranch",code="disk_low"}', values: 0x180 1x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 14h, exp_samples: [] }
      - expr: &firing sum by (job, alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 16h
        exp_samples:
          - { labels: '{job="ranch",alertname="RanchBackupOld",severity="ticket"}', value: 1 }
          - { labels: '{job="ranch",alertname="RanchDiskFilling",severity="ticket"}', value: 1 }

  - name: a full quota and health checks are no errors, but failed MCP tools are
    interval: 1m
    input_series:
      - { series: 'ranch_ready{job="ranch"}', values: 1x40 }
      - series: ranch_http_request_seconds_count{job="ranch",endpoint="update",status="5xx"}
        values: 0+9x20 180x20
      - series: ranch_http_errors_total{job="ranch",kind="quota-exceeded"}
        values: 0+9x20 180x20
      - series: ranch_http_request_seconds_count{job="ranch",endpoint="health",status="5xx"}
        values: 0+9x20 180x20
      - series: ranch_http_request_seconds_count{job="ranch",endpoint="mcp",status="2xx"}
        values: 0+9x40
      - series: ranch_http_errors_total{job="ranch",kind="unavailable"}
        values: 0x20 0+9x20
    promql_expr_test:
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{job="ranch",alertname="RanchErrors",severity="page"}', value: 1 }

  - name: neither another cluster nor the node's own router hides a node that is cut off
    interval: 1m
    input_series:
      - { series: 'ranch_ready{job="ranch"}', values: 1x9 }
      - { series: 'ranch_up{job="ranch",instance="a",node="3"}', values: 0x9 }
      - { series: 'ranch_up{job="ranch",instance="b",node="3"}', values: 0x9 }
      - { series: 'ranch_up{job="ranch",instance="c",node="3"}', values: 1x9 }
      - { series: 'ranch_up{job="ranch-test",instance="d",node="3"}', values: 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{job="ranch",alertname="RanchNodeDown",severity="page"}', value: 1 }

  - name: a split cluster pages, and so do metrics that vanish with their targets
    interval: 1m
    input_series:
      - { series: 'ranch_ready{job="ranch"}', values: 1x5 }
      - { series: 'ranch_check_findings{job="ranch",code="cluster_split"}', values: 1x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{job="ranch",alertname="RanchClusterSplit",severity="page"}', value: 1 }
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="RanchRouterDown",severity="page"}', value: 1 }
