# Run with 'promtool test rules alerts_test.yml'. Each case lists every alert that fires after 65 minutes.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: "a healthy cluster"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader', values: 1+0x70}
      - {series: 'dfs_master_masters', values: 3+0x70}
      - {series: 'dfs_master_masters_down', values: 0+0x70}
      - {series: 'dfs_master_masters_diverged', values: 0+0x70}
      - {series: 'dfs_master_single_master_peers', values: 0+0x70}
      - {series: 'dfs_master_disk_free_bytes', values: 100000000000+0x70}
      - {series: 'dfs_master_safe_mode', values: 0+0x70}
      - {series: 'dfs_master_chunks_missing', values: 0+0x70}
      - {series: 'dfs_master_chunks_waiting', values: 0+0x70}
      - {series: 'dfs_master_chunks_under_replicated', values: 0+0x70}
      - {series: 'dfs_master_chunks_corrupt', values: 0+0x70}
      - {series: 'dfs_master_chunks_in_one_rack', values: 0+0x70}
      - {series: 'dfs_master_chunkservers_writable', values: 3+0x70}
      - {series: 'dfs_master_min_replicas', values: 2+0x70}
      - {series: 'dfs_master_chunkservers_full', values: 0+0x70}
      - {series: 'dfs_master_chunkserver_partitions', values: 0+0x70}
      - {series: 'dfs_master_slow_disks', values: 0+0x70}
      - {series: 'dfs_master_backup_failed', values: 0+0x70}
      - {series: 'dfs_master_backup_scheduled', values: 1+0x70}
      - {series: 'dfs_master_backup_on_master_disk', values: 0+0x70}
      - {series: 'dfs_master_last_backup_timestamp_seconds', values: 3600+0x70}
      - {series: 'dfs_master_clients_without_group_limit', values: 0+0x70}
      - {series: 'dfs_master_follower_lag_entries{node="2"}', values: 3+0x70}
      - {series: 'dfs_master_chunkservers{state="live"}', values: 3+0x70}
      - {series: 'dfs_master_chunkservers{state="dead"}', values: 0+0x70}
      - {series: 'dfs_chunkserver_disk_failed', values: 0+0x70}
      - {series: 'dfs_chunkserver_disk_used_bytes', values: 84+0x70}
      - {series: 'dfs_chunkserver_disk_free_bytes', values: 16+0x70}
      - {series: 'dfs_certificate_expiry_timestamp_seconds', values: 10000000+0x70}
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
  - name: "troubled masters"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader', values: 1+0x70}
      - {series: 'dfs_master_masters', values: 4+0x70}
      - {series: 'dfs_master_masters_down', values: 1+0x70}
      - {series: 'dfs_master_masters_diverged', values: 2+0x70}
      - {series: 'dfs_master_single_master_peers', values: 1+0x70}
      - {series: 'dfs_master_disk_free_bytes', values: 500000000+0x70}
      - {series: 'dfs_master_safe_mode', values: 1+0x70}
      - {series: 'dfs_master_follower_lag_entries{node="2"}', values: 251+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsMastersDiverged"}', value: 1}
          - {labels: '{alertname="DfsLeaderDiskFull"}', value: 1}
          - {labels: '{alertname="DfsMasterDiskLow"}', value: 1}
          - {labels: '{alertname="DfsMasterDown"}', value: 1}
          - {labels: '{alertname="DfsMasterLagging"}', value: 1}
          - {labels: '{alertname="DfsEvenNumberOfMasters"}', value: 1}
          - {labels: '{alertname="DfsPeersKnowOneMaster"}', value: 1}
          - {labels: '{alertname="DfsSafeMode"}', value: 1}
          - {labels: '{alertname="DfsReplicasNotCounted"}', value: 1}
  - name: "lost chunkservers and disks"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader', values: 1+0x70}
      - {series: 'dfs_master_chunks_missing', values: 0+0x70}
      - {series: 'dfs_master_chunks_waiting', values: 1+0x70}
      - {series: 'dfs_master_chunks_under_replicated', values: 1+0x70}
      - {series: 'dfs_master_chunks_corrupt', values: 1+0x70}
      - {series: 'dfs_master_chunks_in_one_rack', values: 1+0x70}
      - {series: 'dfs_master_chunkservers_writable', values: 1+0x70}
      - {series: 'dfs_master_min_replicas', values: 2+0x70}
      - {series: 'dfs_master_chunkservers{state="away"}', values: 1+0x70}
      - {series: 'dfs_master_chunkserver_partitions', values: 1+0x70}
      - {series: 'dfs_master_slow_disks', values: 1+0x70}
      - {series: 'dfs_chunkserver_disk_failed', values: 1+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsChunksUnreadable"}', value: 1}
          - {labels: '{alertname="DfsChunksUnderReplicated"}', value: 1}
          - {labels: '{alertname="DfsChunksCorrupt"}', value: 1}
          - {labels: '{alertname="DfsChunksInOneRack"}', value: 1}
          - {labels: '{alertname="DfsWritesRefused"}', value: 1}
          - {labels: '{alertname="DfsTooFewChunkservers"}', value: 1}
          - {labels: '{alertname="DfsChunkserverDown"}', value: 1}
          - {labels: '{alertname="DfsChunkserversPartitioned"}', value: 1}
          - {labels: '{alertname="DfsDiskFailed"}', value: 1}
          - {labels: '{alertname="DfsDiskSlow"}', value: 1}
  - name: "85% full, and hourly backups that fail"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader', values: 1+0x70}
      - {series: 'dfs_master_chunks_missing', values: 0+0x70}
      - {series: 'dfs_chunkserver_disk_used_bytes', values: 85+0x70}
      - {series: 'dfs_chunkserver_disk_free_bytes', values: 15+0x70}
      - {series: 'dfs_master_backup_scheduled', values: 1+0x70}
      - {series: 'dfs_master_backup_failed', values: 1+0x70}
      - {series: 'dfs_master_backup_on_master_disk', values: 1+0x70}
      - {series: 'dfs_master_last_backup_timestamp_seconds', values: -7200+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsClusterFillingUp"}', value: 1}
          - {labels: '{alertname="DfsChunkserverFillingUp"}', value: 1}
          - {labels: '{alertname="DfsBackupFailed"}', value: 1}
          - {labels: '{alertname="DfsBackupOverdue"}', value: 1}
          - {labels: '{alertname="DfsBackupOnMasterDisk"}', value: 1}
  - name: "95% full, and never backed up"
    interval: 1m
    input_series:
      - {series: 'dfs_master_leader', values: 1+0x70}
      - {series: 'dfs_master_chunks_missing', values: 0+0x70}
      - {series: 'dfs_chunkserver_disk_used_bytes', values: 95+0x70}
      - {series: 'dfs_chunkserver_disk_free_bytes', values: 5+0x70}
      - {series: 'dfs_master_chunkservers_full', values: 1+0x70}
      - {series: 'dfs_master_backup_scheduled', values: 0+0x70}
      - {series: 'dfs_master_clients_without_group_limit', values: 1+0x70}
      - {series: 'dfs_certificate_expiry_timestamp_seconds', values: 1000000+0x70}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="DfsClusterNearlyFull"}', value: 1}
          - {labels: '{alertname="DfsClusterFillingUp"}', value: 1}
          - {labels: '{alertname="DfsChunkserverFillingUp"}', value: 1}
          - {labels: '{alertname="DfsChunkserverFull"}', value: 1}
          - {labels: '{alertname="DfsNoRecentBackup"}', value: 1}
          - {labels: '{alertname="DfsClientGroupsUnlimited"}', value: 1}
          - {labels: '{alertname="DfsCertificateExpiring"}', value: 1}
