package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"dfs/master/backup"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// RemoteBackupValid is how long a backup that was fetched to another place counts as recent. It
	// allows for a nightly job.
	RemoteBackupValid = 26 * time.Hour
	// lastBackupFile, in the data directory, records when the latest backup was taken from this
	// master.
	lastBackupFile = "last-backup"
)

// backups is the status of this master's backups.
type backups struct {
	mu         sync.Mutex
	latest     backup.Kept // guarded by mu; zero: none is known
	remoteAt   time.Time   // guarded by mu: when a caller last stored a backup elsewhere
	dir        string      // guarded by mu: directory for hourly backups, or ""
	onDataDisk bool        // guarded by mu: dir is on the master's data disk, and the master serves other machines
	failure    error       // guarded by mu: of the last hourly backup
}

// RecordBackup persists the latest backup and the time when one was last stored elsewhere.
func (d *Dir) RecordBackup(k backup.Kept, remoteAt time.Time) error {
	d.backups.mu.Lock()
	defer d.backups.mu.Unlock()
	d.backups.latest, d.backups.remoteAt = k, remoteAt
	return WriteFile(d.path, lastBackupFile, fmt.Appendf(nil, "%d %d\n%d\n", k.Time.Unix(), k.Index, remoteAt.Unix()))
}

// loadBackup reads lastBackupFile, and ignores a damaged one. Earlier releases did not write the
// second line.
func (d *Dir) loadBackup() {
	text, err := os.ReadFile(filepath.Join(d.path, lastBackupFile))
	if err != nil {
		return
	}
	var at, remoteAt int64
	var k backup.Kept
	if n, _ := fmt.Sscanf(string(text), "%d %d\n%d\n", &at, &k.Index, &remoteAt); n >= 2 {
		k.Time = time.Unix(at, 0)
		d.backups.latest, d.backups.remoteAt = k, time.Unix(remoteAt, 0)
	}
}

// RemoteBackupAt returns when a caller last stored a backup elsewhere.
func (d *Dir) RemoteBackupAt() time.Time {
	d.backups.mu.Lock()
	defer d.backups.mu.Unlock()
	return d.backups.remoteAt
}

// SetBackupDir records where the hourly backups go. onDataDisk means that they share the disk of a
// master that serves other machines.
func (d *Dir) SetBackupDir(dir string, onDataDisk bool) {
	d.backups.mu.Lock()
	defer d.backups.mu.Unlock()
	d.backups.dir, d.backups.onDataDisk = dir, onDataDisk
}

// SetBackupFailure records the outcome of the last hourly backup.
func (d *Dir) SetBackupFailure(err error) {
	d.backups.mu.Lock()
	defer d.backups.mu.Unlock()
	d.backups.failure = err
}

// BackupReport returns the backup status for the cluster report.
func (d *Dir) BackupReport() *dfsv1.BackupReport {
	b := &d.backups
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &dfsv1.BackupReport{Dir: b.dir, Beside: b.onDataDisk && time.Since(b.remoteAt) > RemoteBackupValid}
	if b.latest.Index > 0 {
		r.MadeAtNs = b.latest.Time.UnixNano()
	}
	if b.failure != nil {
		r.Failure = b.failure.Error()
	}
	return r
}
