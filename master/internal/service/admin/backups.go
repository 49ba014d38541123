package admin

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"dfs/internal/agekey"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/master/backup"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	backupPart = 256 << 10 // bytes of a backup in one message
	// BackupSendTimeout is how long the receiver of a backup may stall. During a backup the store
	// must retain the old versions of everything that changes.
	BackupSendTimeout = time.Minute
)

// SendBackup streams a backup of the current state.
func (a *Service) SendBackup(r *dfsv1.BackupRequest, stream grpc.ServerStreamingServer[dfsv1.BackupReply]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	taken, done := make(chan struct{}, 1), make(chan error, 1)
	a.Go(func(context.Context) { done <- a.writeBackup(ctx, backupSender{stream, taken}, r.GetCompressed()) })
	timeout := time.NewTimer(BackupSendTimeout)
	defer timeout.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-taken:
			timeout.Reset(BackupSendTimeout)
		case <-timeout.C:
			return dfserr.Errorf(dfserr.ErrUnavailable, "backup: the receiver has read nothing for %v", BackupSendTimeout)
		case <-a.Context().Done():
			return dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", a.Addr)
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
		async.Wake(s.sent)
	}
	return len(p), nil
}

// writeBackup writes a backup of everything that was acknowledged before the call. The master keeps
// serving meanwhile.
func (a *Service) writeBackup(ctx context.Context, w io.Writer, compressed bool) error {
	index, err := a.pinState(ctx)
	if err != nil {
		return err
	}
	defer a.DB.Unpin(index)
	to, err := a.backupRecipients()
	if err != nil {
		return err
	}
	h := a.backupHeader(index)
	h.Uncompressed = !compressed
	return backup.WriteFor(to, w, h, func(w io.Writer) error { return a.DB.WriteStream(ctx, index, w) })
}

// pinState pins the state with everything that was acknowledged before the call.
func (a *Service) pinState(ctx context.Context) (dfs.Index, error) {
	if _, err := a.ReadBarrier(ctx); err != nil {
		return 0, err
	}
	return a.DB.PinApplied()
}

// backupRecipients returns the keys for a backup. The caller pins the state first, so that no plain
// backup has a change that was made after the keys were set.
func (a *Service) backupRecipients() (agekey.Recipients, error) {
	v, err := a.View()
	if err != nil {
		return "", err
	}
	defer v.Close()
	records, err := v.Settings()
	return cmp.Or(settings.Records(records).BackupRecipients(), a.cfg.Defaults.BackupRecipients), err
}

func (a *Service) backupHeader(index dfs.Index) backup.Header {
	return backup.Header{Cluster: a.Cluster, Index: index, Time: time.Now(), Software: a.cfg.Software}
}

const (
	BackupEvery = time.Hour // between periodic backups
	backupsKept = 24
	// backupDays is the number of older, daily backups to retain. A user may notice a deletion only
	// weeks later.
	backupDays = 28
	// BackupCheckEvery is how often a master checks whether a backup is due.
	BackupCheckEvery = time.Minute
	// BackupRetry is how long it waits after a failure.
	BackupRetry = 10 * time.Minute
)

// BackupIfDue writes a backup into dir unless the last one there is less than an hour old. It
// returns how long to wait before the next check.
func (a *Service) BackupIfDue(ctx context.Context, dir string) (next time.Duration, err error) {
	return a.keepBackup(ctx, dir, BackupEvery, func() error { return nil })
}

// KeepBackup writes a backup into the directory of the periodic ones. Meanwhile it sends empty
// messages, so that the caller can tell a long backup from a stalled master.
func (a *Service) KeepBackup(stream grpc.ServerStreamingServer[dfsv1.BackupReply]) error {
	dir := a.cfg.DataDir.BackupReport().GetDir()
	if dir == "" {
		return dfserr.Errorf(dfserr.ErrInvalid, "the leader has no backup_dir")
	}
	ctx, release := a.Detach(stream.Context()) // ends with the term
	defer release()
	var sentAt time.Time
	_, err := a.keepBackup(ctx, dir, 0, func() error {
		if time.Since(sentAt) < time.Second {
			return nil
		}
		sentAt = time.Now()
		return stream.Send(&dfsv1.BackupReply{})
	})
	return err
}

// keepBackup writes a backup into dir unless the last one there is younger than minAge. It calls
// progress before each write.
func (a *Service) keepBackup(ctx context.Context, dir string, minAge time.Duration, progress func() error) (next time.Duration, err error) {
	a.backupMu.Lock()
	defer a.backupMu.Unlock()
	if check := a.cfg.CheckBackupDir; check != nil {
		if err := check(dir); err != nil {
			return BackupCheckEvery, err
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return BackupRetry, err
	}
	disk, err := vfs.OS(dir)
	if err != nil {
		return BackupRetry, err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	keeper := &backup.Keeper{FS: disk, Cluster: a.Cluster, Keep: backupsKept, Days: backupDays}
	list, err := keeper.List()
	if err != nil {
		return BackupRetry, err
	}
	a.plainBackups.Store(int64(len(slices.DeleteFunc(slices.Clone(list), backup.Kept.Encrypted))))
	for _, b := range list { // one that is dated in the future sorts after newer ones of its index
		if age := time.Since(b.Time); b.Index == list[len(list)-1].Index && age >= 0 && age < minAge {
			return min(BackupCheckEvery, minAge-age), nil
		}
	}
	index, err := a.pinState(ctx)
	if err != nil {
		return BackupRetry, err
	}
	defer a.DB.Unpin(index)
	if keeper.Recipients, err = a.backupRecipients(); err != nil {
		return BackupRetry, err
	}
	check := progress
	if SameDisk(a.Dir, dir) {
		check = func() error { return errors.Join(a.Space.Check(), progress()) } // a backup must not fill the master's disk
	}
	made, err := keeper.Add(a.backupHeader(index), func(w io.Writer) error {
		return a.DB.WriteStream(ctx, index, checkingWriter{w, check})
	})
	if made.Name != "" {
		a.Log.Info("backup created", "file", filepath.Join(dir, made.Name))
		err = errors.Join(err, a.cfg.DataDir.RecordBackup(made, a.cfg.DataDir.RemoteBackupAt()))
	}
	if err != nil {
		return BackupRetry, err
	}
	return BackupCheckEvery, nil
}

// checkingWriter calls check before each write.
type checkingWriter struct {
	w     io.Writer
	check func() error
}

func (c checkingWriter) Write(p []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, err
	}
	return c.w.Write(p)
}

// SameDisk reports whether two directories are on one file system.
func SameDisk(a, b string) bool {
	var x, y unix.Stat_t
	return unix.Stat(a, &x) == nil && unix.Stat(b, &y) == nil && x.Dev == y.Dev
}
