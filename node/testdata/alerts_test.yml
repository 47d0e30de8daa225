# Run by TestAlertRulesFireOnTheirConditions with `promtool test rules`. Each series has one value per minute.
rule_files: [../../configs/prometheus-alerts.yml]
evaluation_interval: 1m
tests:
  - name: A healthy cluster with brief or harmless problems
    interval: 1m
    input_series:
      - {series: 'perigee_function_requests_total{function="shop",status="2xx"}', values: '0+600x60'}
      - {series: 'perigee_function_requests_total{function="shop",status="5xx"}', values: '0+1x60'}
      - {series: 'perigee_function_exceptions_total{function="shop"}', values: '0+1x60'}
      - {series: 'perigee_function_refused_total{function="shop"}', values: '0+20x60'}
      - {series: 'perigee_function_requests_total{function="idle",status="5xx"}', values: '0x55 1x5'}
      - {series: 'perigee_function_requests_total{function="_unrouted",status="4xx"}', values: '0+600x60'}
      - {series: 'perigee_function_refused_total{function="_unrouted"}', values: '0+600x60'}
      - {series: 'perigee_function_request_seconds_bucket{function="shop",le="1"}', values: '0+590x60'}
      - {series: 'perigee_function_request_seconds_bucket{function="shop",le="5"}', values: '0+601x60'}
      - {series: 'perigee_function_request_seconds_bucket{function="shop",le="+Inf"}', values: '0+601x60'}
      - {series: 'perigee_function_request_seconds_count{function="shop"}', values: '0+601x60'}
      - {series: 'perigee_function_info{function="branch",environment="preview"}', values: '1x60'}
      - {series: 'perigee_function_requests_total{function="branch",status="5xx"}', values: '0+600x60'}
      - {series: 'perigee_function_exceptions_total{function="branch"}', values: '0+600x60'}
      - {series: 'perigee_function_problem{function="branch",kind="secret_missing",severity="info"}', values: '1x60'}
      - {series: 'perigee_budget_spent{budget="function branch",then="stop"}', values: '100x60'}
      - {series: 'perigee_budget_amount{budget="function branch",then="stop"}', values: '100x60'}
      - {series: 'perigee_queue_dead_messages', values: '0x60'}
      - {series: 'perigee_queue_waiting_messages', values: '9000-100x60'}
      - {series: 'perigee_cron_last_run_failed', values: '1x30 0x30'}
      - {series: 'perigee_cron_last_run_failed{function="redeployed"}', values: '1x60'}
      - {series: 'perigee_node_problem{subject="cluster",kind="drill",severity="info"}', values: '1x60'}
      - {series: 'perigee_bucket_bytes', values: '50x60'}
      - {series: 'perigee_bucket_limit_bytes', values: '100x60'}
      - {series: 'perigee_bucket_requests_total{outcome="invalid"}', values: '0+60x60'}
      - {series: 'perigee_bucket_requests_total{outcome="failed"}', values: '3x60'}
      - {series: 'perigee_budget_spent{then="stop"}', values: '50x60'}
      - {series: 'perigee_budget_amount{then="stop"}', values: '100x60'}
      - {series: 'up{job="perigee"}', values: '1x59 0'}
      - {series: 'up{job="other"}', values: '0x60'}
      - {series: 'perigee_gossip_peers{state="dead"}', values: '0x60'}
      - {series: 'perigee_node_region_down{region="fra"}', values: '0x59 1'}
      - {series: 'perigee_runtime_invocations_total{outcome="overloaded"}', values: '0+1x60'}
      - {series: 'perigee_node_revisions{state="missing"}', values: '0x57 1x3'}
      - {series: 'perigee_node_disk_full', values: '0x60'}
      - {series: 'perigee_gossip_log_append_failures_total', values: '4x60'}
      - {series: 'perigee_gossip_clock_offset_seconds', values: '0.1x60'}
      - {series: 'perigee_backup_lag_seconds', values: '1x60'}
      - {series: 'perigee_backup_uncovered{reason="s3_blobs"}', values: '1x60'}
      - {series: 'perigee_node_certificate_left_seconds', values: '2000000x60'}
      - {series: 'perigee_node_web_certificate_left_seconds', values: '2000000x60'}
      - {series: 'perigee_peerlink_handler_panics_total', values: '0x60'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: []

  - name: Everything is wrong
    interval: 1m
    input_series:
      - {series: 'perigee_function_requests_total{function="shop",status="2xx"}', values: '0+60x60'}
      - {series: 'perigee_function_requests_total{function="shop",status="5xx"}', values: '0+60x60'}
      - {series: 'perigee_function_exceptions_total{function="shop"}', values: '0+10x60'}
      - {series: 'perigee_function_refused_total{function="shop"}', values: '0+50x60'}
      - {series: 'perigee_function_request_seconds_bucket{function="shop",le="1"}', values: '0+100x60'}
      - {series: 'perigee_function_request_seconds_bucket{function="shop",le="5"}', values: '0+120x60'}
      - {series: 'perigee_function_request_seconds_bucket{function="shop",le="+Inf"}', values: '0+120x60'}
      - {series: 'perigee_function_request_seconds_count{function="shop"}', values: '0+120x60'}
      - {series: 'perigee_function_info{function="shop-staging",environment="staging"}', values: '1x60'}
      - {series: 'perigee_function_requests_total{function="shop-staging",status="5xx"}', values: '0+60x60'}
      - {series: 'perigee_function_candidate_requests{function="shop"}', values: '100x60'}
      - {series: 'perigee_function_candidate_errors{function="shop"}', values: '41x60'}
      - {series: 'perigee_function_problem{function="shop",kind="secret_missing",severity="critical"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="certificate_missing",severity="critical"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="rollout_failed",severity="warning"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="split_rolled_back",severity="warning"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="split_paused",severity="warning"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="replica_ejected",severity="warning"}', values: '1x60'}
      - {series: 'perigee_queue_dead_messages', values: '2x60'}
      - {series: 'perigee_queue_waiting_messages', values: '900+100x60'}
      - {series: 'perigee_cron_last_run_failed{function="shop"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="schedule_failed",severity="warning"}', values: '1x60'}
      - {series: 'perigee_function_problem{function="shop",kind="state_two_primaries",severity="critical"}', values: '1x60'}
      - {series: 'perigee_node_problem{subject="cluster",kind="no_signer",severity="warning"}', values: '1x60'}
      - {series: 'perigee_node_problem{subject="node fra-1",kind="node_down",severity="warning"}', values: '1x60'}
      - {series: 'perigee_sql_database_bytes', values: '95x60'}
      - {series: 'perigee_sql_database_limit_bytes', values: '100x60'}
      - {series: 'perigee_bucket_bytes', values: '95x60'}
      - {series: 'perigee_bucket_limit_bytes', values: '100x60'}
      - {series: 'perigee_bucket_requests_total{outcome="failed"}', values: '0+60x60'}
      - {series: 'perigee_budget_spent{then="stop"}', values: '100x60'}
      - {series: 'perigee_budget_amount{then="stop"}', values: '100x60'}
      - {series: 'up{job="perigee"}', values: '0x60'}
      - {series: 'perigee_gossip_peers{state="dead"}', values: '1x60'}
      - {series: 'perigee_node_region_down{region="fra"}', values: '1x60'}
      - {series: 'perigee_runtime_invocations_total{outcome="overloaded"}', values: '0+600x60'}
      - {series: 'perigee_node_revisions{state="missing"}', values: '1x60'}
      - {series: 'perigee_node_disk_full', values: '1x60'}
      - {series: 'perigee_gossip_log_append_failures_total', values: '0+1x60'}
      - {series: 'perigee_gossip_clock_offset_seconds', values: '-2x60'}
      - {series: 'perigee_backup_lag_seconds', values: '0+60x60'}
      - {series: 'perigee_backup_forks', values: '1x60'}
      - {series: 'perigee_backup_uncovered{reason="rules"}', values: '1x60'}
      - {series: 'perigee_node_certificate_left_seconds', values: '500000x60'}
      - {series: 'perigee_node_web_certificate_left_seconds', values: '500000x60'}
      - {series: 'perigee_peerlink_handler_panics_total', values: '0x55 1x5'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="PerigeeProblem"}', value: 2}
          - {labels: '{alertname="PerigeeFunctionErrors"}', value: 1}
          - {labels: '{alertname="PerigeeEnvironmentErrors"}', value: 1}
          - {labels: '{alertname="PerigeeSplitErrors"}', value: 1}
          - {labels: '{alertname="PerigeeFunctionUnavailable"}', value: 1}
          - {labels: '{alertname="PerigeeCertificateMissing"}', value: 1}
          - {labels: '{alertname="PerigeeRolloutFailed"}', value: 1}
          - {labels: '{alertname="PerigeeSplitRolledBack"}', value: 1}
          - {labels: '{alertname="PerigeeSplitPaused"}', value: 1}
          - {labels: '{alertname="PerigeeReplicaEjected"}', value: 1}
          - {labels: '{alertname="PerigeeFunctionExceptions"}', value: 1}
          - {labels: '{alertname="PerigeeFunctionRefused"}', value: 1}
          - {labels: '{alertname="PerigeeFunctionSlow"}', value: 1}
          - {labels: '{alertname="PerigeeQueueDeadLetters"}', value: 1}
          - {labels: '{alertname="PerigeeQueueBacklog"}', value: 1}
          - {labels: '{alertname="PerigeeScheduleFailed"}', value: 1}
          - {labels: '{alertname="PerigeeBucketAlmostFull"}', value: 1}
          - {labels: '{alertname="PerigeeStoreAlmostFull"}', value: 1}
          - {labels: '{alertname="PerigeeBucketRequestsFail"}', value: 1}
          - {labels: '{alertname="PerigeeBudgetAlmostSpent"}', value: 1}
          - {labels: '{alertname="PerigeeBudgetSpent"}', value: 1}
          - {labels: '{alertname="PerigeeNodeDown"}', value: 1}
          - {labels: '{alertname="PerigeeRegionDown"}', value: 1}
          - {labels: '{alertname="PerigeeClusterDown"}', value: 1}
          - {labels: '{alertname="PerigeePeerUnreachable"}', value: 1}
          - {labels: '{alertname="PerigeeNodeOverloaded"}', value: 1}
          - {labels: '{alertname="PerigeeRevisionMissing"}', value: 1}
          - {labels: '{alertname="PerigeeDiskFull"}', value: 1}
          - {labels: '{alertname="PerigeeDiskErrors"}', value: 1}
          - {labels: '{alertname="PerigeeBackupBehind"}', value: 1}
          - {labels: '{alertname="PerigeeBackupForked"}', value: 1}
          - {labels: '{alertname="PerigeeBackupUncovered"}', value: 1}
          - {labels: '{alertname="PerigeeClockOffset"}', value: 1}
          - {labels: '{alertname="PerigeeNodeCertificateExpires"}', value: 1}
          - {labels: '{alertname="PerigeeWebCertificateExpires"}', value: 1}
          - {labels: '{alertname="PerigeeHandlerPanics"}', value: 1}

  - name: Problems for which the status only warns are not critical
    interval: 1m
    input_series:
      - {series: 'up{job="perigee",instance="fra-1"}', values: '0x60'}
      - {series: 'up{job="perigee",instance="fra-2"}', values: '1x60'}
      - {series: 'perigee_node_region_down{region="fra"}', values: '0x60'}
      - {series: 'perigee_gossip_peers{state="dead"}', values: '1x60'}
      - {series: 'perigee_node_disk_full', values: '1x60'}
      - {series: 'perigee_node_certificate_left_seconds', values: '500000x60'}
      - {series: 'perigee_node_web_certificate_left_seconds', values: '500000x60'}
    promql_expr_test:
      - expr: count by (severity) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{severity="warning"}', value: 5}
