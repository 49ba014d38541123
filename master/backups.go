package master

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master/backup"
	"dfs/master/chans"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	backupPart = 256 << 10 // bytes of a backup in one message
	// backupSendTimeout is how long the receiver of a backup may stall. During a backup the store
	// must retain the old versions of everything that changes.
	backupSendTimeout = time.Minute
)

// Backup streams a backup of the current state, or records that the caller has stored one.
func (s masterService) Backup(r *dfsv1.BackupRequest, stream grpc.ServerStreamingServer[dfsv1.BackupReply]) error {
	l, err := s.lead()
	if err != nil {
		return err
	}
	if r.GetStored() != 0 {
		now := time.Now()
		return s.dir.RecordBackup(backup.Kept{Index: dfs.Index(r.GetStored()), Time: now}, now)
	}
	return l.sendBackup(stream)
}

func (l *leader) sendBackup(stream grpc.ServerStreamingServer[dfsv1.BackupReply]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	taken, done := make(chan struct{}, 1), make(chan error, 1)
	l.background(func(context.Context) { done <- l.writeBackup(ctx, backupSender{stream, taken}) })
	timeout := time.NewTimer(backupSendTimeout)
	defer timeout.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-taken:
			timeout.Reset(backupSendTimeout)
		case <-timeout.C:
			return dfserr.Errorf(dfserr.ErrUnavailable, "backup: nothing of it was taken for %v", backupSendTimeout)
		case <-l.ctx.Done():
			return dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", l.addr)
		}
	}
}

// backupSender is a Writer that sends to a Backup stream.
type backupSender struct {
	stream grpc.ServerStreamingServer[dfsv1.BackupReply]
	sent   chan struct{} // signaled after each message
}

func (s backupSender) Write(p []byte) (int, error) {
	for at := 0; at < len(p); {
		part := p[at:min(len(p), at+backupPart)]
		if err := s.stream.Send(&dfsv1.BackupReply{Data: part}); err != nil {
			return at, err
		}
		at += len(part)
		chans.Poke(s.sent)
	}
	return len(p), nil
}

// writeBackup writes a backup of everything that was acknowledged before the call. The master keeps
// serving meanwhile.
func (l *leader) writeBackup(ctx context.Context, w io.Writer) error {
	index, err := l.pinState(ctx)
	if err != nil {
		return err
	}
	defer l.db.Unpin(index)
	return backup.Write(w, l.backupHeader(index), func(w io.Writer) error { return l.db.WriteSnapshot(ctx, index, w) })
}

// pinState pins the state with everything that was acknowledged before the call.
func (l *leader) pinState(ctx context.Context) (dfs.Index, error) {
	if _, err := l.node.ReadBarrier(ctx); err != nil {
		return 0, err
	}
	return l.db.PinApplied()
}

func (l *leader) backupHeader(index dfs.Index) backup.Header {
	return backup.Header{Cluster: l.cluster, Index: index, Time: time.Now(), Software: l.cfg.Software}
}

const (
	backupEvery = time.Hour
	backupsKept = 24
	// backupDays is the number of older, daily backups to retain. A user may notice a deletion only
	// weeks later.
	backupDays = 28
	// backupCheckEvery is how often a master checks whether a backup is due, and backupRetry how
	// long it waits after a failure.
	backupCheckEvery = time.Minute
	backupRetry      = 10 * time.Minute
)

// KeepBackups writes a backup to dir every hour until Close. It retains the last 24, and one a day
// for four weeks, and removes only files that it created. Call it after Start. Failures are logged
// and appear in the cluster report.
func (m *Master) KeepBackups(dir string) {
	m.dir.SetBackupDir(dir, false)
	m.wg.Go(func() {
		wait := time.NewTimer(backupCheckEvery)
		defer wait.Stop()
		for {
			m.dir.SetBackupDir(dir, !rpc.IsLoopback(m.cfg.Listen) && sameDisk(m.cfg.Dir, dir)) // may block on the disk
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
				m.log.Error("no backup of this master could be made", "dir", dir, "error", err)
			}
			wait.Reset(next)
		}
	})
}

// backupIfDue writes a backup unless the last one is less than an hour old. It returns how long to
// wait before the next check.
func (m *Master) backupIfDue(ctx context.Context, dir string) (next time.Duration, err error) {
	l, err := m.lead()
	if errors.Is(err, dfserr.ErrNotLeader) {
		return backupCheckEvery, nil // only the leader writes backups
	}
	if err != nil {
		return backupRetry, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return backupRetry, err
	}
	disk, err := vfs.OS(dir)
	if err != nil {
		return backupRetry, err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	keeper := &backup.Keeper{FS: disk, Cluster: l.cluster, Keep: backupsKept, Days: backupDays}
	list, err := keeper.List()
	if err != nil {
		return backupRetry, err
	}
	if n := len(list); n > 0 {
		if age := time.Since(list[n-1].Time); age >= 0 && age < backupEvery {
			return min(backupCheckEvery, backupEvery-age), nil
		}
	}
	index, err := l.pinState(ctx)
	if err != nil {
		return backupRetry, err
	}
	defer l.db.Unpin(index)
	checkSpace := func() error { return nil }
	if sameDisk(m.cfg.Dir, dir) {
		checkSpace = m.space.Check // a backup must not fill the master's disk
	}
	made, err := keeper.Add(l.backupHeader(index), func(w io.Writer) error {
		return l.db.WriteSnapshot(ctx, index, checkingWriter{w, checkSpace})
	})
	if made.Name != "" {
		m.log.Info("backup made", "file", filepath.Join(dir, made.Name))
		err = errors.Join(err, m.dir.RecordBackup(made, m.dir.RemoteBackupAt()))
	}
	if err != nil {
		return backupRetry, err
	}
	return backupCheckEvery, nil
}

// checkingWriter checks for free space before each write.
type checkingWriter struct {
	w          io.Writer
	checkSpace func() error
}

func (c checkingWriter) Write(p []byte) (int, error) {
	if err := c.checkSpace(); err != nil {
		return 0, err
	}
	return c.w.Write(p)
}

// sameDisk reports whether two directories are on one file system.
func sameDisk(a, b string) bool {
	var x, y unix.Stat_t
	return unix.Stat(a, &x) == nil && unix.Stat(b, &y) == nil && x.Dev == y.Dev
}
