# Run with 'promtool test rules alerts_test.yml'. Each case lists every alert that fires after 65 minutes.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: "a healthy cluster"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader{instance="a"}', values: 1+0x70}
      - {series: 'dfs_master_leader{instance="b"}', values: 0+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="unreadable"}', values: 0+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="quotas"}', values: 0+0x70}
      - {series: 'dfs_master_disk_free_bytes', values: 100000000000+0x70}
      - {series: 'dfs_certificate_expiry_timestamp_seconds{role="master"}', values: 10000000+0x70}
      - {series: 'up{job="dfs-master"}', values: 1+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: []
  - name: "no leader"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader', values: 0+0x70}
      - {series: 'up{job="dfs-master"}', values: 0+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsNoLeader"}', value: 1}
          - {labels: '{alertname="DfsTargetDown"}', value: 1}
  - name: "a leader of an earlier release, with little space and an old certificate"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader{instance="a"}', values: 1+0x70}
      - {series: 'dfs_master_disk_free_bytes', values: 500000000+0x70}
      - {series: 'dfs_certificate_expiry_timestamp_seconds{role="https"}', values: 1000000+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsFindingsMissing"}', value: 1}
          - {labels: '{alertname="DfsMasterDiskLow"}', value: 1}
          - {labels: '{alertname="DfsCertificateExpiring"}', value: 1}
  - name: "one mount has recovered lately, and another long ago"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader{instance="a"}', values: 1+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="quotas"}', values: 0+0x70}
      - {series: 'dfs_fuse_recoveries_total{instance="new"}', values: 0+0x60 1+0x9}
      - {series: 'dfs_fuse_recoveries_total{instance="old"}', values: 1+0x70}
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsMountRecovered", instance="new"}', value: 1}
  - name: "findings"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader{instance="a"}', values: 1+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="unreadable"}', values: 7+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="manual-safe-mode"}', values: 1+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="large-metadata"}', values: 1+0x70}
      - {series: 'dfs_master_health_finding{instance="a",finding="quotas"}', values: 0+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsChunksUnreadable"}', value: 1}
          - {labels: '{alertname="DfsManualSafeMode"}', value: 1}
          - {labels: '{alertname="DfsMetadataLarge"}', value: 1}
  - name: "a slow link is named"
    interval: 1m
    input_series:
      - {series: 'dfs_master_health_finding{finding="slow-links"}', values: 1+0x15}
      - {series: 'dfs_master_slow_link{chunkserver="cs1:7410"}', values: 0+0x15}
      - {series: 'dfs_master_slow_link{chunkserver="cs2:7410",evidence="its link takes long"}', values: 1+0x15}
    alert_rule_test:
      - alertname: DfsLinkSlow
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A chunkserver's link is slow. cs2:7410: its link takes long."
              description: "Check the speed and the errors of its network interface, its cable and its switch port. Also check whether the machine swaps."
  - name: "an impaired master is named"
    interval: 1m
    input_series:
      - {series: 'dfs_master_health_finding{finding="masters-impaired"}', values: 1+0x10}
      - {series: 'dfs_master_impaired{master="m1:7400"}', values: 0+0x10}
      - {series: 'dfs_master_impaired{master="m2:7400",evidence="0 of 5 chunkservers reach it"}', values: 1+0x10}
    alert_rule_test:
      - alertname: DfsMasterImpaired
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "A master is slow or cut off. m2:7400: 0 of 5 chunkservers reach it."
              description: "Check its disk, its network and its firewall. Do not stop another master until it has recovered."
