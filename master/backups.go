package master

import (
	"context"
	"errors"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/internal/service/admin"
)

// KeepBackups writes a backup to dir every hour until Close. It retains the last 24, and one a day
// for four weeks, and removes only files that it created. Call it after Start. Failures are logged
// and appear in the cluster report.
func (m *Master) KeepBackups(dir string) {
	m.dir.SetBackupDir(dir, false)
	m.wg.Go(func() {
		wait := time.NewTimer(admin.BackupCheckEvery)
		defer wait.Stop()
		for {
			m.dir.SetBackupDir(dir, !rpc.IsLoopback(m.cfg.Listen) && admin.SameDisk(m.cfg.Dir, dir)) // may block on the disk
			select {
			case <-wait.C:
			case <-m.ctx.Done():
				return
			}
			next, err := m.backupIfDue(m.ctx, dir)
			if m.ctx.Err() != nil {
				return
			}
			m.dir.SetBackupFailure(err)
			if err != nil {
				m.log.Error("cannot back up this master", "dir", dir, "error", err)
			}
			wait.Reset(next)
		}
	})
}

// backupIfDue has the leader write a backup if one is due. It returns how long to wait before the
// next check.
func (m *Master) backupIfDue(ctx context.Context, dir string) (next time.Duration, err error) {
	l, err := m.lead()
	if errors.Is(err, dfserr.ErrNotLeader) {
		return admin.BackupCheckEvery, nil // only the leader writes backups
	}
	if err != nil {
		return admin.BackupRetry, err
	}
	return l.admin.BackupIfDue(ctx, dir)
}
