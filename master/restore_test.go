package master

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRestoreRefusals(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		var whole bytes.Buffer
		if err := w.takeBackup(&whole); err != nil {
			t.Fatal(err)
		}
		write := func(path string, content []byte) string {
			t.Helper()
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
				t.Fatal(err)
			}
			return path
		}
		tmp := t.TempDir()
		good := write(filepath.Join(tmp, "good"), whole.Bytes())
		flipped := bytes.Clone(whole.Bytes())
		flipped[len(flipped)/2] ^= 1
		write(filepath.Join(tmp, "full", "notes"), nil)
		for _, c := range []struct {
			name, dir, file string
			want            error
		}{
			{"a running master's directory", w.cfg.Dir, good, dfserr.ErrNotEmpty},
			{"a directory with something in it", filepath.Join(tmp, "full"), good, dfserr.ErrNotEmpty},
			{"a file cut off", filepath.Join(tmp, "a"), write(filepath.Join(tmp, "cut"), whole.Bytes()[:whole.Len()-50]), dfserr.ErrCorrupt},
			{"a changed file", filepath.Join(tmp, "a"), write(filepath.Join(tmp, "flipped"), flipped), dfserr.ErrCorrupt},
			{"a file of another kind", filepath.Join(tmp, "a"), write(filepath.Join(tmp, "text"), []byte("hello")), dfserr.ErrFormat},
			{"no file", filepath.Join(tmp, "a"), filepath.Join(tmp, "nothing"), os.ErrNotExist},
		} {
			if _, err := Restore(t.Context(), RestoreConfig{Dir: c.dir, File: c.file}); !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", c.name, err, c.want)
			}
		}
		if _, err := os.Stat(filepath.Join(tmp, "a")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a refused restore has left something: %v", err)
		}
		dir := filepath.Join(tmp, "b")
		for range 2 { // it can be repeated until a master has finished the restore
			if _, err := Restore(t.Context(), RestoreConfig{Dir: dir, File: good}); err != nil {
				t.Fatal(err)
			}
		}
		cfg := w.cfg
		cfg.Dir, cfg.Listen = dir, "master:7001"
		m, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		err = m.Start(w.ctx()) // no chunkserver is known
		if id := m.ClusterID(); err != nil || id != w.m.ClusterID() {
			t.Errorf("restored as cluster %s of %s: %v", id, w.m.ClusterID(), err)
		}
		if err := m.Close(); err != nil {
			t.Error(err)
		}
		if _, err := Restore(t.Context(), RestoreConfig{Dir: dir, File: good}); !errors.Is(err, dfserr.ErrNotEmpty) {
			t.Errorf("into the directory of a restored master: %v", err)
		}
	})
}

// TestRestoreDies: a master that dies at any log operation during a restore finishes the restore at
// its next start.
func TestRestoreDies(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.mkdir("kept")
		file := w.backupFile()
		if err := w.m.Close(); err != nil {
			t.Fatal(err)
		}
		for died := 0; ; died += 5 { // package raftlog tries every one
			w.cfg.Dir = t.TempDir()
			if _, err := Restore(t.Context(), RestoreConfig{Dir: w.cfg.Dir, File: file}); err != nil {
				t.Fatal(err)
			}
			disk, err := vfs.OS(w.cfg.Dir)
			if err != nil {
				t.Fatal(err)
			}
			in := vfstest.NewInject(disk)
			in.FailNthOf(died, func(op vfstest.Op) bool { return op.Kind.Mutates() }, vfstest.Fault{Dead: true, Apply: died%2 == 0, Short: true})
			dying := w.cfg
			dying.LogFS = in
			m, err := New(dying)
			if err != nil {
				t.Fatal(err)
			}
			if err := m.Start(w.ctx()); err == nil {
				m.Kill()
			}
			w.start()
			w.mustStat("/kept")
			if err := errors.Join(w.m.Close(), disk.Close()); err != nil {
				t.Fatal(err)
			}
			if in.Fired() == 0 {
				if died < 10 {
					t.Errorf("it died at %d operations only", died)
				}
				break
			}
		}
		w.start()
	})
}

// backupFile takes a backup into a file.
func (w *world) backupFile() string {
	w.t.Helper()
	file := filepath.Join(w.t.TempDir(), "backup")
	f, err := os.Create(file)
	if err == nil {
		err = errors.Join(w.takeBackup(f), f.Close())
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return file
}

// restore loses the master and restores it.
func (w *world) restore(file string, without ...dfs.ServerID) {
	w.t.Helper()
	w.m.Kill()
	w.cfg.Dir, w.cfg.Network = w.t.TempDir(), w.net.Host("master")
	if _, err := Restore(w.t.Context(), RestoreConfig{Dir: w.cfg.Dir, File: file, Without: without}); err != nil {
		w.t.Fatal(err)
	}
	w.start()
	w.open()
}

// TestRestoreSkipsLostServers: a forgotten server is not waited for, and one that was declared lost
// may still return.
func TestRestoreSkipsLostServers(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		w.servers[3].kill()
		time.Sleep(2 * time.Minute)
		if refusal := w.forget(w.servers[3]); refusal != "" {
			t.Fatal(refusal)
		}
		begun := time.Now()
		w.restore(w.backupFile(), 3)
		if took := time.Since(begun); took > time.Minute {
			t.Errorf("the restore took %v", took)
		}
		w.eventually("a server that was said to be gone", 10*time.Second, w.servers[2].serving)
	})
}

// TestRestoreDuringATruncation takes the backup while a truncation is committed but not applied.
// The restored master applies it, once.
func TestRestoreDuringATruncation(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		ino, c := w.newChunk("f", 5000)
		if err := w.commit(ino, c, 5000, true); err != nil {
			t.Fatal(err)
		}
		primary := w.server(c.GetReplicas()[0].GetServer())
		hang := func(stuck bool) {
			primary.mu.Lock()
			defer primary.mu.Unlock()
			primary.stuck = stuck
		}
		truncate := func(ctx context.Context, length int64) error {
			_, err := w.client.Truncate(ctx, &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(ino), Length: length, HandleInode: ino})
			return err
		}
		hang(true)
		ctx, cancel := context.WithCancel(w.ctx())
		done := make(chan error, 1)
		go func() { done <- truncate(ctx, 1000) }()
		time.Sleep(100 * time.Millisecond)
		file := w.backupFile()
		cancel()
		<-done
		hang(false)
		w.restore(file)
		time.Sleep(2 * time.Minute)
		w.open()
		before := w.m.db.Applied()
		if err := truncate(w.ctx(), 500); err != nil {
			t.Fatal(err)
		}
		if n := w.m.db.Applied() - before; n > 20 {
			t.Errorf("one truncation took %d commands", n)
		}
	})
}

// TestLateServerIsRefused: a server that joined after the backup, and was away during the restore,
// keeps its data until an operator decides.
func TestLateServerIsRefused(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		w.restore(w.backupFile())
		late := w.addServer(4)
		late.stop()
		late.member = uint64(w.m.ClusterID())
		late.put(1<<40, 1<<30, 100)
		late.back()
		time.Sleep(time.Minute)
		if late.serving() {
			t.Error("the server was taken in")
		}
		if _, ok := late.get(1 << 40); !ok {
			t.Error("its replica was deleted")
		}
		late.mu.Lock()
		err := late.hbErr
		late.mu.Unlock()
		if err == nil || !strings.Contains(err.Error(), "run 'dfs admin restore' with that backup again") {
			t.Errorf("it is told %v", err)
		}
	})
}
