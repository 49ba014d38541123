package master

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfserr"
	"dfs/master/datadir"
	"dfs/master/fsm"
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
