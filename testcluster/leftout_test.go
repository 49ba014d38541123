package testcluster

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// leaveUnacknowledgedWrite appends a write to the log of a stopped server, as a primary does that
// dies before it has forwarded it.
func (w *codedCluster) leaveUnacknowledgedWrite(l chunkLayout, server int) {
	w.t.Helper()
	st, err := store.Open(w.ctx, []store.Disk{{Name: "disk", FS: w.disk(server)}}, store.Options{})
	w.must(err)
	rep, err := st.Replica(l.log)
	w.must(err)
	state, err := rep.State()
	w.must(err)
	data := []byte("never acknowledged")
	w.must(errors.Join(rep.Append(&store.Mutation{
		Kind: store.KindWrite, Version: state.Version, Seq: state.LastSeq + 1,
		Len: int64(len(data)), Data: [][]byte{data}, CRCs: dfs.BlockCRCs(0, data),
	}), st.Close()))
}

// A former primary rejoins to supply a bad block, just when the others restart. They used to forget
// that they had gone on without its last write, and adopted it.
func TestRepairAdoptsNoUnacknowledgedWrite(t *testing.T) {
	withCodedCluster(t, Config{Chunkservers: 3}, func(w *codedCluster) {
		f := w.create(100_000)
		l := w.layout(f)
		former, others := l.servers[0], l.pick(1, 2)
		time.Sleep(time.Minute) // the primary releases its lease
		w.cl.kills(w.ctx, w.t, former)
		w.leaveUnacknowledgedWrite(l, former)
		w.must(second(w.c.CreateSnapshot(w.ctx, f.dir, "s")))
		w.verify(f.dir+"/.snapshot/s/f", f.want)
		w.damage(f, l, 1, badBlock)
		w.damage(f, l, 2, badBlock)
		if _, err := w.cl.dial(w.ctx, w.t).ReadFile(w.ctx, f.path); err == nil {
			w.t.Fatal("the bad block can be read")
		}

		rejoins := make(chan struct{})
		signal := sync.OnceFunc(func() { close(rejoins) })
		w.setFault(func(_ context.Context, method string, server int) rpc.Fault {
			if method != "Prepare" || server != former {
				return rpc.Fault{}
			}
			signal()
			return rpc.Fault{Delay: time.Second}
		})
		w.cl.starts(w.ctx, w.t, former)
		<-rejoins
		w.cl.kills(w.ctx, w.t, others...)
		w.setFault(nil)
		w.cl.starts(w.ctx, w.t, others...)
		time.Sleep(time.Minute)
		w.settle()
		w.c = w.cl.dial(w.ctx, w.t)
		w.verify(f.dir+"/.snapshot/s/f", f.want)
	})
}
