package client

import (
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dirreport"
	dfsv1 "dfs/proto/dfs/v1"
)

// ServerReport describes one chunkserver in a ClusterReport. Its disks are in ClusterReport.Disks,
// so that a ServerReport can be compared with ==.
type ServerReport struct {
	Server               ServerID
	Addr, Rack           string
	State                string // "live", "away" (heartbeats are overdue) or "dead"
	Capacity, Used, Free int64  // bytes
	Chunks               int64
	LastHeartbeat        time.Duration // time since the last heartbeat
	Software             string
	ReadOnly             bool
	FailedDisks          int
	Draining             bool
	ChunksLeft           int64     // if draining: chunks that still have a replica there; -1 if not counted yet
	BytesLeft            int64     // if draining: approximate size of those replicas
	Load                 *Load     // nil if it is not live, or its release reports no metrics
	CertificateEnds      time.Time // zero if it has no certificate, or does not report it
	Class                string    // DefaultClass if it has been given none
	Refusal              string    // if it is not live because its release is too old: what the leader has told it
	SlowLink             string    // if its link is slow: how it compares with the other links
	InodesPercent        int       // the highest share of used inodes among its disks whose blocks are less scarce
	UnencryptedDisks     int       // those of its disks that take no new data, because it requires encryption
	ShortOfDescriptors   bool      // it has too many open files, and refuses new connections
}

// SlowDisk is a disk whose latency is much higher than that of the others in the cluster.
type SlowDisk struct {
	Server ServerID
	Dir    string
	Takes  time.Duration // latency of a small synced write
	// Evidence compares it with the other disks, as of when it became slow. It is empty if the
	// leader runs release 0.5.0.
	Evidence string
}

// ClusterReport is the state of the cluster as the leader sees it.
type ClusterReport struct {
	ClusterID                         ClusterID
	Leader                            string // address
	SafeMode                          bool
	ManualSafeMode                    bool // an administrator has made the leader refuse changes
	Totals                            FSStats
	Servers                           []ServerReport
	UnderReplicated, Missing, Corrupt int64 // chunks
	OneRack                           int64 // chunks with enough replicas, but all in one of several racks
	PendingDeletion                   int64 // chunks
	RepairsRunning                    int64
	RepairsScanned                    bool             // the counts are from a scan that finished after the last change
	RepairsCounted                    bool             // the counts are from some scan; false just after the leader's start
	Waiting                           int64            // chunks with no good replica while chunkservers are away that may return
	LostInHistory                     int64            // unreadable chunks that only history has; the other counts leave them out
	MinReplicas                       int              // replicas that a write requires; 0 if the leader does not report it
	Rebalance                         *RebalanceReport // nil if the leader has started none since its own start
	Refuses                           string           // why the leader accepts only deletions; empty if it accepts all changes
	Index                             Index
	Backup                            *BackupReport // nil if the leader's release makes no backups
	SlowDisks                         []SlowDisk
	Apart                             [][2]ServerID // pairs of working chunkservers that cannot reach each other
	AnyGroup                          []Member      // clients that are limited to some users, but may claim any group
	Load                              *ClusterLoad  // nil if the leader's release reports no metrics
	Moves                             Moves
	UsedByDay                         []DayUsed                 // one per day of operation, up to 400, oldest first; see Growth
	Disks                             map[ServerID][]DiskReport // each chunkserver's disks, as it last reported them
	Directories                       map[ServerID][]Directory  // and its other directories
	// MetadataBytes is the approximate size of the leader's metadata, and MetadataFree is the free
	// space on its disk. Both are 0 if the leader's release does not report them.
	MetadataBytes, MetadataFree int64
	// FilesWithLosses is the number of files that Admin.Losses lists.
	FilesWithLosses int64
	// QuotasNearlyFull is the number of directories that have used 90 % of a limit. FullestQuotas
	// has the fullest of them, in that order, if the client is an administrator or a monitor.
	QuotasNearlyFull int64
	FullestQuotas    []Quota

	ClientVersions []ClientVersion // only for administrators and monitors
	// RefusedClients names a client for each machine from which the leader has refused a release
	// before 0.8.0 in the last ten minutes. Only administrators and monitors get the real names.
	RefusedClients []string

	Level int // the apply level

	Snapshots *SnapshotReport // nil if the cluster has no snapshots and no schedules
	Mirrors   MirrorReport

	// ExpiryRulesStopped is the number of expiry rules that are paused or have failed.
	// StoppedExpiryRules has some of them, if the client is an administrator or a monitor.
	ExpiryRulesStopped int64
	StoppedExpiryRules []ExpiryRule

	// WrongClocks has the machines whose clocks differ from the cluster's time, and how far each is
	// ahead. TimeDoubt says why the leader does not delete by age; it is empty if the leader does.
	WrongClocks map[string]time.Duration
	TimeDoubt   string
	// TrashDelay is how much longer than the trash interval a checkpoint stays at present, because
	// the downtime of a cluster's only machine does not count.
	TrashDelay time.Duration

	Classes  []ClassReport // the default class first, and the others by name; nil if the leader's release has no classes
	Coding   CodingReport
	Policies PolicyReport

	Margin        *Margin // the least of all chunks; nil if the leader has counted none, or does not report it
	SharedMachine int64   // chunks with too many replicas or fragments on one of several machines
}

