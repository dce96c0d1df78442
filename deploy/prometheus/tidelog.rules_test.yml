# Run with: promtool test rules tidelog.rules_test.yml
rule_files: [tidelog.rules.yml]
evaluation_interval: 1m

tests:
  - name: BrokerDown
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_registered_brokers{job="tidelog", instance="a"}', values: 3x60}
      - {series: 'tidelog_alive_brokers{job="tidelog", instance="a"}', values: 2x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBrokerDown", job="tidelog"}', value: 1}

  - name: ShareReached
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_shared_shortages_total{job="tidelog", instance="a", limit="polls"}', values: 0+5x60}
      - {series: 'tidelog_shared_shortages_total{job="tidelog", instance="a", limit="disk_reads"}', values: 0+5x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogShareReached", job="tidelog", instance="a", limit="polls"}', value: 1}

  - name: AccessKeyExpires
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_access_key_expiry_timestamp_seconds{job="tidelog", instance="a", user="shop"}', values: 1000000x60}
      - {series: 'tidelog_access_key_expiry_timestamp_seconds{job="tidelog", instance="a", user="billing"}', values: 2000000x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogAccessKeyExpires", job="tidelog", user="shop"}', value: 1}

  - name: TokenExpires
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_token_expiry_timestamp_seconds{job="tidelog", instance="a", user="shop"}', values: 1000000x60}
      - {series: 'tidelog_token_expiry_timestamp_seconds{job="tidelog", instance="a", user="billing"}', values: 2000000x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogTokenExpires", job="tidelog", user="shop"}', value: 1}

  - name: ProviderFails
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_oidc_fetch_failures_total{job="tidelog", instance="a", provider="sso"}', values: 0+6x60}
      - {series: 'tidelog_oidc_fetch_failures_total{job="tidelog", instance="a", provider="k8s"}', values: 3x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogProviderFails", job="tidelog", provider="sso"}', value: 1}

  - name: TargetsMissing in one of two clusters
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'up{job="tidelog-eu", instance="b"}', values: 1x10 stale}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogTargetsMissing", job="tidelog-eu"}', value: 1}

  - name: TargetsMissing from the start
    interval: 1m
    input_series:
      - {series: 'up{job="node", instance="b"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogTargetsMissing"}', value: 1}

  - name: PartitionsOffline
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_offline_partitions{job="tidelog", instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogPartitionsOffline", job="tidelog"}', value: 1}

  - name: UnderMinIsr
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_under_min_isr_partitions{job="tidelog", instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogUnderMinIsr", job="tidelog"}', value: 1}

  - name: UnderReplicated
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_under_replicated_partitions{job="tidelog", instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogUnderReplicated", job="tidelog"}', value: 1}

  - name: NoMetadataLeader
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_metadata_leader_id{job="tidelog", instance="a"}', values: 0x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogNoMetadataLeader", job="tidelog"}', value: 1}

  - name: DiskFillsUp
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_disk_free_bytes{job="tidelog", instance="a"}', values: 1000000-1000x60}
      - {series: 'tidelog_disk_reserve_bytes{job="tidelog", instance="a"}', values: 2000x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogDiskFillsUp", job="tidelog", instance="a"}', value: 1}

  - name: A disk that fills to its eviction mark
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_disk_free_bytes{job="tidelog", instance="a"}', values: 1000000-1000x60}
      - {series: 'tidelog_disk_reserve_bytes{job="tidelog", instance="a"}', values: 2000x60}
      - {series: 'tidelog_disk_eviction_mark_bytes{job="tidelog", instance="a"}', values: 200000x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: []

  - name: QueueBacklogOld
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_sharegroup_oldest_seconds{job="tidelog", instance="a", sharegroup="jobs"}', values: 3000+60x60}
      - {series: 'tidelog_sharegroup_available{job="tidelog", instance="a", sharegroup="jobs"}', values: 5x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogQueueBacklogOld", job="tidelog", sharegroup="jobs"}', value: 1}

  - name: QueueDropsLetters
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_sharegroup_drops_total{job="tidelog", instance="a", sharegroup="jobs", reason="target_full"}', values: _x30 1x30}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogQueueDropsLetters", job="tidelog", sharegroup="jobs"}', value: 1}

  - name: ConnectionsRefused
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_connections_refused_total{job="tidelog", instance="a", reason="user"}', values: 0+1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogConnectionsRefused", job="tidelog"}', value: 1}

  - name: DiskSick
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_disk_hangs{job="tidelog", instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogDiskSick", job="tidelog"}', value: 1}

  - name: BrokerSick
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_sick_broker_id{job="tidelog", instance="a", symptom="link"}', values: 2x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBrokerSick", job="tidelog", symptom="link"}', value: 1}

  - name: DamagedData
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_damaged_partitions{job="tidelog", instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogDamagedData", job="tidelog", instance="a"}', value: 1}

  - name: ProducesFail
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_produce_errors_total{job="tidelog", instance="a"}', values: 0+10x60}
      - {series: 'tidelog_produced_batches_total{job="tidelog", instance="a"}', values: 0+100x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogProducesFail", job="tidelog"}', value: 1}

  - name: GroupFallsBehind
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_consumergroup_lag_sum{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: 2000+10x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogGroupFallsBehind", job="tidelog", consumergroup="billing", topic="orders"}', value: 1}

  - name: GroupLostRecords
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_consumergroup_lost_records{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: 5x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogGroupLostRecords", job="tidelog", consumergroup="billing", topic="orders"}', value: 1}

  - name: GroupJumpedOverRecords
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_consumergroup_last_loss_timestamp_seconds{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: _x9 600x50}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogGroupLostRecords", job="tidelog", consumergroup="billing", topic="orders"}', value: 1}

  - name: GroupStuck
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_consumergroup_stuck{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: 0x20 1x40}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogGroupStuck", job="tidelog", consumergroup="billing", topic="orders"}', value: 1}

  - name: GroupNearRetention
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_consumergroup_at_risk{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: 0x20 1x40}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogGroupNearRetention", job="tidelog", consumergroup="billing", topic="orders"}', value: 1}

  - name: GroupsLeftOut
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_consumergroup_partitions_left_out{job="tidelog", instance="a"}', values: 24x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogGroupsLeftOut", job="tidelog"}', value: 1}

  - name: QueueHasDeadLetters
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_sharegroup_dead_letters{job="tidelog", instance="a", sharegroup="payment"}', values: 3x60}
      - {series: 'tidelog_sharegroup_dead{job="tidelog", instance="a", sharegroup="payment"}', values: 0x60}
      - {series: 'tidelog_sharegroup_dead_letters{job="tidelog", instance="a", sharegroup="mail"}', values: 0x60}
      - {series: 'tidelog_sharegroup_dead{job="tidelog", instance="a", sharegroup="mail"}', values: 1x60}
      - {series: 'tidelog_sharegroup_dead_letters{job="tidelog", instance="a", sharegroup="idle"}', values: 0x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogQueueHasDeadLetters", job="tidelog", sharegroup="payment"}', value: 1}
          - {labels: '{alertname="TidelogQueueHasDeadLetters", job="tidelog", sharegroup="mail"}', value: 1}

  - name: ClocksDisagree
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_clock_skew_seconds{job="tidelog", instance="a"}', values: -90+0x60}
      - {series: 'tidelog_clock_skew_seconds{job="tidelog", instance="b"}', values: 5x60}
      - {series: 'tidelog_clocks_disagree{job="tidelog", instance="c"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogClocksDisagree", job="tidelog", instance="a"}', value: 1}
          - {labels: '{alertname="TidelogClocksDisagree", job="tidelog", instance="c"}', value: 1}

  - name: QueueLostRecords
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_queue_lost_records_total{job="tidelog", instance="a", reason="no_route"}', values: 0x9 1x50}
      - {series: 'tidelog_queue_lost_records_total{job="tidelog", instance="a", reason="deleted"}', values: 7x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogQueueLostRecords", job="tidelog", reason="no_route"}', value: 1}

  - name: QueueListFull
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_sharegroup_list_full{job="tidelog", instance="a", sharegroup="payment"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogQueueListFull", job="tidelog", sharegroup="payment"}', value: 1}

  - name: TransactionHoldsUpReaders
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_transaction_oldest_seconds{job="tidelog", instance="a"}', values: 0+60x60}
      - {series: 'tidelog_transaction_oldest_seconds{job="tidelog-busy", instance="a"}', values: 30x60}
      - {series: 'tidelog_transactions_hanging{job="tidelog-unclean", instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogTransactionHoldsUpReaders", job="tidelog"}', value: 1}
          - {labels: '{alertname="TidelogTransactionHoldsUpReaders", job="tidelog-unclean"}', value: 1}

  - name: MovesStall
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_reassigning_partitions{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_reassignment_bytes_total{job="tidelog", instance="a"}', values: 7x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogMovesStall", job="tidelog"}', value: 1}

  - name: CertificateExpires
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_tls_certificate_expiry_timestamp_seconds{job="tidelog", instance="a"}', values: 86400x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogCertificateExpires", job="tidelog", instance="a"}', value: 1}

  - name: BucketLacksRecords
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="loss"}', values: 0x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="b", kind="loss"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBucketLacksRecords", job="tidelog"}', value: 1}

  - name: BucketStopped
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="stop"}', values: 0x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="b", kind="stop"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBucketStopped", job="tidelog"}', value: 1}

  - name: BucketFails
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="failure"}', values: 0x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="b", kind="failure"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBucketFails", job="tidelog"}', value: 1}

  - name: RestorePointLate
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="delay"}', values: 0x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="b", kind="delay"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogRestorePointLate", job="tidelog"}', value: 1}

  - name: BucketNotice
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="notice"}', values: 0x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="b", kind="notice"}', values: 1x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBucketNotice", job="tidelog"}', value: 1}

  - name: MirrorBehind
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_mirror_round_age_seconds{job="tidelog", instance="a", mirror="live"}', values: 5x60}
      - {series: 'tidelog_mirror_round_age_seconds{job="tidelog", instance="a", mirror="dead"}', values: 0+60x60}
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogMirrorBehind", job="tidelog", mirror="dead"}', value: 1}

  - name: no broker responds
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="TidelogBrokerDown"}', value: 1}

  - name: a healthy cluster, with a short restart, a move, and a group that catches up
    interval: 1m
    input_series:
      - {series: 'up{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_registered_brokers{job="tidelog", instance="a"}', values: 3x60}
      - {series: 'tidelog_alive_brokers{job="tidelog", instance="a"}', values: 3x20 2 3x40}
      - {series: 'tidelog_offline_partitions{job="tidelog", instance="a"}', values: 0x60}
      - {series: 'tidelog_under_min_isr_partitions{job="tidelog", instance="a"}', values: 0x60}
      - {series: 'tidelog_under_replicated_partitions{job="tidelog", instance="a"}', values: 0x20 9x3 0x40}
      - {series: 'tidelog_metadata_leader_id{job="tidelog", instance="a"}', values: 2x60}
      - {series: 'tidelog_disk_free_bytes{job="tidelog", instance="a"}', values: 1000000-10x60}
      - {series: 'tidelog_disk_reserve_bytes{job="tidelog", instance="a"}', values: 2000x60}
      - {series: 'tidelog_disk_hangs{job="tidelog", instance="a"}', values: 0x60}
      - {series: 'tidelog_sick_broker_id{job="tidelog", instance="a", symptom="link"}', values: 0x20 2 0x40}
      - {series: 'tidelog_slow_disk_brokers{job="tidelog", instance="a"}', values: 0x60}
      - {series: 'tidelog_damaged_partitions{job="tidelog", instance="a"}', values: 0x30 1 0x30}
      - {series: 'tidelog_produce_errors_total{job="tidelog", instance="a"}', values: 0x20 1x40}
      - {series: 'tidelog_produced_batches_total{job="tidelog", instance="a"}', values: 0+100x60}
      - {series: 'tidelog_consumergroup_lag_sum{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: 90000-1000x60}
      - {series: 'tidelog_consumergroup_lost_records{job="tidelog", instance="a", consumergroup="billing", topic="orders"}', values: 0x60}
      - {series: 'tidelog_sharegroup_list_full{job="tidelog", instance="a", sharegroup="payment"}', values: 0x60}
      - {series: 'tidelog_reassigning_partitions{job="tidelog", instance="a"}', values: 1x60}
      - {series: 'tidelog_reassignment_bytes_total{job="tidelog", instance="a"}', values: 0+999x60}
      - {series: 'tidelog_tls_certificate_expiry_timestamp_seconds{job="tidelog", instance="a"}', values: 0x60}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="delay"}', values: 1x2 0x18 1x3 0x35}
      - {series: 'tidelog_bucket_problems{job="tidelog", instance="a", kind="failure"}', values: 0x30 1 0x30}
      - {series: 'tidelog_oidc_fetch_failures_total{job="tidelog", instance="a", provider="sso"}', values: 0x20 6+6x9 60x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 1h
        exp_samples: []
