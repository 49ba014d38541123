package master

import (
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// masterDownAfter is how long the leader waits for another master before Risks counts it as down.
const masterDownAfter = 3 * time.Second

// Risks are the leader's counts of conditions that endanger data or availability.
type Risks struct {
	Masters, MastersDown, MastersDiverged int
	// Writable chunkservers accept new data. Full ones are live and have no free space.
	Writable, Full int
	MinReplicas    int // the setting min_replicas
	SlowDisks      int
	Partitions     int   // pairs of chunkservers that cannot reach each other
	OneRack        int64 // chunks with all replicas in one rack
	// QuotasNearlyFull counts the directories that have used 90 % of a limit.
	QuotasNearlyFull int64
	// SnapshotSchedulesFailing counts the schedules that have failed several times in a row.
	SnapshotSchedulesFailing int64
	// AnyGroupClients are limited to some users, but not to those users' groups.
	AnyGroupClients int
	// The state of the hourly backups: backup_dir is set, the last attempt failed, the directory is
	// on the master's own disk.
	BackupScheduled, BackupFailed, BackupOnMasterDisk bool
}

func risksOf(report *dfsv1.ClusterReportReply, masters []*dfsv1.ListMastersReply_Master) Risks {
	backup := report.GetBackup()
	r := Risks{
		MinReplicas: int(report.GetMinReplicas()), Partitions: len(report.GetApart()), OneRack: report.GetOneRack(),
		AnyGroupClients: len(report.GetAnyGroup()), QuotasNearlyFull: report.GetQuotasNearlyFull(),
		SnapshotSchedulesFailing: report.GetSnapshots().GetFailingRules(),
		BackupScheduled:          backup.GetDir() != "", BackupFailed: backup.GetFailure() != "", BackupOnMasterDisk: backup.GetBeside(),
	}
	for _, s := range report.GetServers() {
		if s.GetState() != "live" {
			continue
		}
		r.SlowDisks += len(s.GetSlowDisks())
		switch {
		case !s.GetReadOnly() && !s.GetDraining():
			r.Writable++
		case s.GetReadOnly() && (s.GetFailedDisks() == 0 || s.GetCapacityBytes() > 0): // not if all its disks have failed
			r.Full++
		}
	}
	r.Masters = len(masters)
	for _, m := range masters {
		if silent := m.GetSilentMs(); !m.GetLeads() && (silent < 0 || silent > masterDownAfter.Milliseconds()) {
			r.MastersDown++
		}
		if m.GetDiffers() {
			r.MastersDiverged++
		}
	}
	return r
}
