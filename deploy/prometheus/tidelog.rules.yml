# Alerts for Tidelog. Each cluster is one `job` whose name begins with "tidelog".
# `docs` names the page that says what to do.
groups:
  - name: tidelog
    rules:
      # A group's series move with its coordinator from broker to broker.
      - record: tidelog:consumergroup_lag:max
        expr: max by (job, consumergroup, topic) (tidelog_consumergroup_lag_sum)

      - alert: TidelogBrokerDown
        expr: >-
          max by (job) (tidelog_registered_brokers) - max by (job) (tidelog_alive_brokers) > 0
          or sum by (job) (up{job=~"tidelog.*"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A broker is down. Start it, or decommission it if it is gone for good.
          docs: docs/operating/troubleshooting.md#a-broker-stops-unexpectedly

      # The first half names a job for a day after its last target has gone.
      - alert: TidelogTargetsMissing
        expr: >-
          group by (job) (last_over_time(up{job=~"tidelog.*"}[1d])) unless on (job) up{job=~"tidelog.*"}
          or on () absent(up{job=~"tidelog.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus finds no broker to scrape, so no other alert can fire.
          docs: docs/reference/metrics.md#alerts-and-a-dashboard

      - alert: TidelogPartitionsOffline
        expr: max by (job) (tidelog_offline_partitions) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: Partitions have no leader, and can be neither read nor written.
          docs: docs/operating/troubleshooting.md#partitions-are-offline

      - alert: TidelogUnderMinIsr
        expr: max by (job) (tidelog_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Partitions refuse writes, because too few replicas are in sync.
          docs: docs/operating/troubleshooting.md#partitions-are-offline

      - alert: TidelogUnderReplicated
        expr: max by (job) (tidelog_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Replicas are out of sync. If another broker fails, writes may be refused.
          docs: docs/operating/operations.md#health

      - alert: TidelogNoMetadataLeader
        expr: max by (job) (tidelog_metadata_leader_id) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no metadata leader. Start a majority of the voters.
          docs: docs/operating/troubleshooting.md#a-broker-never-becomes-ready

      # A disk with a bucket is meant to fill up to its eviction mark.
      - alert: TidelogDiskFillsUp
        expr: >-
          tidelog_disk_free_bytes < tidelog_disk_reserve_bytes
          or predict_linear(tidelog_disk_free_bytes[6h], 86400) < tidelog_disk_reserve_bytes
          unless tidelog_disk_free_bytes > 0.9 * (tidelog_disk_eviction_mark_bytes > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A disk is full, or will be within a day.
          docs: docs/operating/troubleshooting.md#the-disk-is-full

      - alert: TidelogDiskSick
        expr: max by (job) (tidelog_disk_hangs) > 0 or max by (job) (tidelog_slow_disk_brokers) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A disk hangs or is slow.
          docs: docs/operating/troubleshooting.md#a-disk-hangs-or-is-slow

      - alert: TidelogBrokerSick
        expr: max by (job, symptom) (tidelog_sick_broker_id) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $value }} is sick, so records are acknowledged with one copy less.
          docs: docs/operating/troubleshooting.md#a-broker-is-sick

      - alert: TidelogDamagedData
        expr: tidelog_damaged_partitions > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A broker has damaged data that it could not repair.
          docs: docs/operating/troubleshooting.md#damaged-data

      - alert: TidelogProducesFail
        expr: >-
          sum by (job) (rate(tidelog_produce_errors_total[5m]))
          > 0.01 * sum by (job) (rate(tidelog_produced_batches_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 1 % of produced batches fail.
          docs: docs/operating/operations.md#health

      - alert: TidelogGroupFallsBehind
        expr: >-
          min_over_time(tidelog:consumergroup_lag:max[15m]) > 1000
          and deriv(tidelog:consumergroup_lag:max[15m]) >= 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A group is behind, and does not catch up. Add members, or look for one that is stuck.
          docs: docs/using/consumer-groups.md#lag

      - alert: TidelogGroupLostRecords
        expr: >-
          max by (job, consumergroup, topic) (tidelog_consumergroup_lost_records) > 0
          or time() - max by (job, consumergroup, topic) (tidelog_consumergroup_last_loss_timestamp_seconds) < 3600
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: Records were deleted before a group had read them, or the group jumped over them.
          docs: docs/using/consumer-groups.md#skipped-records

      - alert: TidelogGroupStuck
        expr: max by (job, consumergroup, topic) (tidelog_consumergroup_stuck) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A record has waited for a running group for over 15 minutes. `tidelog group describe` names the member.
          docs: docs/using/consumer-groups.md#why-is-my-group-slow

      - alert: TidelogGroupNearRetention
        expr: max by (job, consumergroup, topic) (tidelog_consumergroup_at_risk) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Retention may soon delete records that a group has not read. Let it catch up, or delete it.
          docs: docs/using/consumer-groups.md#retention-waits-for-groups

      - alert: TidelogGroupsLeftOut
        expr: max by (job) (tidelog_consumergroup_partitions_left_out) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The metrics leave groups out, so their lag raises no alert. Delete unused groups.
          docs: docs/using/consumer-groups.md#lag

      - alert: TidelogQueueHasDeadLetters
        expr: max by (job, sharegroup) (tidelog_sharegroup_dead_letters > 0 or tidelog_sharegroup_dead > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A queue has dead records that wait to be redriven or discarded.
          docs: docs/using/dead-letters.md

      - alert: TidelogClocksDisagree
        expr: abs(tidelog_clock_skew_seconds) > 60 or tidelog_clocks_disagree == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A broker's clock is out of step with the others. Check time synchronization.
          docs: docs/using/topics.md#when-retention-deletes

      - alert: TidelogQueueLostRecords
        expr: sum by (job, reason) (increase(tidelog_queue_lost_records_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A queue has dropped records, and no user asked for that. The brokers' logs name it.
          docs: docs/using/dead-letters.md#dropped-messages

      - alert: TidelogQueueBacklogOld
        expr: >-
          max by (job, sharegroup) (tidelog_sharegroup_oldest_seconds > 3600
          and (tidelog_sharegroup_available > 0 or tidelog_sharegroup_acquired > 0))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A queue has records that have waited for over an hour. Start or add workers.
          docs: docs/operating/troubleshooting.md#a-queue-makes-no-progress

      # A series appears with its first drop, which `increase` alone would miss.
      - alert: TidelogQueueDropsLetters
        expr: >-
          max by (job, sharegroup) (
          increase(tidelog_sharegroup_drops_total{reason=~"no_route|target_full|circle|letter_failed"}[1h]) > 0
          or tidelog_sharegroup_drops_total{reason=~"no_route|target_full|circle|letter_failed"}
          unless last_over_time(tidelog_sharegroup_drops_total[1h] offset 1h))
        labels: {severity: warning}
        annotations:
          summary: A queue has dropped dead letters, because no queue took them.
          docs: docs/using/dead-letters.md#dropped-messages

      - alert: TidelogConnectionsRefused
        expr: sum by (job) (rate(tidelog_connections_refused_total{reason=~"connections|address|user"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A broker has no room for more connections. See `tidelog connection list`.
          docs: docs/operating/operations.md#connections

      - alert: TidelogQueueListFull
        expr: max by (job, sharegroup) (tidelog_sharegroup_list_full) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A queue hands out no new records, because too many are unfinished.
          docs: docs/using/queues.md

      - alert: TidelogTransactionHoldsUpReaders
        expr: >-
          max by (job) (tidelog_transaction_oldest_seconds) > 900
          or max by (job) (tidelog_transactions_hanging) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A transaction is old or hangs, and readers wait. See `tidelog transaction list`.
          docs: docs/using/transactions.md#finding-what-holds-up-readers

      - alert: TidelogMovesStall
        expr: >-
          max by (job) (tidelog_reassigning_partitions) > 0
          and sum by (job) (rate(tidelog_reassignment_bytes_total[5m])) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Partitions are moving, but nothing is copied. See `tidelog cluster moves`.
          docs: docs/operating/moving-partitions.md#when-a-move-does-not-end

      - alert: TidelogBucketLacksRecords
        expr: max by (job) (tidelog_bucket_problems{kind="loss"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Records in the bucket are missing or damaged. See `tidelog bucket status`.
          docs: docs/operating/tiered-storage.md#when-the-store-fails

      - alert: TidelogBucketStopped
        expr: max by (job) (tidelog_bucket_problems{kind="stop"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Nothing is uploaded to the bucket. See `tidelog bucket status`.
          docs: docs/operating/tiered-storage.md#when-the-store-fails

      - alert: TidelogBucketFails
        expr: max by (job) (tidelog_bucket_problems{kind="failure"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store is slow, down or full, or forbids requests. See `tidelog bucket status`.
          docs: docs/operating/tiered-storage.md#when-the-store-fails

      - alert: TidelogRestorePointLate
        expr: max by (job) (tidelog_bucket_problems{kind="delay"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The newest restore point is old, incomplete or missing. See `tidelog bucket status`.
          docs: docs/operating/tiered-storage.md#when-the-store-fails

      - alert: TidelogBucketNotice
        expr: max by (job) (tidelog_bucket_problems{kind="notice"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The bucket needs attention. See `tidelog bucket status`.
          docs: docs/operating/tiered-storage.md#when-the-store-fails

      - alert: TidelogMirrorBehind
        expr: max by (job, mirror) (tidelog_mirror_round_age_seconds) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A mirror is stopped, held up or still copies its backlog. See `tidelog mirror status`.
          docs: docs/moving-in/from-kafka.md#if-a-topic-stops

      - alert: TidelogShareReached
        expr: >-
          rate(tidelog_shared_shortages_total{limit=~"request_bytes|response_bytes|stored_bytes|polls|share_members|groups|group_bytes|topics|partitions|queues|queue_partitions|schemas|schema_(bytes|subjects|versions)"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Callers keep being refused or disconnected at a shared limit.
          docs: docs/operating/troubleshooting.md#a-caller-has-reached-its-share

      - alert: TidelogCertificateExpires
        expr: (tidelog_tls_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: The certificate of a broker expires within 14 days.
          docs: docs/operating/security.md#certificates

      - alert: TidelogAccessKeyExpires
        expr: min by (job, user) (tidelog_access_key_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: An access key expires within 14 days. Give its programs a new one, then revoke it.
          docs: docs/operating/security.md#access-keys

      - alert: TidelogTokenExpires
        expr: min by (job, user) (tidelog_token_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: A token expires within 14 days. Give its programs a new one, then revoke it.
          docs: docs/operating/users.md#users-and-tokens

      - alert: TidelogProviderFails
        expr: sum by (job, provider) (rate(tidelog_oidc_fetch_failures_total[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Brokers cannot fetch an identity provider's keys, so tokens with a new key are refused.
          docs: docs/operating/sign-on.md#renewal-and-revocation
