package health

// This file has the one table of what can be wrong with a cluster. `dfs admin health`, the leader's
// metric dfs_master_health_finding and the rules in monitoring/alerts.yml all come from it. After a
// change, run `make gen ONLY=alerts`.

// Finding is a kind of problem.
type Finding struct {
	Name   string // in --json, for --ignore, and as the metric's label
	Status Status

	Alert string // the name of its Prometheus rule
	For   string // how long it must last before the rule fires
	// Summary and Remedy are the rule's annotations. $value is the metric, which is Verdict.Extent.
	Summary, Remedy string
}

// finding is an index into Findings.
type finding int

const (
	chunksUnreadable finding = iota
	writesRefused
	clusterNearlyFull
	leaderFull
	mastersDiffer

	serversDown
	disksFailed
	serversFull
	serversFillingUp
	fewDescriptors
	certificatesOverdue
	disksSlow
	linksSlow
	scrubsOverdue
	disksUnencrypted
	serversApart
	tooFewServers
	clusterFillingUp
	classFillingUp
	outsideClass
	smallDefaultClass
	underReplicated
	notRebuilt
	inOneRack
	onOneMachine
	chunksCorrupt
	writesLost

	manualSafeMode
	safeMode
	uncounted
	mastersAway
	mastersLagging
	mastersImpaired
	mastersFull
	metadataLarge
	auditLogMissing
	evenMasters
	oldPrograms

	quotasNearlyFull
	schedulesFailing
	historyMissing
	historyDamaged
	mirrorsLagging
	mirrorsStopped
	mirrorsOutdated
	mirrorSnapshotsOld
	clocksWrong
	timeInDoubt
	expiryStopped
	policiesBlocked
	backupFailed
	backupOverdue
	noBackup
	backupsUnencrypted
	backupBeside
	accessUnrecorded
	groupsUnlimited
)

