# Alert rules for Prometheus; see docs/monitoring.md.
groups:
  - name: alder
    rules:
      - alert: AlderProcessDown
        expr: up{job=~"alder.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gives no metrics"
          description: "Start it if it does not run. If it runs, check the port and the metrics token."

      - alert: AlderLeafGone
        expr: max by (job, node_id) (alder_node_live{role="leaf"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The leaf {{ $labels.node_id }} is gone"
          description: "Start it again. If it is lost, see docs/recovery/lost-leaf.md."

      - alert: AlderNoTailer
        expr: max by (job) (alder_node_live{role="tailer"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No tailer runs, so queries see no new records"
          description: "Start a tailer. Records wait in their sources meanwhile."

      - alert: AlderNoController
        expr: count by (job) (alder_build_info) unless count by (job) (alder_catalog_revision)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No controller leads"
          description: "Start a controller. If there are several, check the store of their catalog."

      - alert: AlderLogUnwritable
        expr: min by (job, instance) (alder_log_writable) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The log on {{ $labels.instance }} refuses appends"
          description: "Run `alder status`, which names the cause and the cure."

      - alert: AlderSourceStandsStill
        expr: max by (job, collection, source) (alder_tailer_state{state=~"stalled|held"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The source {{ $labels.collection }}/{{ $labels.source }} stands still"
          description: "Run `alder status`, which names the offset and the cause."

      - alert: AlderSourceLags
        expr: |
          max by (job, collection, source) (
            alder_tailer_lag_seconds and ignoring (state) alder_tailer_state{state="reading"}
          ) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The source {{ $labels.collection }}/{{ $labels.source }} is {{ $value | humanizeDuration }} behind"
          description: "Unless old records are being loaded, add tailers or leaves; alder_push_seconds tells which."

      - alert: AlderErrorRate
        expr: |
          sum by (job) (rate(alder_queries_total{outcome=~"failed|timeout|refused"}[5m]))
            / sum by (job) (rate(alder_queries_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Of all queries, {{ $value | humanizePercentage }} fail, time out or are refused"
          description: "Run `alder status`, and read the output of the aggregators."

      - alert: AlderDataProblem
        expr: count by (job, collection, state) (alder_problem)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A part of {{ $labels.collection }} is in the state {{ $labels.state }}"
          description: "Run `alder status`, which names the cause and the cure."

      - alert: AlderDiskNearlyFull
        expr: alder_disk_free_bytes < 0.1 * alder_disk_size_bytes or alder_disk_free_bytes < 512 * 2^20
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanize1024 }}B are free for {{ $labels.path }} on {{ $labels.instance }}"
          description: "Make room or grow the disk; see docs/recovery/full-disk.md."

      - alert: AlderMemoryLow
        expr: alder_memory_available_bytes < 0.05 * alder_memory_limit_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanize1024 }}B of memory are left on {{ $labels.instance }}"
          description: "Add memory, or lower the settings of caches and queries."

      - alert: AlderOpenFilesHigh
        expr: max without (process) (alder_process_open_files) > 0.8 * alder_open_files_limit
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its limit of open files"
          description: "Raise the hard limit, and restart the node."

      - alert: AlderCertificateExpires
        expr: alder_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} expires within 14 days"
          description: "Put a new certificate in its place; no restart is needed."
