# Alert rules for Prometheus. They expect a job called `quorate` that scrapes every node's `metrics` address (docs/running/operations.md).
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
          description: "The cluster stays available while a majority is up. Check `journalctl -u quorate` and restart the node."
      - alert: QuorateDown
        expr: max by (job) (up{job=~"quorate.*"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "no node of {{ $labels.job }} answers"
          description: "The cluster is down, or Prometheus cannot reach it. Start at least a majority of the nodes."
      - alert: QuorateNoLeader
        expr: max by (job, group) (quorate_raft_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the group {{ $labels.group }} has no leader and cannot accept writes"
          description: "No majority of members is connected. Run `quorate status` on each node to find the missing members."
      - alert: QuorateNotServing
        expr: quorate_serving == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but not serving clients"
          description: "It has not caught up with a leader since it started, or a replica has failed."
      - alert: QuorateGroupParked
        expr: max by (job, group) (quorate_raft_parked) == 1
        labels: {severity: critical}
        annotations:
          summary: "the group {{ $labels.group }} is parked: its replicas cannot apply an entry"
          description: "Its service refuses all requests. `quorate status` names the entry. Install a corrected build, or run `quorate log skip`."
      - alert: QuorateReplicaFailed
        expr: (quorate_raft_outage == 1 or increase(quorate_raft_failures_total[1h]) > 0) unless quorate_raft_parked == 1
        labels: {severity: warning}
        annotations:
          summary: "the replica of {{ $labels.group }} on {{ $labels.instance }} has failed"
          description: "It is rebuilt automatically. The node's log has the cause, which is a bug or a read error."
      - alert: QuorateGroupStalled
        expr: quorate_raft_stalled_seconds > 10
        labels: {severity: warning}
        annotations:
          summary: "the thread of {{ $labels.group }} on {{ $labels.instance }} has stalled"
          description: "Another node takes over its leadership. Check the disk. After 10 to 18 minutes, the node restarts itself."
      - alert: QuorateKeyValueAlarm
        expr: quorate_kv_alarm == 1
        labels: {severity: critical}
        annotations:
          summary: "the key/value store has raised the alarm {{ $labels.alarm }}"
          description: "NOSPACE: the store has reached quota_bytes and rejects puts. Delete and compact, or raise the quota, then `quorate kv alarm disarm`. CORRUPT: members differ; `etcdctl endpoint hashkv --cluster` compares them."
      - alert: QuorateKeyValueFilling
        expr: quorate_kv_bytes / quorate_kv_quota_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the key/value store of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota"
          description: "Puts fail at 100%. Compact the history, delete keys, or raise quota_bytes on every node."
      - alert: QuorateDiskFull
        expr: quorate_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects writes: its disk is full"
          description: "Reads continue. Writes resume automatically once you free space."
      - alert: QuorateDiskFilling
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within a day at the current rate"
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_fdatasync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 fdatasync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Writes wait for the disks of a majority. Check for other load on the disk; `quorate doctor` measures it."
      - alert: QuorateEntriesLost
        expr: quorate_raft_entries_lost == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} lost entries of the group {{ $labels.group }}"
          description: "The leader will resend them. If there is no leader, start the members that are down. Then check the disk."
      - alert: QuorateReplicasDiffer
        expr: quorate_digest_alarm == 1 or increase(quorate_digest_differences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "the replicas of {{ $labels.group }} have differed, according to {{ $labels.instance }}"
          description: "A replica that a majority contradicts is rebuilt, and keeps its old files. Its clients may have read wrong data. `quorate status` shows whether the difference persists."
      - alert: QuorateCertificateEnded
        expr: quorate_certificate_expiry_seconds < time()
        labels: {severity: critical}
        annotations:
          summary: "the certificate of {{ $labels.instance }} for {{ $labels.table }} has expired: new connections fail"
          description: "Replace the files. The node reloads them automatically."
      - alert: QuorateCertificateEnds
        expr: min by (job, kind, name) (quorate_expiry_seconds) - time() < 2592000
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.kind }} {{ $labels.name }} expires within 30 days, or has expired"
          description: "`quorate status` says how to renew it."
      - alert: QuorateCertificateRefused
        expr: quorate_certificate_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not use the new certificate for {{ $labels.table }}"
          description: "The node still uses the previous certificate. Check its log for the cause."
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
      - alert: QuorateChunksMissing
        expr: min by (job) (quorate_fs_missing_chunks) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks have no intact replica"
          description: "Start the chunkservers that are down. `quorate fs fsck` lists the files."
      - alert: QuorateChunksUnderReplicated
        expr: min by (job) (quorate_fs_under_replicated_chunks) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks lack replicas"
          description: "`quorate fs health` shows whether repair makes progress."
      - alert: QuorateChunkDiskUnusable
        expr: quorate_fs_failed_disks + quorate_fs_full_disks > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a full or failed disk for chunks"
          description: "Free some space, or mount or replace the disk that `quorate status` names."
      - alert: QuorateChunkDiskHangs
        expr: quorate_fs_hanging_disks > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a disk for chunks on {{ $labels.instance }} takes seconds to answer"
          description: "`quorate status` names the disk. Check the host's kernel log and the disk's load."
      - alert: QuorateScrubLate
        expr: quorate_fs_scrub_pass_seconds > quorate_fs_scrub_period_seconds or quorate_fs_scrub_age_seconds > 2 * quorate_fs_scrub_period_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not verified its chunks within `scrub_period_ms`"
          description: "Unset `scrub_bytes_per_second` and `scrub_pause_ms`, or look for a slow disk."
      - alert: QuorateComponentFailed
        expr: quorate_component_down == 1 or time() - quorate_component_last_failure_timestamp_seconds < 900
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
      - alert: QuorateWritesRefused
        expr: quorate_writes_refused == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "writes to {{ $labels.service }} fail on {{ $labels.instance }}"
          description: "`quorate status` shows the cause. The other services are not affected."
      - alert: QuorateBudgetFilling
        expr: quorate_budget_used / quorate_budget_limit > 0.8 unless quorate_budget_used{service="redis",budget="data"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its budget for {{ $labels.budget }}"
          description: "Requests are refused at 100%. `quorate status --budgets` shows all budgets, and docs/running/budgets.md the key that raises each."
      - alert: QuorateBudgetRefuses
        expr: rate(quorate_budget_refusals_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} on {{ $labels.instance }} keeps refusing clients at its budget for {{ $labels.budget }}"
          description: "Find the client that causes the load, or raise the limit (docs/running/budgets.md)."
      - alert: QuorateClockWrong
        expr: quorate_clock_offset_seconds > 5 or quorate_clock_offset_seconds < -5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} ahead of the cluster's time"
          description: "The node uses the cluster's time instead. Synchronize the host's clock, before the wrong clocks become a majority."
      - alert: QuorateFileExpiryPaused
        expr: max by (job) (quorate_file_expiry_paused) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No file expires, because the cluster's time has jumped or is not agreed"
          description: "`quorate clock` shows the clocks. Set them right, or run `quorate clock confirm` if they are (docs/running/time.md)."
      - alert: QuorateRedisDown
        expr: redis_up{job=~"quorate.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not serve Redis"
          description: "The replica is joining, has no lease or keeps failing. `quorate status` and the node's log say which."
      - alert: QuorateRedisReplicaMissing
        expr: max by (job) (quorate_chain_replicas_missing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the Redis replicas do not serve"
          description: "A replica is down and no node can replace it, or a copy takes long. `quorate status` names the node."
      - alert: QuorateRedisFilling
        expr: quorate_budget_used{service="redis",budget="data"} / quorate_budget_limit > 0.8 unless on (job) rate(redis_evicted_keys_total[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Redis on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory, and evicts no keys"
          description: "Without an eviction policy, writes fail at 100%. Delete keys, set maxmemory-policy, or raise the limit."
      - alert: QuorateRedisInstanceDegraded
        expr: max by (job, name) (quorate_redis_instance_replicas_missing) > 0 or min by (job, name) (quorate_redis_instance_up) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A replica of the Redis instance {{ $labels.name }} does not serve"
          description: "A replica is down and no node has room to replace it, or a copy takes long. `quorate status` names the node."
      - alert: QuorateRedisInstanceFilling
        expr: max by (job, name) (quorate_redis_instance_memory_used_bytes / (quorate_redis_instance_memory_max_bytes > 0)) > 0.8 unless on (job, name) rate(quorate_redis_instance_evicted_keys_total[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The Redis instance {{ $labels.name }} uses {{ $value | humanizePercentage }} of maxmemory, and evicts no keys"
          description: "Without an eviction policy, writes fail at 100%. Delete keys, or change the policy or the limit with `quorate redis set`."
      - alert: QuorateBackupOld
        expr: time() - max by (job) (quorate_backup_last_success_timestamp_seconds) > 26 * 3600 and max by (job) (quorate_backup_last_attempt_timestamp_seconds) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No complete backup for more than a day"
          description: "Run `quorate backup --repository` by hand, and read its output. Raise the limit if you back up less often."
