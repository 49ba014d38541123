package replicatest

import (
	"errors"
	"slices"
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

func TestPreparedState(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := New(t)
		c.AddServers(4)
		ids := c.AddFile(File{Servers: []dfs.ServerID{1, 2}, Chunks: 2, Dir: c.Mkdir(dfs.RootInode, "d")})
		stripe := c.AddStripe(ids[0], 2, 1, 2, 3, 4)
		if c.Holders(ids[0]) != nil || len(c.Holders(stripe)) != 4 || c.Records.Indexing.Load() {
			t.Errorf("the replicas are on %v, and the fragments on %v", c.Holders(ids[0]), c.Holders(stripe))
		}
		if c.Truncate(ids[0], 0); len(c.Garbage()) != 3 {
			t.Errorf("the garbage is %v, want two chunks and a stripe", c.Garbage())
		}
		id := c.AddChunk(1, 2, 3)
		if pin := c.Pin(id); !slices.Equal(c.Record(id).Pins, []dfs.Index{pin}) {
			t.Errorf("the pins are %v, want %d", c.Record(id).Pins, pin)
		}
	})
}

func TestLifeOfAServer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := New(t)
		c.AddServers(1)
		s, id := c.Server(1), c.AddChunk(1)
		expect := func(when string, alive, answers bool) {
			t.Helper()
			if _, err := c.Calls.Stat(t.Context(), 1, id); c.Fleet.Alive(1) != alive || (err == nil) != answers {
				t.Errorf("%s: alive: %v, and a call returns %v", when, c.Fleet.Alive(1), err)
			}
		}
		expect("at first", true, true)
		s.Freeze()
		c.Sleep(c.ServingLease)
		expect("frozen", false, false)
		s.Thaw()
		c.Sleep(c.ServingLease)
		expect("thawed", true, true)
		s.Hook("Stat", Once(After(s.Stop)))
		expect("killed during a call", false, false)
		c.Sleep(c.Settings().DeadAfter)
		s.Start()
		expect("started again", true, true)
		c.NewTerm()
		expect("in a new term", false, true)
		s.Register()
		expect("registered", true, true)
	})
}

func TestLostReply(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := New(t)
		c.Hook("Barrier", LoseReply(dfserr.ErrUnavailable))
		if err := c.Records.Barrier(t.Context()); !errors.Is(err, dfserr.ErrUnavailable) || !c.Records.HasApplied(c.BeganAt+1) {
			t.Errorf("got %v, want an error and an applied command", err)
		}
	})
}
