# Alert rules for Prometheus. They expect a job called `quorate` that scrapes every node's admin port (docs/runbooks/going-live.md).
# For several clusters, use one job each with that prefix: `quorate-east`, `quorate-west`.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The cluster stays available while a majority is up. Check `journalctl -u quorate` and restart the node, or replace it (docs/runbooks/dead-host.md)."
      - alert: QuorateDown
        expr: max by (job) (up{job=~"quorate.*"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "no node of {{ $labels.job }} answers"
          description: "The cluster is down, or Prometheus cannot reach it. Start at least a majority of the nodes."
      - alert: QuorateError
        expr: max by (job, finding) (quorate_findings{severity="error"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.finding }}"
          description: "`quorate status` shows the cause and the next step (docs/running/health.md)."
      - alert: QuorateWarning
        expr: max by (job, finding) (quorate_findings{severity="warning"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.finding }}"
          description: "`quorate status` shows the cause and the next step (docs/running/health.md)."
      - alert: QuorateNearlyFull
        expr: max by (job, finding) (quorate_findings{finding="nearly_full"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.finding }}"
          description: "`quorate status` shows the cause and the next step (docs/running/health.md)."
      - alert: QuorateAdvice
        expr: max by (job, finding) (quorate_findings{finding=~"certificate_expires|backup_old|scrub_late|lifecycle_failing|voters_share_rack"}) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.finding }}"
          description: "`quorate status` shows the cause and the next step (docs/running/health.md)."
      - alert: QuorateReplicaFailed
        expr: increase(quorate_raft_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "the replica of {{ $labels.group }} on {{ $labels.instance }} has failed"
          description: "It is rebuilt automatically. The node's log has the cause, which is a bug or a read error."
      - alert: QuorateDiskFilling
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within a day at the current rate"
      - alert: QuorateChunkDisksFilling
        expr: predict_linear(quorate_fs_disks_free_bytes[1d], 7 * 86400) < 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "the disks for files of {{ $labels.job }} will be full within a week"
          description: "Add disks or a host, or delete files (docs/running/sizing.md)."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_fdatasync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 fdatasync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Writes wait for the disks of a majority. Check for other load on the disk; `quorate doctor` measures it."
      - alert: QuorateReplicasDiffer
        expr: increase(quorate_digest_differences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "the replicas of {{ $labels.group }} have differed, according to {{ $labels.instance }}"
          description: "A replica that a majority contradicts is rebuilt, and keeps its old files. Its clients may have read wrong data. `quorate status` shows whether the difference persists."
      - alert: QuorateNodeLags
        expr: max by (job, group) (quorate_raft_applied_index) - on (job, group) group_right () quorate_raft_applied_index > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind in the group {{ $labels.group }}"
          description: "Its disk or its network does not keep up."
      - alert: QuorateManyElections
        expr: changes(quorate_raft_term[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "the group {{ $labels.group }} has frequent elections"
          description: "Check for a slow disk, CPU overload or packet loss."
      - alert: QuorateComponentFailed
        expr: time() - quorate_component_last_failure_timestamp_seconds < 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.component }} has failed on {{ $labels.instance }}"
          description: "It restarts by itself. `quorate status` shows the cause, and whether it is still down."
      - alert: QuoratePanics
        expr: increase(quorate_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has hit a bug"
          description: "The node's log has the backtrace. Please report it."
      - alert: QuorateBudgetFilling
        expr: quorate_budget_used / quorate_budget_limit > 0.8 unless quorate_budget_used{service="redis",budget="data"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its budget for {{ $labels.budget }}"
          description: "Requests are refused at 100%. `quorate status --budgets` shows all budgets, and docs/reference/limits.md the key that raises each."
      - alert: QuorateBudgetRefuses
        expr: rate(quorate_budget_refusals_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.instance }} keeps refusing clients at its budget for {{ $labels.budget }}"
          description: "Find the client that causes the load, or raise the limit (docs/reference/limits.md)."
      - alert: QuorateRedisFilling
        expr: quorate_budget_used{service="redis",budget="data"} / quorate_budget_limit > 0.8 unless on (job) rate(redis_evicted_keys_total[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Redis on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory, and evicts no keys"
          description: "Without an eviction policy, writes fail at 100%. Delete keys, set maxmemory-policy, or raise the limit."
      - alert: QuorateRedisInstanceFilling
        expr: max by (job, name) (quorate_redis_instance_memory_used_bytes / (quorate_redis_instance_memory_max_bytes > 0)) > 0.8 unless on (job, name) rate(quorate_redis_instance_evicted_keys_total[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The Redis instance {{ $labels.name }} uses {{ $value | humanizePercentage }} of maxmemory, and evicts no keys"
          description: "Without an eviction policy, writes fail at 100%. Delete keys, or change the policy or the limit with `quorate redis set`."
