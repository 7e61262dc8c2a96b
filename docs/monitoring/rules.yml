# Alerts for a cluster that is scraped as a job whose name contains "etcd". Each says what to do first.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: up{job=~".*etcd.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down"
          action: Check its log. A removed member exits with code 0 and stays down.
      - alert: EtcdQuorumAtRisk
        expr: sum by (job) (up{job=~".*etcd.*"}) < (count by (job) (up{job=~".*etcd.*"}) + 1) / 2
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has lost its quorum"
          action: Bring members back before anything else; no write succeeds without them.
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          action: Check peer round-trip and fsync latency.
      - alert: EtcdLeaderChangesOften
        expr: changes(etcd_server_leader_changes_seen_total{job=~".*etcd.*"}[15m]) > 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} leaders in 15 minutes"
          action: A slow disk or network; compare fsync and round-trip times with the election timeout.
      - alert: EtcdQuotaNearlyUsed
        expr: >-
          etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}
          / (etcd_server_quota_backend_bytes{job=~".*etcd.*"} > 0) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota"
          action: Compact, defragment, or raise the quota; at 100 % writes are refused.
      - alert: EtcdAlarm
        expr: etcd_debugging_server_alarms{job=~".*etcd.*"} == 1
        labels: { severity: critical }
        annotations:
          summary: "alarm {{ $labels.alarm_type }} of member {{ $labels.server_id }}"
          action: "NOSPACE: compact, defragment, disarm. CORRUPT: replace the member."
      - alert: EtcdMembersHaveDifferentData
        expr: etcd_ext_data_differing_peers{job=~".*etcd.*"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has other keys than {{ $value }} of its peers"
          action: Its log names them. Start all members, and replace those with the wrong data.
      - alert: EtcdDataNotCompared
        expr: etcd_ext_data_uncompared{job=~".*etcd.*"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No quorum has confirmed the keys of {{ $labels.instance }} since it started"
          action: Its log gives the reason. Check that it can reach the peer URLs of the others.
      - alert: EtcdOlderPermissionRules
        expr: etcd_ext_auth_older_peers{job=~".*etcd.*"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} peers of {{ $labels.instance }} authorize writes by older rules"
          action: A write may be applied on one side only. Upgrade them to 3.4.44, 3.5.30 or 3.6.11.
      - alert: EtcdStorageDamaged
        expr: etcd_ext_storage_damaged{job=~".*etcd.*"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has not been able to repair its backend"
          action: Its log names the file. Bring a healthy peer back, or restore a backup.
      - alert: EtcdStorageCorruptionFound
        # Not increase(): damage found at startup is counted before the first scrape.
        expr: >-
          etcd_ext_storage_corruptions_total{job=~".*etcd.*"} > 0
          unless etcd_ext_storage_corruptions_total == etcd_ext_storage_corruptions_total offset 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found damage in its {{ $labels.part }}"
          action: Check the disk, even if the member has repaired itself.
      - alert: EtcdRepairUnverified
        expr: etcd_ext_storage_unverified_repairs_total{job=~".*etcd.*"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} serves a rebuilt backend that it could not verify"
          action: Compare it with a peer (endpoint hashkv --cluster) or a backup, then restart it.
      - alert: EtcdCertificateExpiring
        # Scrape /proxy/metrics of a grpc-proxy, because its /metrics are those of a member.
        expr: etcd_ext_certificate_expiry_timestamp_seconds{job=~".*etcd.*"} - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.common_name }} in {{ $labels.file }} of {{ $labels.instance }} expires within 30 days"
          action: Renew it, or remove a CA that is no longer needed. Then restart a grpc-proxy that has it as --cert or --cacert.
      - alert: EtcdBackupTooOld
        # Members without --ext-backup-dir have neither series. A backup dated in the future has no known age.
        expr: >-
          time() - etcd_ext_backup_last_success_timestamp_seconds{job=~".*etcd.*"}
          > 2 * etcd_ext_backup_interval_seconds
          or etcd_ext_backup_last_success_timestamp_seconds{job=~".*etcd.*"} - time() > 60
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no good backup from the last two intervals, or its clock is ahead"
          action: Look for "backup failed" in its log. If there is none, check its clock and that the directory responds.
      - alert: EtcdBackupFailing
        # A failed backup is retried within a minute, so a single failure does not raise this.
        expr: increase(etcd_ext_backup_failures_total{job=~".*etcd.*"}[30m]) > 2.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Backups of {{ $labels.instance }} have failed repeatedly in the last 30 minutes"
          action: Its log gives the cause after "backup failed".
      - alert: EtcdFsyncSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, le)
          (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "1 % of the fsyncs of {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          action: Put the WAL on its own disk. Latency near the election timeout causes elections.
      - alert: EtcdMembersFarApart
        expr: >-
          histogram_quantile(0.99, sum by (instance, To, le)
          (rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} to {{ $labels.To }}"
          action: Look at the network, or raise heartbeat interval and election timeout together.
      - alert: EtcdProposalsFail
        expr: rate(etcd_server_proposals_failed_total{job=~".*etcd.*"}[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanize }} proposals a second"
          action: Check for leader changes, lost quorum and timeouts.
      - alert: EtcdApplyFallsBehind
        expr: >-
          etcd_server_proposals_committed_total{job=~".*etcd.*"}
          - etcd_server_proposals_applied_total{job=~".*etcd.*"} > 1000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} entries to apply"
          action: The member is overloaded; look at its CPU and at large ranges.
