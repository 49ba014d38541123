package coder

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// runCoded is run with a coded chunk.
func runCoded(t *testing.T, name string, scenario func(w *world)) {
	run(t, name, func(w *world) {
		w.makeCoded()
		scenario(w)
	})
}

// drainOthers leaves only replicaServers as the targets of a decode.
func (w *world) drainOthers() {
	w.each((*replicatest.Server).Drain, fragmentServers...)
	w.Server(spareServer).Drain()
}

func (w *world) hookDecodes(h replicatest.Hook, servers ...dfs.ServerID) {
	w.each(func(s *replicatest.Server) { s.Hook("DecodeChunk", h) }, servers...)
}

func TestDecode(t *testing.T) {
	runCoded(t, "replaces the stripe", func(w *world) {
		w.Must(w.decode())
		w.expectReplicated(replicaServers...)
		w.expectChanged(w.id, w.stripe)
		w.check(w.Record(w.id).Class == "ssd", "the class is %q", w.Record(w.id).Class)
		w.Must(w.decode())
		w.check(w.coder.Decodes.Load() == 1, "%d decodes are counted", w.coder.Decodes.Load())
	})
	runCoded(t, "needs only as many fragments as hold data", func(w *world) {
		w.stop(4, 5)
		w.Must(w.decode())
	})
	runCoded(t, "needs only as many targets as a write", func(w *world) {
		w.drainOthers()
		w.stop(3)
		w.Must(w.decode())
		w.expectReplicated(1, 2)
	})
	run(t, "gives a file with one replica no more", func(w *world) {
		w.id = w.AddChunk(1)
		w.makeCoded()
		w.stop(1, 3)
		w.Must(w.decode())
		w.expectReplicated(2)
	})
}

// A restore would take a stripe for the last state of its chunk, so none may outlast a write.
func TestDecodeDeletesTheStripeAtOnce(t *testing.T) {
	runCoded(t, "before it returns", func(w *world) {
		w.Must(w.decode())
		w.expectServers("the holders of fragments", w.Holders(w.stripe))
	})
}

// If a restore has taken such a stripe anyway, the newer replicas are the only copies of the write.
func TestStrayThatIsNewerThanTheStripeStays(t *testing.T) {
	for name, newer := range map[string]bool{"newer": true, "older": false} {
		run(t, name, func(w *world) {
			w.makeCodedWithStray()
			if newer {
				w.Server(1).Edit(w.id, func(r *dfsv1.ReplicaState) { r.LastVersion = uint64(w.Record(w.stripe).Birth) + 1 })
			}
			w.reportStray(w.id, 1)
			stays := w.Server(1).Replica(w.id) != nil
			w.check(stays == newer, "the stray stays: %v", stays)
		})
	}
}

func TestDecodeRefusals(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(w *world)
		want    error
		says    string
	}{
		"safe mode":            {func(w *world) { w.newLeader() }, dfserr.ErrSafeMode, ""},
		"deleted":              {func(w *world) { w.Truncate(w.id, 0) }, dfserr.ErrNotExist, ""},
		"three fragments away": {func(w *world) { w.stop(4, 5, 6) }, dfserr.ErrTooFewReplicas, "at cs6:1"},
		"a fragment without a server": {func(w *world) {
			w.stop(5, 6)
			w.Apply(&dfsv1.Command{Op: &dfsv1.Command_FinishRebuild{FinishRebuild: &dfsv1.FinishRebuildCommand{
				Stripe: uint64(w.stripe), ExpectVersion: uint64(w.Record(w.stripe).Version), Server: uint64(dfs.NoServer(0)),
			}}})
		}, dfserr.ErrTooFewReplicas, "missing during the restore"},
		"two targets full":    {func(w *world) { w.fill(replicatest.Length-1, 2, 3) }, dfserr.ErrNoSpace, ""},
		"two targets drained": {func(w *world) { w.each((*replicatest.Server).Drain, 2, 3) }, dfserr.ErrTooFewReplicas, ""},
		"no space to grow": {func(w *world) {
			w.id = w.AddFile(replicatest.File{Servers: replicaServers, Length: dfs.MinChunkSize / 2})[0]
			w.makeCoded()
			w.fill(dfs.MinChunkSize-1, 2, 3)
		}, dfserr.ErrNoSpace, ""},
	} {
		runCoded(t, name, func(w *world) {
			w.drainOthers()
			c.prepare(w)
			err := w.decode()
			w.expect(err, c.want)
			w.check(strings.Contains(fmt.Sprint(err), c.says), "the error %q does not say %q", err, c.says)
			w.expectCalls("Renew", 0)
		})
	}
}

