# Alert rules for dfs. alerts_test.yml tests them.
groups:
  # What the leader cannot report.
  - name: dfs-servers
    rules:
      - alert: DfsNoLeader
        expr: absent(dfs_master_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No master is the leader, so clients are waiting."
          description: "Start the masters that are down. Two of three must run and reach each other."
      - alert: DfsFindingsMissing
        expr: dfs_master_leader == 1 unless ignoring (finding) dfs_master_health_finding
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} exports no findings, so most alerts cannot fire."
          description: "Upgrade it, or use the rules of its release. If it is up to date, read its log."
      - alert: DfsMasterDiskLow
        expr: dfs_master_disk_free_bytes < 2 * 1024 ^ 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The master {{ $labels.instance }} has less than 2 GiB of free space."
          description: "Free space on its disk. A master needs 512 MiB."
      - alert: DfsCertificateExpiring
        expr: dfs_certificate_expiry_timestamp_seconds{role!="chunkserver"} - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.role }} certificate of {{ $labels.instance }} expires within 14 days."
          description: "Read that server's log to see why it was not renewed. An HTTPS certificate of your own is yours to renew."
      - alert: DfsMountRecovered
        expr: increase(dfs_fuse_recoveries_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The worker of the mount {{ $labels.instance }} has died within the last hour, and programs may have got EIO."
          description: "Read the mount's log, which has the cause and the files. If the worker was killed, check the machine's memory."
      - alert: DfsTargetDown
        expr: up{job=~"dfs-.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}, so some alerts cannot fire."
          description: "Check the process, its http_listen and the firewall."

  # One rule for each finding of 'dfs admin health'. 'make gen ONLY=alerts' writes the rest of this file.
  - name: dfs-findings
    rules:
      - alert: DfsChunksUnreadable
        expr: max(dfs_master_health_finding{finding="unreadable"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks cannot be read."
          description: "Run 'dfs admin fsck /' to list the files and the chunkservers that hold them."
      - alert: DfsWritesRefused
        expr: max(dfs_master_health_finding{finding="writes-refused"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Too few chunkservers accept data, so writes fail."
          description: "Run 'dfs admin servers'. Start or add a chunkserver, or free space."
      - alert: DfsClusterNearlyFull
        expr: max(dfs_master_health_finding{finding="cluster-nearly-full"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is {{ $value }}% full."
          description: "Delete files or snapshots, or add a chunkserver."
      - alert: DfsLeaderDiskFull
        expr: max(dfs_master_health_finding{finding="leader-full"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The leader's disk is full, so it refuses changes."
          description: "Free space on that disk."
      - alert: DfsMastersDiverged
        expr: max(dfs_master_health_finding{finding="masters-differ"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The masters have different metadata."
          description: "Run 'dfs admin masters' to see which. Restart those that it marks, one at a time."
      - alert: DfsChunkserverDown
        expr: max(dfs_master_health_finding{finding="chunkservers-down"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunkservers are down."
          description: "Run 'dfs admin servers' to see which, and start them."
      - alert: DfsDiskFailed
        expr: max(dfs_master_health_finding{finding="failed-disks"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunkservers have a failed, hung or missing disk."
          description: "Run 'dfs admin disks' to see which and why, and 'dfs admin fsck /' before you replace the disk."
      - alert: DfsChunkserverFull
        expr: max(dfs_master_health_finding{finding="chunkservers-full"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunkservers are full and accept no new data."
          description: "Run 'dfs admin rebalance --plan'."
      - alert: DfsChunkserverFillingUp
        expr: max(dfs_master_health_finding{finding="chunkservers-filling-up"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunkservers are at least 85% full."
          description: "Run 'dfs admin rebalance --plan'."
      - alert: DfsChunkserverOpenFiles
        expr: max(dfs_master_health_finding{finding="open-files"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunkservers have too many open files, and refuse new connections."
          description: "Raise their limit with 'ulimit -n' or LimitNOFILE, and restart them."
      - alert: DfsCertificateRenewalOverdue
        expr: max(dfs_master_health_finding{finding="certificates"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificates of {{ $value }} chunkservers expire within 14 days."
          description: "Run 'dfs admin health' to see which, and read their logs."
      - alert: DfsDiskSlow
        expr: max(dfs_master_health_finding{finding="slow-disks"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} disks are much slower than the others.{{ range query `dfs_master_slow_server_disks > 0` }} {{ .Labels.chunkserver }} {{ .Labels.evidence }}.{{ end }}"
          description: "Read the kernel's log on that machine. Look for other users of the disk, or replace it."
      - alert: DfsLinkSlow
        expr: max(dfs_master_health_finding{finding="slow-links"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A chunkserver's link is slow.{{ range query `dfs_master_slow_link > 0` }} {{ .Labels.chunkserver }}: {{ .Labels.evidence }}.{{ end }}"
          description: "Check the speed and the errors of its network interface, its cable and its switch port. Also check whether the machine swaps."
      - alert: DfsScrubOverdue
        expr: max(dfs_master_health_finding{finding="scrub-overdue"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The scrubbing of {{ $value }} disks is overdue."
          description: "Run 'dfs admin health' to see which. Raise scrub_rate or scrub_interval on their chunkservers."
      - alert: DfsDisksUnencrypted
        expr: max(dfs_master_health_finding{finding="unencrypted-disks"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} disks are not encrypted, although others are or their servers require it."
          description: "Run 'dfs admin disks' to see which. Convert them, or list them in encrypted_dirs if dfs cannot see their encryption."
      - alert: DfsChunkserversPartitioned
        expr: max(dfs_master_health_finding{finding="partitions"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Some chunkservers cannot reach each other."
          description: "Run 'dfs admin health' to see which, and check the network and firewalls between them."
      - alert: DfsTooFewChunkservers
        expr: max(dfs_master_health_finding{finding="too-few-chunkservers"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Fewer than three chunkservers accept data, so new files are under-replicated."
          description: "Run 'dfs admin servers'. Start or add a chunkserver, or free space."
      - alert: DfsClusterFillingUp
        expr: max(dfs_master_health_finding{finding="cluster-filling-up"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is {{ $value }}% full."
          description: "Delete files or snapshots, or add a chunkserver. 'dfs admin report' estimates when it will be full."
      - alert: DfsClassFillingUp
        expr: max(dfs_master_health_finding{finding="class-filling-up"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} classes of chunkservers are at least 85% full."
          description: "Run 'dfs admin report' to see which. Add a chunkserver to it, or let its policies move idle files to another class."
      - alert: DfsChunksOutsideClass
        expr: max(dfs_master_health_finding{finding="outside-class"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks cannot move to their class of chunkservers."
          description: "Run 'dfs admin health' to see which class lacks chunkservers or space. The data is safe where it is."
      - alert: DfsDefaultClassTooSmall
        expr: max(dfs_master_health_finding{finding="default-class"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "All data without a policy moves to the {{ $value }} chunkservers without a class."
          description: "Give them a class, or keep at least three chunkservers in the class default."
      - alert: DfsChunksUnderReplicated
        expr: max(dfs_master_health_finding{finding="under-replicated"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks are under-replicated."
          description: "Run 'dfs admin report' to see the progress of repair. It needs enough chunkservers with free space."
      - alert: DfsFragmentsNotRebuilt
        expr: max(dfs_master_health_finding{finding="not-rebuilt"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} erasure-coded chunks lack a fragment that is not being rebuilt."
          description: "Each needs a chunkserver with free space that has none of its fragments. Run 'dfs admin servers', and restart or add one."
      - alert: DfsChunksInOneRack
        expr: max(dfs_master_health_finding{finding="one-rack"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks have all their replicas, or too many of their fragments, in one rack."
          description: "Check that the other racks have live chunkservers with free space."
      - alert: DfsChunksOnOneMachine
        expr: max(dfs_master_health_finding{finding="one-machine"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks have too many replicas or fragments on one machine."
          description: "Check that the other machines have live chunkservers with free space. 'dfs admin fsck /' lists the files."
      - alert: DfsChunksCorrupt
        expr: max(dfs_master_health_finding{finding="corrupt"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks have a corrupt replica."
          description: "Run 'dfs admin fsck /'. Replace a disk that corrupts data a second time."
      - alert: DfsWritesLost
        expr: max(dfs_master_health_finding{finding="lost-writes"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} files have lost writes in a power failure or a revert."
          description: "Run 'dfs admin losses' to list them. Write them again or check them, and then run 'dfs admin losses --clear'."
      - alert: DfsManualSafeMode
        expr: max(dfs_master_health_finding{finding="manual-safe-mode"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "An administrator has made the cluster refuse changes."
          description: "Run 'dfs admin safemode leave' when the maintenance is over."
      - alert: DfsSafeMode
        expr: max(dfs_master_health_finding{finding="safe-mode"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader is still in safe mode, waiting for chunkservers."
          description: "Run 'dfs admin servers' to see which have not returned."
      - alert: DfsReplicasNotCounted
        expr: max(dfs_master_health_finding{finding="uncounted"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The leader has not counted the replicas yet."
          description: "Read its log, and run 'dfs admin servers'."
      - alert: DfsMasterDown
        expr: max(dfs_master_health_finding{finding="masters-away"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The leader cannot reach another master."
          description: "Run 'dfs admin masters' to see which. Start it, or replace it if its disk is lost."
      - alert: DfsMasterLagging
        expr: max(dfs_master_health_finding{finding="masters-lagging"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A master lags behind the leader."
          description: "Run 'dfs admin masters' to see which, and check its disk and network. Do not stop another master until it has caught up."
      - alert: DfsMasterImpaired
        expr: max(dfs_master_health_finding{finding="masters-impaired"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A master is slow or cut off.{{ range query `dfs_master_impaired > 0` }} {{ .Labels.master }}: {{ .Labels.evidence }}.{{ end }}"
          description: "Check its disk, its network and its firewall. Do not stop another master until it has recovered."
      - alert: DfsMasterDiskNearlyFull
        expr: max(dfs_master_health_finding{finding="masters-full"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disks of {{ $value }} masters are nearly full."
          description: "Run 'dfs admin masters' to see which, and free space there."
      - alert: DfsMetadataLarge
        expr: max(dfs_master_health_finding{finding="large-metadata"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The leader's disk has less free space than twice the size of the metadata."
          description: "Free space on the masters' disks, or enlarge them."
      - alert: DfsAuditLogMissing
        expr: max(dfs_master_health_finding{finding="audit-log"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} masters cannot write their audit log, or have none although another has."
          description: "Run 'dfs admin health' to see which. Set audit_log there, or read the master's own log."
      - alert: DfsEvenNumberOfMasters
        expr: max(dfs_master_health_finding{finding="even-masters"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has {{ $value }} masters, one of which has no vote."
          description: "Finish adding or replacing a master. 'dfs admin health' prints the command."
      - alert: DfsOldProgramsRefused
        expr: max(dfs_master_health_finding{finding="old-programs"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The masters refuse {{ $value }} clients or chunkservers from before release 0.8.0."
          description: "Upgrade and restart them. 'dfs admin health' names them."
      - alert: DfsQuotaNearlyFull
        expr: max(dfs_master_health_finding{finding="quotas"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} directories have used at least 90% of a quota."
          description: "Run 'dfs quota ls' to see which."
      - alert: DfsSnapshotScheduleFailing
        expr: max(dfs_master_health_finding{finding="schedules"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} snapshot schedules keep failing."
          description: "Run 'dfs admin health' to see which, and why."
      - alert: DfsHistoryMissing
        expr: max(dfs_master_health_finding{finding="history-missing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "History has given way or cannot be taken, so removed files may not come back."
          description: "Run 'dfs snapshot history' to see why."
      - alert: DfsHistoryDamaged
        expr: max(dfs_master_health_finding{finding="history-damaged"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks that only history has cannot be read."
          description: "Run 'dfs admin servers', and bring back those that are down. The warning also ends with that history."
      - alert: DfsMirrorLagging
        expr: max(dfs_master_health_finding{finding="mirror-lag"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} mirrors lag behind their sources."
          description: "Run 'dfs mirror status' to see which, and why. Check that their timer runs."
      - alert: DfsMirrorStopped
        expr: max(dfs_master_health_finding{finding="mirror-stopped"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} mirrors are stopped."
          description: "Run 'dfs mirror status' to see which, why, and how to continue."
      - alert: DfsMirrorOutdated
        expr: max(dfs_master_health_finding{finding="mirror-outdated"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} mirrors have outdated entries."
          description: "Run 'dfs mirror status' to see which, and why. Repair or delete them at the source."
      - alert: DfsMirrorSnapshotOld
        expr: max(dfs_master_health_finding{finding="mirror-snapshots"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} snapshots have waited for a mirror in another cluster for more than a week."
          description: "Run 'dfs admin health' to see which. Repair that mirror, or delete them if it has ended."
      - alert: DfsClockWrong
        expr: max(dfs_master_health_finding{finding="clocks"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $value }} machines are off by more than a minute."
          description: "Run 'dfs admin health' to see which, and synchronize them."
      - alert: DfsTimeInDoubt
        expr: max(dfs_master_health_finding{finding="time-in-doubt"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The leader doubts the time, and has paused deletions by age."
          description: "Run 'dfs admin health' to see why."
      - alert: DfsExpiryStopped
        expr: max(dfs_master_health_finding{finding="expiry"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} expiry rules are paused or failing."
          description: "Run 'dfs admin health' to see which, and why."
      - alert: DfsStoragePolicyBlocked
        expr: max(dfs_master_health_finding{finding="policies"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} storage policies cannot be carried out."
          description: "Run 'dfs policy status /' to see which, and why."
      - alert: DfsBackupFailed
        expr: max(dfs_master_health_finding{finding="backup-failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last hourly backup of the metadata failed."
          description: "Check that the leader can write to its backup_dir."
      - alert: DfsBackupOverdue
        expr: max(dfs_master_health_finding{finding="backup-overdue"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The newest hourly backup is more than two hours old."
          description: "Read the leader's log."
      - alert: DfsNoRecentBackup
        expr: max(dfs_master_health_finding{finding="no-backup"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The metadata has no backup from the last 26 hours."
          description: "Set backup_dir on the masters, or run 'dfs admin backup' daily."
      - alert: DfsBackupsUnencrypted
        expr: max(dfs_master_health_finding{finding="backups-unencrypted"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "backup_recipients is set, but {{ $value }} earlier backups are not encrypted."
          description: "Test the private key on a new backup. Then move or delete the files *.backup in each master's backup_dir."
      - alert: DfsBackupOnMasterDisk
        expr: max(dfs_master_health_finding{finding="backup-on-master-disk"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The backups are on the master's own disk, and would be lost with it."
          description: "Mount another disk at backup_dir, preferably from another machine."
      - alert: DfsAccessUnrecorded
        expr: max(dfs_master_health_finding{finding="access-unrecorded"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The chunkservers lack a complete record of who has access, which a restore of the masters needs."
          description: "Start the chunkservers, and read their logs. If the cluster has too many gateway keys, remove some."
      - alert: DfsClientGroupsUnlimited
        expr: max(dfs_master_health_finding{finding="client-groups"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} clients that are limited to some users can still claim any group."
          description: "Run 'dfs admin health', which prints the command that limits them."