// ClientVersion describes the connected clients that run one version of dfs.
type ClientVersion struct {
	// Software is empty for release 0.5.0 and earlier, and for sessions from before apply level 21.
	Software string   `json:"version"`
	Sessions int64    `json:"sessions"`
	Examples []string `json:"examples"` // the Config.Name of the oldest ones
}

// BackupReport describes the state of the metadata backups.
type BackupReport struct {
	Made    time.Time `json:"made,omitzero"`     // time of the latest known backup; zero if there is none
	Dir     string    `json:"dir"`               // destination of the hourly backups; empty if there is none
	Failure string    `json:"failure,omitempty"` // why the last hourly backup failed; empty if it did not
	// Beside warns that Dir is on the master's own disk, that no backup has been taken elsewhere
	// for a day, and that other machines rely on this master.
	Beside bool `json:"on_masters_disk,omitempty"`
	// Unencrypted counts the plain backups in Dir, if the setting backup_recipients has keys.
	Unencrypted int64 `json:"unencrypted,omitempty"`
	// AccessFailure says why a restore could undo a revocation or end valid keys. It is empty if
	// the chunkservers have a complete record of who has access.
	AccessFailure string `json:"access_failure,omitempty"`
}

// ClusterReport returns the state of the cluster.
func (a Admin) ClusterReport(ctx context.Context) (*ClusterReport, error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.ClusterReport, &dfsv1.ClusterReportRequest{})
	if err != nil {
		return nil, err
	}
	return ReportFrom(r)
}

