package master

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
	"dfs/master/backup"
	"dfs/master/datadir"
	"dfs/master/fsm"
	"dfs/master/internal/state/schema"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestLevelIsRaised starts a master in a new directory, and again after a newer dfs has worked
// there.
func TestLevelIsRaised(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Listen: "127.0.0.1:0"}
	start := func() (*Master, error) {
		m, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return m, m.Start(t.Context())
	}
	m, err := start()
	if err != nil {
		t.Fatal(err)
	}
	v, err := m.fsm.View()
	if err != nil {
		t.Fatal(err)
	}
	level, err := v.Level()
	v.Close()
	if level != fsm.Level || err != nil {
		t.Errorf("the level is %d, %v; want %d", level, err, fsm.Level)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}

	db, err := kv.Open(filepath.Join(cfg.Dir, datadir.StateDir), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	txn := db.Begin(db.Applied() + 1)
	record, err := proto.Marshal(&dfsv1.ClusterRecord{ClusterId: uint64(m.ClusterID()), Level: fsm.Level + 1})
	if err := errors.Join(err, txn.Set([]byte("z/cluster"), record), txn.Commit(), db.Flush(), db.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := start(); !errors.Is(err, dfserr.ErrFormat) || !strings.Contains(err.Error(), "use a newer dfs") || !strings.Contains(err.Error(), cfg.Dir) {
		t.Errorf("a state of a higher level: %v", err)
	}
}

// The records of a backup's masters kept the level down until the restored master's second term.
func TestFormerMastersDoNotHoldTheLevel(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		var taken, older bytes.Buffer
		takeErr := w.takeBackup(&taken)
		b, err := backup.Open(bytes.NewReader(taken.Bytes()), int64(taken.Len()))
		if err := errors.Join(takeErr, err, w.m.Close()); err != nil {
			t.Fatal(err)
		}
		atLowerLevel := func(emit func(key, value []byte) error) error {
			_, err := kv.ReadStream(t.Context(), b.State(), func(_ kv.StreamInfo, key, value []byte) error {
				v, err := schema.Decode(key, value)
				switch v := v.(type) {
				case *dfsv1.ClusterRecord:
					v.Level--
					value, err = proto.Marshal(v)
				case *dfsv1.MasterRecord:
					v.Level--
					value, err = proto.Marshal(v)
				}
				return errors.Join(err, emit(key, value))
			})
			return err
		}
		err = backup.Write(&older, b.Header, func(out io.Writer) error {
			_, err := kv.EncodeStream(out, b.Cluster, b.Index, atLowerLevel)
			return err
		})
		file := filepath.Join(t.TempDir(), "backup")
		if err := errors.Join(err, os.WriteFile(file, older.Bytes(), 0o600), os.RemoveAll(w.cfg.Dir)); err != nil {
			t.Fatal(err)
		}
		if _, err := Restore(t.Context(), RestoreConfig{Dir: w.cfg.Dir, File: file}); err != nil {
			t.Fatal(err)
		}
		w.start()
		v, err := w.m.fsm.View()
		if err != nil {
			t.Fatal(err)
		}
		defer v.Close()
		if level, err := v.Level(); level != fsm.Level {
			t.Errorf("the level is %d, %v; want %d", level, err, fsm.Level)
		}
	})
}
