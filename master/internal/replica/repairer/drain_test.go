package repairer

import (
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
)

func TestDrainRefusals(t *testing.T) {
	for setup, want := range map[string]string{
		"whole whole whole":                     "",
		"dead whole whole":                      "it is dead",
		"away whole whole":                      "no heartbeats",
		"whole whole whole other+full":          "not have enough free space",
		"unreported whole whole other+full":     "not have enough free space",
		"rackB whole whole":                     "span two racks",
		"whole whole whole other+silent":        "there are 2, and 3 are needed. Start",
		"single: whole other+draining":          "there are 2, and 3 are needed. Start",
		"other draining whole whole other+full": "not have enough free space",
		"stripe: whole whole whole whole":       `there are 3, and the code of "/n1" needs 4`,
		"stripe: rackB rackC whole":             `too many fragments of "/n1"`,
	} {
		with(t, setup, func(f *fixture) {
			f.updatePlacer()
			_, refusal, err := f.r.Mover.Drain(f.ctx, 1, Begin)
			f.Must(err)
			if !strings.Contains(refusal, want) {
				f.t.Errorf("the refusal is %q, want %q", refusal, want)
			}
			expect(f, "the server is draining", f.Fleet.States()[1].Draining, want == "")
		})
	}
}

func TestDrainNamesAFileWithTooManyReplicas(t *testing.T) {
	with(t, "whole", func(f *fixture) {
		f.AddFile(replicatest.File{Name: "wide", Servers: []dfs.ServerID{1, 2, 3, 4}})
		if _, refusal, err := f.r.Mover.Drain(f.ctx, 1, Begin); !strings.Contains(refusal, `4 are needed for "/wide"`) {
			f.t.Errorf("the refusal is %q, and the error %v", refusal, err)
		}
	})
}

func TestDrainChangesNothingUnlessItBegins(t *testing.T) {
	with(t, "whole whole whole", func(f *fixture) {
		drain := func(s dfs.ServerID, change Change, want error) {
			f.t.Helper()
			_, _, err := f.r.Mover.Drain(f.ctx, s, change)
			f.expectError(err, want)
			expect(f, "the server is draining", f.Fleet.States()[s].Draining, false)
		}
		drain(1, Plan, nil)
		drain(9, Begin, dfserr.ErrNotExist)
		for _, method := range []string{"View", "Drain"} {
			f.Hook(method, replicatest.Once(unavailable()))
			drain(1, Begin, dfserr.ErrUnavailable)
		}
		f.Must(f.r.Mover.SetDraining(f.ctx, 2, true))
		f.newLeader(1)
		drain(1, Begin, dfserr.ErrSafeMode)
		expect(f, "a drain outlasts the term", f.Fleet.States()[2].Draining, true)
		drain(2, Cancel, nil)
	})
}

func TestChunksLeft(t *testing.T) {
	with(t, "large: whole whole whole", func(f *fixture) {
		mv := f.r.Mover
		f.start(time.Second)
		f.Must(mv.SetDraining(f.ctx, 1, true))
		f.Sleep(time.Second)
		expect(f, "during the copy", mv.ChunksLeft(1), 1)
		expect(f, "on another server", mv.ChunksLeft(2), -1)
		f.Sleep(copyPollInterval + 3*time.Second)
		expect(f, "after the copy", mv.ChunksLeft(1), 0)
		f.AddChunk(1)
		f.Sleep(drainScanEvery)
		expect(f, "with a chunk that was placed late", mv.ChunksLeft(1), 1)
	})
	with(t, "draining", func(f *fixture) {
		f.scan()
		f.Must(f.r.Mover.SetDraining(f.ctx, 1, true))
		expect(f, "before the first scan of another drain", f.r.Mover.ChunksLeft(1), -1)
		expect(f, "servers with bytes to drain", len(f.r.Moving(0).Drain), 0)
	})
}