// ReportFrom is ClusterReport for a process that embeds the leader, and so has its reply already.
func ReportFrom(r *dfsv1.ClusterReportReply) (*ClusterReport, error) {
	out := &ClusterReport{
		ClusterID: dfs.ClusterID(r.GetClusterId()), Leader: r.GetLeader(), SafeMode: r.GetSafeMode(), Totals: statsOf(r.GetTotals()),
		ManualSafeMode: r.GetManualSafeMode(), Level: int(r.GetTotals().GetLevel()),
		UnderReplicated: r.GetUnderReplicated(), Missing: r.GetMissing(), Corrupt: r.GetCorrupt(), LostInHistory: r.GetLostInHistory(),
		OneRack: r.GetOneRack(), PendingDeletion: r.GetPendingDeletion(),
		RepairsRunning: r.GetRepairsRunning(), RepairsScanned: r.GetRepairsScanned(), Index: dfs.Index(r.GetIndex()),
		RepairsCounted: r.GetRepairsCounted() || r.GetRepairsScanned(), Waiting: r.GetWaiting(), MinReplicas: int(r.GetMinReplicas()), Refuses: r.GetRefuses(),
	}
	out.MetadataBytes, out.MetadataFree = r.GetMetadataBytes(), r.GetMetadataFreeBytes()
	out.QuotasNearlyFull, out.FullestQuotas = r.GetQuotasNearlyFull(), quotasOf(r.GetFullestQuotas())
	out.FilesWithLosses = r.GetFilesWithLosses()
	out.WrongClocks, out.TimeDoubt = map[string]time.Duration{}, r.GetClocks().GetDoubt()
	out.TrashDelay = time.Duration(r.GetClocks().GetTrashDelayNs())
	for _, c := range r.GetClocks().GetWrong() {
		out.WrongClocks[c.GetMachine()] = time.Duration(c.GetAheadNs())
	}
	out.Snapshots = snapshotReportOf(r.GetSnapshots())
	out.Mirrors = mirrorReportOf(r.GetMirrors())
	out.ExpiryRulesStopped, out.StoppedExpiryRules = r.GetExpiry().GetStopped(), expiryRulesOf(r.GetExpiry().GetExamples())
	out.Classes, out.Coding, out.Policies = classReportsOf(r.GetClasses()), codingReportOf(r.GetCoding()), policyReportOf(r.GetPolicies())
	out.Margin, out.SharedMachine = marginOf(r.GetMargin()), r.GetSharedMachine()
	out.Load, out.Moves = clusterLoadOf(r.GetLoad()), movesOf(r.GetMoves())
	out.RefusedClients = r.GetRefusedClients()
	for _, c := range r.GetClientVersions() {
		out.ClientVersions = append(out.ClientVersions, ClientVersion{Software: c.GetSoftware(), Sessions: c.GetSessions(), Examples: c.GetExamples()})
	}
	for _, d := range r.GetUsedByDay() {
		out.UsedByDay = append(out.UsedByDay, DayUsed{At: time.Unix(0, d.GetAtNs()), Used: d.GetUsedBytes()})
	}
	if b := r.GetBackup(); b != nil {
		out.Backup = &BackupReport{Dir: b.GetDir(), Failure: b.GetFailure(), Beside: b.GetBeside(), Unencrypted: b.GetUnencrypted()}
		out.Backup.AccessFailure = b.GetAccessFailure()
		if b.GetMadeAtNs() > 0 {
			out.Backup.Made = time.Unix(0, b.GetMadeAtNs())
		}
	}
	if b := r.GetRebalance(); b != nil {
		out.Rebalance = &RebalanceReport{Running: b.GetRunning(), Moved: b.GetMoved(), Left: b.GetLeft()}
	}
	for _, p := range r.GetApart() {
		out.Apart = append(out.Apart, [2]dfs.ServerID{dfs.ServerID(p.GetServer()), dfs.ServerID(p.GetOther())})
	}
	for _, m := range r.GetAnyGroup() {
		users, err := usersOf(m.GetUsers())
		if err != nil {
			return nil, err
		}
		out.AnyGroup = append(out.AnyGroup, Member{Role: "client", Name: m.GetName(), Users: users})
	}
	out.Disks, out.Directories = map[dfs.ServerID][]DiskReport{}, map[dfs.ServerID][]Directory{}
	for _, s := range r.GetServers() {
		out.Disks[dfs.ServerID(s.GetServer())] = disksOf(s.GetDisks())
		out.Directories[dfs.ServerID(s.GetServer())] = dirreport.Directories(s.GetDirectories())
		for _, d := range s.GetSlowDisks() {
			out.SlowDisks = append(out.SlowDisks, SlowDisk{
				Server: dfs.ServerID(s.GetServer()), Dir: d.GetDir(), Takes: time.Duration(d.GetTakesUs()) * time.Microsecond, Evidence: d.GetEvidence(),
			})
		}
		inodesPercent, unencrypted := 0, 0
		for _, d := range s.GetDisks() {
			inodesPercent = max(inodesPercent, int(d.GetInodesPercent()))
			if DiskFault(d.GetFault()) == dfs.DiskUnencrypted {
				unencrypted++
			}
		}
		out.Servers = append(out.Servers, ServerReport{
			Server: dfs.ServerID(s.GetServer()), Addr: s.GetAddr(), Rack: s.GetRack(), Class: dfs.ClassName(s.GetClass()), State: s.GetState(),
			Capacity: s.GetCapacityBytes(), Used: s.GetUsedBytes(), Free: s.GetFreeBytes(), Chunks: s.GetChunks(),
			LastHeartbeat: time.Duration(s.GetLastHeartbeatMsAgo()) * time.Millisecond, Software: s.GetVersion(), ReadOnly: s.GetReadOnly(),
			FailedDisks: int(s.GetFailedDisks()), Draining: s.GetDraining(), ChunksLeft: s.GetChunksLeft(), Refusal: s.GetRefusal(),
			BytesLeft: s.GetBytesLeft(), Load: serverLoadOf(s.GetLoad()), CertificateEnds: timeOrZero(s.GetCertificateEndsNs()), SlowLink: s.GetSlowLink(),
			InodesPercent: inodesPercent, UnencryptedDisks: unencrypted, ShortOfDescriptors: s.GetLoad().GetShortOfDescriptors(),
		})
	}
	return out, nil
}

// RebalanceReport describes the progress of the latest rebalancing.
type RebalanceReport struct {
	Running bool  `json:"running"`
	Moved   int64 `json:"moved"` // replicas
	Left    int64 `json:"left"`
}
