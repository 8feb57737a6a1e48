# Prometheus alerts for a Ranch cluster. The severity `page` needs immediate attention, `ticket` can
# wait until the next day. docs/reference/metrics.md describes the metrics, docs/reference/checks.md the checks.
# An alert with the label `code` reports the check of `ranch status` that has this code.
# Summaries look up a node's name, because a join would lose the alert if that series were missing.
#
# Load this file with `rule_files: [ranch-alerts.yml]`. Scrape a cluster's routers with one job,
# `ranch`. Give each further cluster its own job, `ranch-NAME`.
#
# `panel` of an alert links to its panel in Grafana, if ranch-dashboard.json was imported there and
# the external label `grafana` of Prometheus is the address of Grafana.
groups:
  - name: ranch
    rules:
      - alert: RanchCheckFails
        # Every check that has no alert of its own below.
        expr: >-
          max by (job, code, level, remedy) (ranch_check_findings{
          code!~"node_down|no_leader|replica_stuck|replica_late|disk_full|disk_low|backup_overdue|backup_failed|cluster_split"
          }) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "`ranch status` reports the {{ $labels.level }} {{ $labels.code }}"
          remedy: "{{ $labels.remedy }}"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=7"

      - alert: RanchRouterDown
        # Service discovery can remove a target, which then has no `up`.
        expr: up{job=~"ranch|ranch-.+"} == 0 or on () absent(ranch_ready)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ if $labels.instance }}The router {{ $labels.instance }} does not answer{{ else }}Prometheus scrapes no router{{ end }}"
          remedy: "see the end of systemctl status ranch-router on that machine"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=3"

      - alert: RanchNodeDown
        # Most routers decide, because a node that is cut off still answers its own machine's router.
        expr: avg by (job, node) (ranch_up) < 0.5
        for: 1m
        labels: { severity: page, code: node_down }
        annotations:
          summary: "Node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} does not answer: another failure may interrupt service"
          remedy: "start the node or repair its network; `ranch doctor` on its machine finds the cause. If all addresses have changed, run `ranch node reconnect HOST`. If the machine is lost, add another and run `ranch node remove NAME`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=2"

      - alert: RanchNotReady
        # Also fires when no node answers, so that there are no metrics of groups.
        expr: min by (job, instance) (ranch_ready) == 0
        for: 15s
        labels: { severity: page }
        annotations:
          summary: "Writes fail: {{ $labels.instance }} reports shards without a majority"
          remedy: "`ranch status` names the nodes that are missing; start them"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=1"

      - alert: RanchShardWithoutLeader
        # A leader without a majority does not count.
        expr: sum by (job, group) (max by (job, node, group) (ranch_raft_is_leader)) == 0
        for: 15s
        labels: { severity: page, code: no_leader }
        annotations:
          summary: "Group {{ $labels.group }} has no leader: its tenants are not served"
          remedy: "bring back the group's nodes with their data, or repair the network. If their disks are lost, see the finding `majority_lost`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=4"

      - alert: RanchClusterSplit
        expr: max by (job) (ranch_check_findings{code="cluster_split"}) > 0
        labels: { severity: page, code: cluster_split }
        annotations:
          summary: "Nodes that a recovery declared lost have kept serving: the two sides diverge"
          remedy: "stop the nodes of one side at once; see 'If a lost node returns' in docs/how-to/recovery.md"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=7"

      - alert: RanchReplicaBehind
        # A replica may lag for a while after a restart.
        expr: max by (job, group) (ranch_raft_follower_lag_entries) > 10000
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A replica of group {{ $labels.group }} lags"
          remedy: "`ranch status` names its node; run `ranch doctor` there to check disk and network"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=23"

      - alert: RanchReplicaStuck
        # The range bridges short bursts of progress.
        expr: max by (job) (max_over_time(ranch_check_findings{code="replica_stuck"}[2m])) > 0
        for: 5m
        labels: { severity: page, code: replica_stuck }
        annotations:
          summary: "A replica cannot catch up: another failure may interrupt service"
          remedy: "free disk space on the node if it lacks any; otherwise check its disk and network with `ranch doctor`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=7"

      - alert: RanchReplicaAppliesLate
        # A replica may apply late for a while after a restart.
        expr: max by (job, node, group) (ranch_raft_apply_late_seconds) > 300
        labels: { severity: ticket, code: replica_late }
        annotations:
          summary: "Node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} applies the log of group {{ $labels.group }} late"
          remedy: "check the node's disk and processors with `ranch doctor`, and the load with `ranch tenant top`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=27"

      - alert: RanchElections
        # One after a restart is normal. More mean that heartbeats arrive too late.
        expr: max by (job, group) (increase(ranch_raft_elections_total[15m])) > 5
        labels: { severity: ticket }
        annotations:
          summary: "Group {{ $labels.group }} changes its leader repeatedly"
          remedy: "run `ranch doctor` on its nodes: slow fsyncs, network latency, swap"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=21"

      - alert: RanchDiskFull
        expr: max by (job, node) (ranch_disk_full) == 1
        labels: { severity: page, code: disk_full }
        annotations:
          summary: "The disk of node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} is full: writes that need it fail with 507"
          remedy: "free space on that disk, add a node, or run `ranch tenant erase ID FOLDER --yes`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=6"

      - alert: RanchDiskFilling
        # Twice the reserve leaves time to act before writes are rejected. The check also knows
        # the tenants' shares.
        expr: >-
          min by (job, node) (ranch_disk_free_bytes / ranch_disk_reserve_bytes) < 2
          or on (job) max by (job) (ranch_check_findings{code="disk_low"}) > 0
        for: 5m
        labels: { severity: ticket, code: disk_low }
        annotations:
          summary: "{{ if $labels.node }}The disk of node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} is nearly full{{ else }}A tenant has nearly used its share of the disks{{ end }}"
          remedy: "free space on that disk, or add a node"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=30"

      - alert: RanchSlowFsync
        # Every write and every vote waits for an fsync. 0.1 s is the interval of heartbeats.
        expr: >-
          histogram_quantile(0.99,
          sum by (job, node, le) (rate(ranch_log_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Slow fsyncs on node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }}: p99 {{ $value | humanizeDuration }}"
          remedy: "run `ranch doctor` there; check which other processes write to that disk"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=31"

      - alert: RanchDatabaseStopped
        expr: >-
          max by (job, node, db) (ranch_rocksdb_writes_stopped) > 0
          or max by (job, node, db) (delta(ranch_rocksdb_background_errors[5m])) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The {{ $labels.db }} database of node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} does not accept writes"
          remedy: "the journal has the reason; to replace a failing disk, see docs/how-to/nodes.md"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=33"

      - alert: RanchCompactionsBehind
        expr: max by (job, node, db) (ranch_rocksdb_delayed_write_bytes_per_second) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} slows down writes until compactions catch up"
          remedy: "raise [storage] compaction_rate_mb_s, or add a machine"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=34"

      - alert: RanchErrors
        # One in a hundred requests fails through the cluster's fault. The HTTP status does not show
        # that: a full quota is a 507, and a failed MCP tool a 200. Full disks have their own alert.
        expr: >-
          sum by (job) (rate(ranch_http_errors_total{
          kind=~"unavailable|overloaded|outcome-unknown|upgrade-pending|no-similarity|no-randomness|garbled"
          }[5m]))
          / sum by (job) (rate(ranch_http_request_seconds_count{endpoint!="health"}[5m])) > 0.01
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of all requests fail"
          remedy: "see `ranch status`; ranch_http_errors_total counts errors by kind"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=11"

      - alert: RanchSlow
        # Without long polling, whose requests wait for changes, administration and monitoring.
        expr: >-
          histogram_quantile(0.95,
          sum by (job, le) (rate(ranch_http_request_seconds_bucket{endpoint!~"watch|admin|health|metrics"}[5m]))) > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Requests are slow: p95 {{ $value | humanizeDuration }}"
          remedy: "see RanchSlowFsync and RanchElections; otherwise the load is too high"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=12"

      - alert: RanchClientsTurnedAway
        expr: increase(ranch_http_connections_turned_away_total[5m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has more clients than [limits] max_connections"
          remedy: "add a router, or raise the limit"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=15"

      - alert: RanchTenantNearQuota
        expr: max by (job, tenant) (ranch_tenant_quota_ratio) > 0.9
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its quota"
          remedy: "raise it with `ranch tenant quota ID MB`, or inform the tenant"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=50"

      - alert: RanchTenantOverloaded
        # Bursts are normal. Other tenants are not affected.
        expr: >-
          sum by (job, tenant) (rate(ranch_router_tenant_rejections_total{tenant!="_other"}[5m])) > 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Tenant {{ $labels.tenant }} keeps sending more than its share"
          remedy: "see `ranch tenant top`; raise its weight, add a machine, or inform the tenant"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=55"

      - alert: RanchTenantsFileBroken
        expr: increase(ranch_tenants_file_errors_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The tenants file of {{ $labels.instance }} has errors"
          remedy: "the journal of the router describes them"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=63"

      - alert: RanchVersionsDiffer
        # An upgrade takes less time.
        expr: count by (job) (count by (job, version) (ranch_build_info)) > 1
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: "Nodes run different versions"
          remedy: "finish the upgrade, see docs/how-to/upgrades.md"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=62"

      - alert: RanchCertificateExpires
        expr: ranch_tls_certificate_expiry_seconds < 14 * 86400
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ if $labels.node }}node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }}{{ else }}{{ $labels.instance }}{{ end }} expires in {{ $value | humanizeDuration }}"
          remedy: "run `ranch certs rotate` and copy the files, see docs/how-to/tls.md"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=64"

      - alert: RanchCopiesDiffer
        expr: increase(ranch_state_mismatches_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Replicas of a shard differed, as node {{ $labels.node }}{{ range printf `topk(1, ranch_node_info{job='%s',node='%s'})` $labels.job $labels.node | query }} ({{ .Labels.name }}){{ end }} reports"
          remedy: "the cluster replaces the replica that `ranch status` names; find out the cause"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=25"

      - alert: RanchBackupOld
        # The age alone would fire for a new cluster or a weekly schedule, and miss a node's own disk.
        expr: max by (job) (ranch_check_findings{code="backup_overdue"}) > 0
        for: 10m
        labels: { severity: ticket, code: backup_overdue }
        annotations:
          summary: "No recent backup would outlast the nodes' disks; `ranch status` has the reason"
          remedy: "schedule backups to a disk that no node uses, or to object storage: `ranch backup DIR --every 1h`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=7"

      - alert: RanchBackupFailed
        expr: max by (job) (ranch_backup_failed) == 1
        for: 10m
        labels: { severity: ticket, code: backup_failed }
        annotations:
          summary: "The last backup failed; `ranch status` has the reason"
          remedy: "remove the cause, and run `ranch backup DIR` again. If you no longer use the repository, run `ranch backup --forget NAME`"
          panel: "{{ $externalLabels.grafana }}/d/ranch/ranch?viewPanel=41"