func TestDecodeNeedsEnoughReplicas(t *testing.T) {
	full, broken := replicatest.Fail(dfserr.ErrNoSpace), replicatest.LoseReply(dfserr.ErrDiskFailed)
	for name, c := range map[string]struct {
		second, third replicatest.Hook
		minReplicas   int
		want          error
	}{
		"two of two":            {nil, broken, 2, nil},
		"two of three":          {nil, broken, 3, dfserr.ErrTooFewReplicas},
		"one of two":            {broken, broken, 2, dfserr.ErrTooFewReplicas},
		"the others are full":   {full, full, 2, dfserr.ErrNoSpace},
		"one of them has space": {full, broken, 2, dfserr.ErrTooFewReplicas},
	} {
		runCoded(t, name, func(w *world) {
			values := *w.Settings()
			values.MinReplicas = c.minReplicas
			w.SetSettings(values)
			w.drainOthers()
			w.hookDecodes(c.second, 2)
			w.hookDecodes(c.third, 3)
			w.expect(w.decode(), c.want)
			if c.want == nil {
				w.Sleep(0)
				w.expectServers("the members", w.members(), 1, 2)
				w.check(w.knowsStray(3), "the log of the failed target is forgotten")
				return
			}
			w.expectCoded(fragmentServers...)
			w.expectServers("the stored replicas", w.Holders(w.id))
		})
	}
}

func TestDecodeRetries(t *testing.T) {
	runCoded(t, "with other targets", func(w *world) {
		w.hookDecodes(replicatest.Fail(dfserr.ErrDiskFailed), 2, 3)
		w.Must(w.decode())
		w.expectReplicated(slices.Sorted(slices.Values(w.members()))...)
		w.check(len(w.members()) == 3, "the members are %d", w.members())
	})
	runCoded(t, "a few times", func(w *world) {
		w.Hook("Renew", replicatest.Fail(dfserr.ErrStaleVersion))
		w.expect(w.decode(), dfserr.ErrBusy)
		w.expectCalls("Renew", decodeAttempts)
	})
	runCoded(t, "not without fragments", func(w *world) {
		w.Hook("DecodeChunk", replicatest.Fail(dfserr.ErrNoReplica))
		w.expect(w.decode(), dfserr.ErrTooFewReplicas)
		w.expectCalls("Renew", 1)
	})
	runCoded(t, "not after a final loss", func(w *world) {
		w.Hook("DecodeChunk", replicatest.Fail(dfserr.ErrCorrupt))
		w.expect(w.decode(), errTooMuchLost)
		w.expectCalls("Renew", 1)
	})
	runCoded(t, "not with corrupt fragments", func(w *world) {
		w.unmountDisk() // so that no loss is final
		w.Hook("DecodeChunk", replicatest.Fail(dfserr.ErrCorrupt))
		w.expect(w.decode(), dfserr.ErrTooFewReplicas)
		w.expectCalls("Renew", 1)
	})
}

func TestDecodeWaitsForStragglers(t *testing.T) {
	after := func(halves time.Duration) replicatest.Hook { return replicatest.Delay(halves * stragglerWait / 2) }
	for name, c := range map[string]struct {
		second, third replicatest.Hook
		want          []dfs.ServerID
	}{
		"a little late":          {nil, after(1), replicaServers},
		"too late":               {nil, after(3), []dfs.ServerID{1, 2}},
		"late like the second":   {after(4), after(7), replicaServers},
		"needed after a failure": {replicatest.Fail(dfserr.ErrDiskFailed), after(4), []dfs.ServerID{1, 3}},
	} {
		runCoded(t, name, func(w *world) {
			w.hookDecodes(c.second, 2)
			w.hookDecodes(c.third, 3)
			w.Must(w.decode())
			w.expectReplicated(c.want...)
		})
	}
}

func TestCallersOfADecode(t *testing.T) {
	runCoded(t, "share it, and may give up", func(w *world) {
		w.Hook("DecodeChunk", replicatest.Delay(time.Second))
		w.giveUpAfter(time.Millisecond)
		w.expect(w.decode(), dfserr.ErrBusy)
		w.giveUpAfter(time.Minute)
		w.Must(w.decode())
		w.expectCalls("Renew", 1)
		w.expectReplicated(replicaServers...)
	})
	runCoded(t, "do not wait after the term", func(w *world) {
		w.EndTerm()
		w.Close()
		w.expect(w.decode(), dfserr.ErrBusy)
		w.expect(w.ctx.Err(), nil)
	})
}

func TestConversionsOfAChunkOfSnapshots(t *testing.T) {
	runCoded(t, "there and back", func(w *world) {
		w.leaveToSnapshot()
		w.Must(w.decode())
		w.expectReplicated(replicaServers...)
		w.Must(w.encode())
		w.check(w.Record(w.id).Coded != nil, "the chunk is not coded")
	})
}
