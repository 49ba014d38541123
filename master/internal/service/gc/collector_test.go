package gc

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/internal/rpc/memnet"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/term"
	"dfs/master/kv"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestRemovalWithoutCommands: while nothing can be committed, the collector queues each orphan
// once.
func TestRemovalWithoutCommands(t *testing.T) {
	withCollector(t, func(t *testing.T, c *Collector) {
		full, err := kv.NewSpace(t.TempDir(), kv.SpaceOptions{Ballast: -1, MinFree: 1 << 20, Usage: func() (int64, int64, error) { return 1 << 30, 0, nil }})
		if err != nil {
			t.Fatal(err)
		}
		const files = 50
		for i := range files {
			c.create(t, fmt.Sprint(i), 0o100644)
		}
		for i := range files {
			c.remove(t, fmt.Sprint(i))
		}
		if err := c.find(); err != nil {
			t.Fatal(err)
		}
		good := c.Space
		c.Space = full
		for round := range 5 {
			if _, err := c.round(t.Context()); err == nil {
				t.Fatal("a command was committed")
			}
			c.releaseAll()
			if n := len(c.todo) + len(c.later); n != files {
				t.Errorf("after round %d it remembers %d orphans of %d", round, n, files)
			}
		}
		c.Space = good
	})
}

// TestLookAhead: the entries that the next command may delete have been prefetched, whatever the
// step size.
func TestLookAhead(t *testing.T) {
	suite.Long(t)
	withCollector(t, func(t *testing.T, c *Collector) {
		const files = 2*lookaheadNames + 10
		dir := c.create(t, "d", 0o040755)
		var made sync.WaitGroup
		for first := range 16 {
			made.Go(func() {
				for i := first; i < files; i += 16 {
					create := &dfsv1.CreateRequest{Parent: &dfsv1.Ref{Inode: dir}, Name: fmt.Appendf(nil, "%05d", i), Mode: 0o100644}
					if _, err := c.Propose(t.Context(), &dfsv1.Command{
						Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}},
						Op:     &dfsv1.Command_Create{Create: create},
					}); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		made.Wait()
		defer c.ahead.end()
		var gone []byte
		for taken := 0; taken < files; {
			c.lookAhead(dfs.InodeID(dir), gone)
			if len(c.ahead.names) < min(c.batch(), files-taken) {
				t.Fatalf("%d names after %d are read, a command may take %d", len(c.ahead.names), taken, c.batch())
			}
			for i, name := range c.ahead.names {
				if want := fmt.Sprintf("%05d", taken+i); string(name) != want {
					t.Fatalf("%s is read in place of %s", name, want)
				}
			}
			taken = min(files, taken+1+taken%c.batch())
			gone = fmt.Appendf(nil, "%05d", taken-1)
			c.limit = min(reclaimMaxKeys, c.limit+taken%100)
		}
	})
}

// TestPace: a step that had little to do says nothing about how long a full one takes.
func TestPace(t *testing.T) {
	withCollector(t, func(t *testing.T, c *Collector) {
		c.create(t, "f", 0o100644)
		c.remove(t, "f")
		if err := c.find(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.round(t.Context()); err != nil || c.limit != reclaimFirstKeys {
			t.Errorf("after one small file the next command may change %d keys, %v", c.limit, err)
		}
	})
}

// withCollector runs a test, under virtual time, with a collector that is not running. Its term is
// that of a single master with an empty namespace.
func withCollector(t *testing.T, f func(t *testing.T, c *Collector)) {
	bubble.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		cfg := term.Config{Log: hclog.NewNullLogger(), Dir: t.TempDir(), Clocks: term.NewTimekeeper(time.Now), Commits: &meter.Histogram{}}
		disk, err := vfs.OS(cfg.Dir)
		must(err)
		defer disk.Close()
		cfg.Space, err = kv.NewSpace(cfg.Dir, kv.SpaceOptions{Ballast: -1, MinFree: 1 << 20})
		must(err)
		cfg.DB, err = kv.Open(t.TempDir(), kv.Options{CacheBytes: 4 << 20})
		must(err)
		defer cfg.DB.Close()
		cfg.FSM = fsm.New(cfg.DB, fsm.Config{})
		leads := make(chan struct{})
		cfg.Raft, err = raftlog.Open(t.Context(), raftlog.Config{
			FS: disk, Dir: "log", ID: "1", Bind: []string{"master:1"}, Network: memnet.New().Host("master"),
			Bootstrap: true, FSM: cfg.FSM, State: cfg.DB,
			OnLead: func(ctx context.Context) {
				close(leads)
				<-ctx.Done()
			},
		})
		must(err)
		defer cfg.Raft.Close()
		<-leads
		v, err := cfg.FSM.View()
		must(err)
		current, err := term.New(t.Context(), cfg, v, coherence.PriorTerm{})
		v.Close()
		must(err)
		c := New(current, session.NewTable(time.Minute, func(_, _ []dfs.InodeID) {}))
		c.commit(t, &dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: 1}}})
		c.commit(t, &dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: fsm.Level}}})
		f(t, c)
	})
}

// commit commits a command as root.
func (c *Collector) commit(t *testing.T, cmd *dfsv1.Command) *dfsv1.Result {
	t.Helper()
	cmd.Header = &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}}
	res, err := c.Propose(t.Context(), cmd)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// create creates a name in the root directory, and returns its inode.
func (c *Collector) create(t *testing.T, name string, mode uint32) uint64 {
	t.Helper()
	r := &dfsv1.CreateRequest{Parent: &dfsv1.Ref{Path: []byte("/")}, Name: []byte(name), Mode: mode}
	return c.commit(t, &dfsv1.Command{Op: &dfsv1.Command_Create{Create: r}}).GetAttr().GetInode()
}

// remove removes a name from the root directory.
func (c *Collector) remove(t *testing.T, name string) {
	t.Helper()
	r := &dfsv1.RemoveRequest{Parent: &dfsv1.Ref{Path: []byte("/")}, Name: []byte(name), What: dfsv1.RemoveRequest_ANY}
	c.commit(t, &dfsv1.Command{Op: &dfsv1.Command_Remove{Remove: r}})
}
