package master

import (
	"errors"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A group of leases includes only the unused chunks of which the caller is the primary.
func TestLeaseGroup(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		chunk := w.create("f", func(r *dfsv1.CreateRequest) { r.WantChunk = true }).GetChunks()[0]
		ask := func(server uint64, chunks ...uint64) ([]*dfsv1.AcquireLeaseReply, error) {
			r, err := w.server(server).cluster().AcquireLease(w.ctx(), &dfsv1.AcquireLeaseRequest{Server: server, NewChunks: chunks})
			return r.GetGranted(), err
		}
		id, primary, secondary := chunk.GetChunk(), ids(chunk)[0], ids(chunk)[1]
		if got, err := ask(secondary, id); err != nil || len(got) != 0 {
			t.Errorf("a secondary gets %v, %v", got, err)
		}
		got, err := ask(primary, id+1000, id, id)
		if err != nil || len(got) != 1 || got[0].GetConfig().GetChunk() != id || !got[0].GetFirst() || got[0].GetNoAppend() {
			t.Errorf("the primary gets %v, %v", got, err)
		}
		if got, err := ask(primary, id); err != nil || len(got) != 0 {
			t.Errorf("for a used chunk, the primary gets %v, %v", got, err)
		}
		if _, err := ask(primary, make([]uint64, dfs.LeasesPerCall+1)...); !errors.Is(err, dfserr.ErrTooBig) {
			t.Errorf("too many chunks: %v", err)
		}
	})
}