// Findings returns every kind of problem that Judge reports.
func Findings() []Finding {
	return []Finding{
		chunksUnreadable: {
			"unreadable", Critical, "DfsChunksUnreadable", "1m",
			"{{ $value }} chunks cannot be read.",
			"Run 'dfs admin fsck /' to list the files and the chunkservers that hold them.",
		},
		writesRefused: {
			"writes-refused", Critical, "DfsWritesRefused", "2m",
			"Too few chunkservers accept data, so writes fail.",
			"Run 'dfs admin servers'. Start or add a chunkserver, or free space.",
		},
		clusterNearlyFull: {
			"cluster-nearly-full", Critical, "DfsClusterNearlyFull", "5m",
			"The cluster is {{ $value }}% full.",
			"Delete files or snapshots, or add a chunkserver.",
		},
		leaderFull: {
			"leader-full", Critical, "DfsLeaderDiskFull", "1m",
			"The leader's disk is full, so it refuses changes.",
			"Free space on that disk.",
		},
		mastersDiffer: {
			"masters-differ", Critical, "DfsMastersDiverged", "1m",
			"The masters have different metadata.",
			"Run 'dfs admin masters' to see which. Restart those that it marks, one at a time.",
		},

		serversDown: {
			"chunkservers-down", Warning, "DfsChunkserverDown", "2m",
			"{{ $value }} chunkservers are down.",
			"Run 'dfs admin servers' to see which, and start them.",
		},
		disksFailed: {
			"failed-disks", Warning, "DfsDiskFailed", "1m",
			"{{ $value }} chunkservers have a failed, hung or missing disk.",
			"Run 'dfs admin disks' to see which and why, and 'dfs admin fsck /' before you replace the disk.",
		},
		serversFull: {
			"chunkservers-full", Warning, "DfsChunkserverFull", "5m",
			"{{ $value }} chunkservers are full and accept no new data.",
			"Run 'dfs admin rebalance --plan'.",
		},
		fewDescriptors: {
			"open-files", Warning, "DfsChunkserverOpenFiles", "1m",
			"{{ $value }} chunkservers have too many open files, and refuse new connections.",
			"Raise their limit with 'ulimit -n' or LimitNOFILE, and restart them.",
		},
		serversFillingUp: {
			"chunkservers-filling-up", Warning, "DfsChunkserverFillingUp", "15m",
			"{{ $value }} chunkservers are at least 85% full.",
			"Run 'dfs admin rebalance --plan'.",
		},
		certificatesOverdue: {
			"certificates", Warning, "DfsCertificateRenewalOverdue", "1h",
			"The certificates of {{ $value }} chunkservers expire within 14 days.",
			"Run 'dfs admin health' to see which, and read their logs.",
		},
		disksSlow: {
			"slow-disks", Warning, "DfsDiskSlow", "10m",
			"{{ $value }} disks are much slower than the others." +
				"{{ range query `dfs_master_slow_server_disks > 0` }} {{ .Labels.chunkserver }} {{ .Labels.evidence }}.{{ end }}",
			"Read the kernel's log on that machine. Look for other users of the disk, or replace it.",
		},
		linksSlow: {
			"slow-links", Warning, "DfsLinkSlow", "10m",
			"A chunkserver's link is slow.{{ range query `dfs_master_slow_link > 0` }} {{ .Labels.chunkserver }}: {{ .Labels.evidence }}.{{ end }}",
			"Check the speed and the errors of its network interface, its cable and its switch port. Also check whether the machine swaps.",
		},
		scrubsOverdue: {
			"scrub-overdue", Warning, "DfsScrubOverdue", "1h",
			"The scrubbing of {{ $value }} disks is overdue.",
			"Run 'dfs admin health' to see which. Raise scrub_rate or scrub_interval on their chunkservers.",
		},
		disksUnencrypted: {
			"unencrypted-disks", Warning, "DfsDisksUnencrypted", "1h",
			"{{ $value }} disks are not encrypted, although others are or their servers require it.",
			"Run 'dfs admin disks' to see which. Convert them, or list them in encrypted_dirs if dfs cannot see their encryption.",
		},
		serversApart: {
			"partitions", Warning, "DfsChunkserversPartitioned", "2m",
			"Some chunkservers cannot reach each other.",
			"Run 'dfs admin health' to see which, and check the network and firewalls between them.",
		},
		tooFewServers: {
			"too-few-chunkservers", Warning, "DfsTooFewChunkservers", "10m",
			"Fewer than three chunkservers accept data, so new files are under-replicated.",
			"Run 'dfs admin servers'. Start or add a chunkserver, or free space.",
		},
		clusterFillingUp: {
			"cluster-filling-up", Warning, "DfsClusterFillingUp", "15m",
			"The cluster is {{ $value }}% full.",
			"Delete files or snapshots, or add a chunkserver. 'dfs admin report' estimates when it will be full.",
		},
		classFillingUp: {
			"class-filling-up", Warning, "DfsClassFillingUp", "15m",
			"{{ $value }} classes of chunkservers are at least 85% full.",
			"Run 'dfs admin report' to see which. Add a chunkserver to it, or let its policies move idle files to another class.",
		},
		outsideClass: {
			"outside-class", Warning, "DfsChunksOutsideClass", "1h",
			"{{ $value }} chunks cannot move to their class of chunkservers.",
			"Run 'dfs admin health' to see which class lacks chunkservers or space. The data is safe where it is.",
		},
		smallDefaultClass: {
			"default-class", Warning, "DfsDefaultClassTooSmall", "15m",
			"All data without a policy moves to the {{ $value }} chunkservers without a class.",
			"Give them a class, or keep at least three chunkservers in the class default.",
		},
		underReplicated: {
			"under-replicated", Warning, "DfsChunksUnderReplicated", "30m",
			"{{ $value }} chunks are under-replicated.",
			"Run 'dfs admin report' to see the progress of repair. It needs enough chunkservers with free space.",
		},
		notRebuilt: {
			"not-rebuilt", Warning, "DfsFragmentsNotRebuilt", "10m",
			"{{ $value }} erasure-coded chunks lack a fragment that is not being rebuilt.",
			"Each needs a chunkserver with free space that has none of its fragments. Run 'dfs admin servers', and restart or add one.",
		},
		inOneRack: {
			"one-rack", Warning, "DfsChunksInOneRack", "1h",
			"{{ $value }} chunks have all their replicas, or too many of their fragments, in one rack.",
			"Check that the other racks have live chunkservers with free space.",
		},
		onOneMachine: {
			"one-machine", Warning, "DfsChunksOnOneMachine", "1h",
			"{{ $value }} chunks have too many replicas or fragments on one machine.",
			"Check that the other machines have live chunkservers with free space. 'dfs admin fsck /' lists the files.",
		},
		chunksCorrupt: {
			"corrupt", Warning, "DfsChunksCorrupt", "5m",
			"{{ $value }} chunks have a corrupt replica.",
			"Run 'dfs admin fsck /'. Replace a disk that corrupts data a second time.",
		},
		writesLost: {
			"lost-writes", Warning, "DfsWritesLost", "1m",
			"{{ $value }} files have lost writes in a power failure or a revert.",
			"Run 'dfs admin losses' to list them. Write them again or check them, and then run 'dfs admin losses --clear'.",
		},

		manualSafeMode: {
			"manual-safe-mode", Warning, "DfsManualSafeMode", "15m",
			"An administrator has made the cluster refuse changes.",
			"Run 'dfs admin safemode leave' when the maintenance is over.",
		},
		safeMode: {
			"safe-mode", Warning, "DfsSafeMode", "5m",
			"The leader is still in safe mode, waiting for chunkservers.",
			"Run 'dfs admin servers' to see which have not returned.",
		},
		uncounted: {
			"uncounted", Warning, "DfsReplicasNotCounted", "15m",
			"The leader has not counted the replicas yet.",
			"Read its log, and run 'dfs admin servers'.",
		},
		mastersAway: {
			"masters-away", Warning, "DfsMasterDown", "2m",
			"The leader cannot reach another master.",
			"Run 'dfs admin masters' to see which. Start it, or replace it if its disk is lost.",
		},
		mastersLagging: {
			"masters-lagging", Warning, "DfsMasterLagging", "10m",
			"A master lags behind the leader.",
			"Run 'dfs admin masters' to see which, and check its disk and network. Do not stop another master until it has caught up.",
		},
		mastersImpaired: {
			"masters-impaired", Warning, "DfsMasterImpaired", "5m",
			"A master is slow or cut off.{{ range query `dfs_master_impaired > 0` }} {{ .Labels.master }}: {{ .Labels.evidence }}.{{ end }}",
			"Check its disk, its network and its firewall. Do not stop another master until it has recovered.",
		},
		mastersFull: {
			"masters-full", Warning, "DfsMasterDiskNearlyFull", "1m",
			"The disks of {{ $value }} masters are nearly full.",
			"Run 'dfs admin masters' to see which, and free space there.",
		},
		metadataLarge: {
			"large-metadata", Warning, "DfsMetadataLarge", "15m",
			"The leader's disk has less free space than twice the size of the metadata.",
			"Free space on the masters' disks, or enlarge them.",
		},
		auditLogMissing: {
			"audit-log", Warning, "DfsAuditLogMissing", "15m",
			"{{ $value }} masters cannot write their audit log, or have none although another has.",
			"Run 'dfs admin health' to see which. Set audit_log there, or read the master's own log.",
		},
		evenMasters: {
			"even-masters", Warning, "DfsEvenNumberOfMasters", "1h",
			"The cluster has {{ $value }} masters, one of which has no vote.",
			"Finish adding or replacing a master. 'dfs admin health' prints the command.",
		},
		oldPrograms: {
			"old-programs", Warning, "DfsOldProgramsRefused", "5m",
			"The masters refuse {{ $value }} clients or chunkservers from before release 0.8.0.",
			"Upgrade and restart them. 'dfs admin health' names them.",
		},

		quotasNearlyFull: {
			"quotas", Warning, "DfsQuotaNearlyFull", "5m",
			"{{ $value }} directories have used at least 90% of a quota.",
			"Run 'dfs quota ls' to see which.",
		},
		schedulesFailing: {
			"schedules", Warning, "DfsSnapshotScheduleFailing", "5m",
			"{{ $value }} snapshot schedules keep failing.",
			"Run 'dfs admin health' to see which, and why.",
		},
		historyMissing: {
			"history-missing", Warning, "DfsHistoryMissing", "5m",
			"History has given way or cannot be taken, so removed files may not come back.",
			"Run 'dfs snapshot history' to see why.",
		},
		historyDamaged: {
			"history-damaged", Warning, "DfsHistoryDamaged", "15m",
			"{{ $value }} chunks that only history has cannot be read.",
			"Run 'dfs admin servers', and bring back those that are down. The warning also ends with that history.",
		},
		mirrorsLagging: {
			"mirror-lag", Warning, "DfsMirrorLagging", "5m",
			"{{ $value }} mirrors lag behind their sources.",
			"Run 'dfs mirror status' to see which, and why. Check that their timer runs.",
		},
		mirrorsStopped: {
			"mirror-stopped", Warning, "DfsMirrorStopped", "5m",
			"{{ $value }} mirrors are stopped.",
			"Run 'dfs mirror status' to see which, why, and how to continue.",
		},
		mirrorsOutdated: {
			"mirror-outdated", Warning, "DfsMirrorOutdated", "5m",
			"{{ $value }} mirrors have outdated entries.",
			"Run 'dfs mirror status' to see which, and why. Repair or delete them at the source.",
		},
		mirrorSnapshotsOld: {
			"mirror-snapshots", Warning, "DfsMirrorSnapshotOld", "1h",
			"{{ $value }} snapshots have waited for a mirror in another cluster for more than a week.",
			"Run 'dfs admin health' to see which. Repair that mirror, or delete them if it has ended.",
		},
		clocksWrong: {
			"clocks", Warning, "DfsClockWrong", "5m",
			"The clocks of {{ $value }} machines are off by more than a minute.",
			"Run 'dfs admin health' to see which, and synchronize them.",
		},
		timeInDoubt: {
			"time-in-doubt", Warning, "DfsTimeInDoubt", "15m",
			"The leader doubts the time, and has paused deletions by age.",
			"Run 'dfs admin health' to see why.",
		},
		expiryStopped: {
			"expiry", Warning, "DfsExpiryStopped", "5m",
			"{{ $value }} expiry rules are paused or failing.",
			"Run 'dfs admin health' to see which, and why.",
		},
		policiesBlocked: {
			"policies", Warning, "DfsStoragePolicyBlocked", "1h",
			"{{ $value }} storage policies cannot be carried out.",
			"Run 'dfs policy status /' to see which, and why.",
		},
		backupFailed: {
			"backup-failed", Warning, "DfsBackupFailed", "5m",
			"The last hourly backup of the metadata failed.",
			"Check that the leader can write to its backup_dir.",
		},
		backupOverdue: {
			"backup-overdue", Warning, "DfsBackupOverdue", "5m",
			"The newest hourly backup is more than two hours old.",
			"Read the leader's log.",
		},
		noBackup: {
			"no-backup", Warning, "DfsNoRecentBackup", "5m",
			"The metadata has no backup from the last 26 hours.",
			"Set backup_dir on the masters, or run 'dfs admin backup' daily.",
		},
		backupsUnencrypted: {
			"backups-unencrypted", Warning, "DfsBackupsUnencrypted", "1h",
			"backup_recipients is set, but {{ $value }} earlier backups are not encrypted.",
			"Test the private key on a new backup. Then move or delete the files *.backup in each master's backup_dir.",
		},
		backupBeside: {
			"backup-on-master-disk", Warning, "DfsBackupOnMasterDisk", "1h",
			"The backups are on the master's own disk, and would be lost with it.",
			"Mount another disk at backup_dir, preferably from another machine.",
		},
		accessUnrecorded: {
			"access-unrecorded", Warning, "DfsAccessUnrecorded", "5m",
			"The chunkservers lack a complete record of who has access, which a restore of the masters needs.",
			"Start the chunkservers, and read their logs. If the cluster has too many gateway keys, remove some.",
		},
		groupsUnlimited: {
			"client-groups", Warning, "DfsClientGroupsUnlimited", "1h",
			"{{ $value }} clients that are limited to some users can still claim any group.",
			"Run 'dfs admin health', which prints the command that limits them.",
		},
	}
}
