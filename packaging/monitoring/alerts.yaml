# Alerts for clusters of Quorate and of etcd, for Prometheus.
#
# All members of one job are taken for one cluster, and all jobs with "etcd" or "quorate" in their names are watched.
# What etcd's own rules warn of has the same name here, so that silences and routes stay as they are.
groups:
  - name: quorate
    rules:
      - alert: etcdInsufficientMembers
        expr: |
          sum by (job) (up{job=~".*(etcd|quorate).*"})
            <= count by (job) (up{job=~".*(etcd|quorate).*"}) / 2
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: Too few members run to take writes.
          description: >-
            Only {{ $value }} members of {{ $labels.job }} answer, which is no majority. Writes and up-to-date reads
            fail until more are back. Start those that are down on the data that they had. If that data is lost for
            good, restore a backup, or use --force-new-cluster on the member with the newest data.

      - alert: etcdMembersDown
        expr: |
          count by (job) (up{job=~".*(etcd|quorate).*"} == 0)
            or
          count by (job) (
            sum by (job, To) (rate(etcd_network_peer_sent_failures_total{job=~".*(etcd|quorate).*"}[2m])) > 0.01
          )
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: A member is down, or the others do not reach it.
          description: >-
            {{ $value }} members of {{ $labels.job }} have been out of reach for 20 minutes. Clients notice little as
            long as a majority is left, but one more failure may end that. Look at the member's log and at the network
            to it. Remove and replace a member that does not come back.

      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*(etcd|quorate).*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A member has no leader.
          description: >-
            Clients of {{ $labels.instance }} in {{ $labels.job }} can neither write nor read what is up to date. If all
            members say so, too few of them run or reach each other: start the others. If it is one alone, it is cut
            off: check the way to its peer port, and its certificates.

      - alert: etcdHighNumberOfLeaderChanges
        expr: |
          max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*(etcd|quorate).*"}[15m])) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader changes again and again.
          description: >-
            {{ $labels.job }} had {{ $value | humanize }} elections in 15 minutes, and writes wait during each of them.
            Mostly the leader's disk or processor is too busy to send heartbeats in time, or the network loses them.
            Take other load off that machine. For members that are far apart, raise --heartbeat-interval and
            --election-timeout.

      # Calls that the operator's limits reject are no failures of the cluster, so they are subtracted.
      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: |
          100
            * sum by (job, instance, grpc_service, grpc_method) (
                rate(grpc_server_handled_total{
                  job=~".*(etcd|quorate).*", grpc_service!~"quoratepb.*",
                  grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"
                }[5m])
                  or -rate(quorate_rule_rejected_calls_total{job=~".*(etcd|quorate).*"}[5m])
              )
            / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{
                job=~".*(etcd|quorate).*"
              }[5m]))
            > 1
        for: 10m
        labels:
          severity: warning
        annotations: &failed
          summary: Calls fail.
          description: >-
            {{ $value | humanize }} percent of all calls of {{ $labels.grpc_method }} at {{ $labels.instance }} in
            {{ $labels.job }} fail. The label grpc_code of grpc_server_handled_total tells how. Unavailable and
            DeadlineExceeded come from a missing leader or a slow disk, ResourceExhausted from a full store or too many
            requests.

      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: |
          100
            * sum by (job, instance, grpc_service, grpc_method) (
                rate(grpc_server_handled_total{
                  job=~".*(etcd|quorate).*", grpc_service!~"quoratepb.*",
                  grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"
                }[5m])
                  or -rate(quorate_rule_rejected_calls_total{job=~".*(etcd|quorate).*"}[5m])
              )
            / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{
                job=~".*(etcd|quorate).*"
              }[5m]))
            > 5
        for: 5m
        labels:
          severity: critical
        annotations: *failed

      # Members count this with `--metrics extensive` alone. Locks, elections and the calls of Quorate's tools wait on purpose.
      - alert: etcdGRPCRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, grpc_service, grpc_method, le) (
            rate(grpc_server_handling_seconds_bucket{
              job=~".*(etcd|quorate).*", grpc_type="unary", grpc_service=~"etcdserverpb.*", grpc_method!="Defragment"
            }[5m])
          )) > 0.15
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: Calls are slow.
          description: >-
            One in a hundred calls of {{ $labels.grpc_method }} at {{ $labels.instance }} in {{ $labels.job }} takes
            {{ $value | humanizeDuration }} or more, and clients wait. If there are alerts on disk or network, begin
            with those. Otherwise look for requests that read or change very many keys: the log has the slow ones.

      - alert: etcdMemberCommunicationSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, To, le) (
            rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*(etcd|quorate).*"}[5m])
          )) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The network between members is slow.
          description: >-
            From {{ $labels.instance }} in {{ $labels.job }} to member {{ $labels.To }} and back it takes
            {{ $value | humanizeDuration }}. Writes wait for that, and elections may begin without need. Look for a busy
            network or machine. If the members are that far apart, raise --heartbeat-interval and --election-timeout.

      - alert: etcdHighNumberOfFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job=~".*(etcd|quorate).*"}[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Writes fail.
          description: >-
            At {{ $labels.instance }} in {{ $labels.job }} {{ $value | humanize }} writes fail each second. Their
            clients see time-outs, and cannot tell whether the change was made. Mostly a leader was lost or there is no
            majority: look at the alerts on leaders and members, then at disk and network.

      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*(etcd|quorate).*"}[5m])
          )) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations: &fsync
          summary: The disk is slow to make the log safe.
          description: >-
            One in a hundred syncs of the log at {{ $labels.instance }} in {{ $labels.job }} takes
            {{ $value | humanizeDuration }} or more. Every write waits for this on a majority of members, and a slow
            leader loses its lead. Find out what else uses the disk, or give the log a faster one with --wal-dir.

      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*(etcd|quorate).*"}[5m])
          )) > 1
        for: 10m
        labels:
          severity: critical
        annotations: *fsync

      - alert: quorateSlowSyncs
        expr: |
          rate(etcd_disk_wal_fsync_duration_seconds_sum{job=~".*(etcd|quorate).*"}[5m])
            / rate(etcd_disk_wal_fsync_duration_seconds_count{job=~".*(etcd|quorate).*"}[5m])
            > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk is slow all the time.
          description: >-
            A sync of the log at {{ $labels.instance }} in {{ $labels.job }} takes {{ $value | humanizeDuration }} on
            average, and writes wait for it. "quoratectl doctor" shows the remedy.

      - alert: etcdHighCommitDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*(etcd|quorate).*"}[5m])
          )) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk is slow to take in the store.
          description: >-
            One in a hundred commits of the store at {{ $labels.instance }} in {{ $labels.job }} takes
            {{ $value | humanizeDuration }} or more. In etcd, writes wait meanwhile. In Quorate they do not, but the log
            shares the disk and may be next. Find out what else uses the disk, or move the data to a faster one.

      - alert: etcdDatabaseQuotaLowSpace
        expr: |
          100
            * last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*(etcd|quorate).*"}[5m])
            / last_over_time(etcd_server_quota_backend_bytes{job=~".*(etcd|quorate).*"}[5m])
            > 95
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: The store is almost full.
          description: >-
            The store of {{ $labels.instance }} in {{ $labels.job }} has used {{ $value | humanize }} percent of its
            quota. At 100 the whole cluster refuses all writes but deletions. Delete what nobody needs and compact old
            revisions; etcd needs a defragmentation after that, Quorate does not. Or raise --quota-backend-bytes on all
            members. If etcd is full already, disarm the alarm NOSPACE afterwards.

      - alert: etcdExcessiveDatabaseGrowth
        expr: |
          predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*(etcd|quorate).*"}[4h], 4 * 3600)
            > (etcd_server_quota_backend_bytes{job=~".*(etcd|quorate).*"} > 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The store will soon be full.
          description: >-
            If the store of {{ $labels.instance }} in {{ $labels.job }} goes on to grow as in the last four hours, it
            reaches its quota within the next four, and the cluster then refuses writes. Find the client that writes so
            much, and see that old revisions are compacted: --auto-compaction-retention does it regularly.

      - alert: etcdDatabaseHighFragmentationRatio
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*(etcd|quorate).*"}[5m])
            / last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*(etcd|quorate).*"}[5m])
            < 0.5
            and etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*(etcd|quorate).*"} > 100 * 1024 * 1024
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Most of the store's files is free space.
          description: >-
            Only {{ $value | humanizePercentage }} of the store's files at {{ $labels.instance }} in {{ $labels.job }}
            is in use, but all of it counts for the quota. Clients notice nothing yet. In etcd, run etcdctl defrag on
            one member after the other, the leader last. Quorate frees the space by itself: if this lasts for hours,
            look for errors of the disk in its log.

      # Only members of Quorate export this.
      - alert: quorateSuddenGrowth
        expr: |
          (
            sum by (job) (rate(quorate_usage_written_bytes_total{job=~".*(etcd|quorate).*"}[10m])) > 1000 * 1000
          ) unless (
            sum by (job) (rate(quorate_usage_written_bytes_total{job=~".*(etcd|quorate).*"}[10m]))
              < 10 * sum by (job) (rate(quorate_usage_written_bytes_total{job=~".*(etcd|quorate).*"}[1d]))
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Clients suddenly write much more.
          description: >-
            Clients of {{ $labels.job }} write {{ $value | humanize }}B per second, more than ten times as much as
            on average of the last day. The store may soon be full.
            Find the prefix and the client with "quoratectl top --cluster --by prefix --sort written-bytes".

      # Only members of Quorate export this. Earlier releases have only the counter, which stays until their restart.
      - alert: quorateMembersDiffer
        expr: |
          quorate_differing_members{job=~".*(etcd|quorate).*"} > 0
            or (
              quorate_history_differences_total{job=~".*(etcd|quorate).*"} > 0
                unless quorate_differing_members{job=~".*(etcd|quorate).*"}
            )
        labels:
          severity: critical
        annotations:
          summary: Members have different data.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} found that another member has other data, and no automatic
            repair was possible. Clients may read different values at different members. The log names the member.
            Compare all keys with etcdctl endpoint hashkv --cluster, then remove the member that differs from most, and
            add it again without its data. The alert ends when that member is removed, or its data is found equal.

      # Only members of Quorate export the metrics of the following alerts.
      - alert: quorateDamageNotRepaired
        expr: quorate_damage{job=~".*(etcd|quorate).*"} == 1
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: A member has damage that it has not repaired.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} has had damage in the part "{{ $labels.part }}" for 30 minutes.
            It may serve no clients, and another failure may stop the cluster. Its log has the finding and the remedy.

      # Members export these metrics only at `--listen-metrics-urls`.
      - alert: quorateLimitNearlyReached
        expr: |
          max by (job, rule, limit) (
            quorate_limit_used{job=~".*(etcd|quorate).*"} / (quorate_limit_max{job=~".*(etcd|quorate).*"} > 0)
          ) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A tenant or a client is close to its limit.
          description: >-
            The {{ $labels.rule }} in {{ $labels.job }} uses {{ $value | humanizePercentage }} of its limit
            "{{ $labels.limit }}", above which its requests fail. Others are not affected. "quoratectl limit list"
            shows its use, and "quoratectl limit set" raises the limit.

      - alert: quorateBackupLags
        expr: quorate_backup_lag_seconds{job=~".*(etcd|quorate).*"} > 120
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup cannot restore the present state.
          description: >-
            According to {{ $labels.instance }}, the backup of {{ $labels.job }} has lacked changes or objects for
            {{ $value | humanizeDuration }}. The members log the reason in the line "failed to write the backup".

      - alert: quorateBackupFails
        expr: increase(quorate_backup_failures_total{job=~".*(etcd|quorate).*"}[15m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A member keeps failing at the continuous backup.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} may be unable to take over the backup, or to delete its old
            objects. It logs the reason in the line "failed to write the backup".

      - alert: quorateBackupIsShared
        expr: quorate_backup_is_shared{job=~".*(etcd|quorate).*"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Two running clusters write to one backup.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} has found another cluster, such as the old hosts after a recovery.
            Clients may write to both. `quoratectl doctor` names it.

      - alert: quorateCertificateExpires
        expr: quorate_certificate_expiry_timestamp_seconds{job=~".*(etcd|quorate).*"} - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A certificate expires within two weeks.
          description: >-
            A {{ $labels.holder }} certificate at {{ $labels.instance }} in {{ $labels.job }} expires soon.
            `quoratectl doctor` names the file or the client.

      - alert: quorateRepairWaits
        expr: quorate_repair_waiting{job=~".*(etcd|quorate).*"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A repair cannot proceed.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} cannot repair its damage, for example because another member is
            down. "quoratectl endpoint status" and its log show the reason.

      - alert: quorateRepairLimitReached
        expr: quorate_repair_limit_reached{job=~".*(etcd|quorate).*"} == 1
        labels:
          severity: critical
        annotations:
          summary: A member has stopped repairing itself.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} has needed too many repairs in one day, and is damaged again.
            Replace its disk, and then the member.

      - alert: quorateMemberRepaired
        expr: increase(quorate_repairs_total{job=~".*(etcd|quorate).*"}[1d]) > 0
        labels:
          severity: info
        annotations:
          summary: A member has repaired damage.
          description: >-
            {{ $labels.instance }} in {{ $labels.job }} has repaired the part "{{ $labels.part }}" within the last day.
            Check its disk and its memory.
