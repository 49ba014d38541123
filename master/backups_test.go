package master

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master/backup"
	"dfs/master/internal/service/admin"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// takeBackup takes a backup as a client does.
func (w *world) takeBackup(out io.Writer) error {
	w.t.Helper()
	from := backup.From(w.net.Host("operator"), []string{"master:7000"}, rpc.PoolOptions{})
	defer from.Close()
	return from.Take(w.t.Context(), out)
}

// fill grows the state by size bytes.
func (w *world) fill(size int) {
	w.t.Helper()
	const value = 60_000
	for i := range size / value {
		file := w.create(fmt.Sprintf("fill-%d", i)).GetAttr().GetInode()
		noise := make([]byte, value)
		rand.Read(noise) // so that the backup is as large
		_, err := w.client.SetXattr(w.ctx(),
			&dfsv1.SetXattrRequest{Header: w.header(), Ref: inode(file), Name: []byte("user.fill"), Value: noise})
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

func TestBackupIsTheStateOfOneMoment(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.mkdir("before")
		index, hash, keys := w.m.db.State()
		var b bytes.Buffer
		// Each write lets the master change something while the backup is being made.
		n := 0
		if err := w.takeBackup(writerFunc(func(p []byte) (int, error) {
			n++
			w.mkdir(fmt.Sprintf("meanwhile-%d", n))
			return b.Write(p)
		})); err != nil {
			t.Fatal(err)
		}
		f, err := backup.Open(bytes.NewReader(b.Bytes()), int64(b.Len()))
		if err != nil {
			t.Fatal(err)
		}
		info, err := kv.ReadStream(t.Context(), f.State(), func(kv.StreamInfo, []byte, []byte) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		if f.Cluster != w.m.ClusterID() || f.Index != index || info.Index != index || info.Hash != hash || info.Keys != keys {
			t.Errorf("the backup is of %+v with %+v, want index %d, %d keys", f.Header, info, index, keys)
		}
	})
}

// TestBackupFormatFollowsTheRequest: a command of an earlier release verifies what it fetches, and
// knows only the uncompressed format.
func TestBackupFormatFollowsTheRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		for _, compressed := range []bool{false, true} {
			var check backup.Checker
			stream, err := w.client.Backup(w.ctx(), &dfsv1.BackupRequest{Compressed: compressed})
			for err == nil {
				var part *dfsv1.BackupReply
				if part, err = stream.Recv(); err == nil {
					_, err = check.Write(part.GetData())
				}
			}
			if h, closeErr := check.Close(); closeErr != nil || h.Uncompressed == compressed {
				t.Errorf("compressed %v: got %+v, %v; the stream ended with %v", compressed, h, closeErr, err)
			}
		}
	})
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestBackupCutShort(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.fill(10 << 20) // more than the stream buffers
		for _, c := range []struct {
			what string
			do   func()
			want string
		}{
			// A stalled receiver keeps the store from dropping its history.
			{"nobody takes it", func() { time.Sleep(2 * admin.BackupSendTimeout) }, "the receiver has read nothing"},
			{"the connection breaks", func() { w.net.Kill("operator") }, "during the backup"},
			{"the master is restarted", func() { w.restart(true) }, "during the backup"},
		} {
			var check backup.Checker
			cut := false
			err := w.takeBackup(io.MultiWriter(&check, writerFunc(func(p []byte) (int, error) {
				if !cut {
					cut = true
					c.do()
				}
				return len(p), nil
			})))
			if !errors.Is(err, dfserr.ErrUnavailable) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v", c.what, err)
			}
			if _, err := check.Close(); !errors.Is(err, dfserr.ErrCorrupt) {
				t.Errorf("%s: what has come looks whole: %v", c.what, err)
			}
		}
	})
}

func TestBackupWithoutAMaster(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		from := backup.From(w.net.Host("operator"), []string{"nobody:1", "nobody:2"}, rpc.PoolOptions{})
		defer from.Close()
		begun := time.Now()
		if err := from.Take(context.Background(), io.Discard); !errors.Is(err, dfserr.ErrUnavailable) || time.Since(begun) > time.Minute {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}

// TestBackupsOnTheMastersDisk: such backups are lost together with the state, unless one is fetched
// to another place each day.
func TestBackupsOnTheMastersDisk(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		dir := t.TempDir()
		warned := func() bool { return w.report().GetBackup().GetBeside() }
		w.m.KeepBackups(dir)
		w.eventually("backup", 2*admin.BackupCheckEvery, func() bool { return w.report().GetBackup().GetMadeAtNs() > 0 })
		if !warned() {
			t.Error("nobody is told")
		}
		from := backup.From(w.net.Host("operator"), []string{"master:7000"}, rpc.PoolOptions{})
		defer from.Close()
		if err := from.Stored(w.ctx(), 1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * admin.BackupEvery) // another is made here meanwhile
		if warned() {
			t.Error("the backup that was taken elsewhere does not count")
		}
		w.restart(false)
		w.m.KeepBackups(dir)
		time.Sleep(admin.BackupCheckEvery)
		if warned() {
			t.Error("the backup that was taken elsewhere does not count after a restart")
		}
		latest := backup.Kept{Index: w.m.db.Applied(), Time: time.Unix(0, w.m.dir.BackupReport().GetMadeAtNs())}
		if err := w.m.dir.RecordBackup(latest, time.Now().Add(-52*time.Hour)); err != nil { // twice as long as one counts
			t.Fatal(err)
		}
		if !warned() {
			t.Error("a backup that was taken elsewhere counts for ever")
		}
	})
}
