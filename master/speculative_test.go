package master

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

func (w *world) listAhead(dir uint64) error {
	return second(w.client.ReadDir(w.ctx(), &dfsv1.ReadDirRequest{
		Caller: &dfsv1.Caller{}, Ref: inode(dir), Limit: 10, Session: w.session, Speculative: true,
	}))
}

// The leader's entries of a delegated directory may lack the holder's changes, and a guess is no
// reason to recall the delegation.
func TestSpeculativeListingOfDelegatedDirectory(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		w.open()
		wantErr(t, "another session's listing", w.listAhead(w.ino), dfserr.ErrNamesHeld)
		if n, err := w.l.Inode(dfs.InodeID(w.ino)); err != nil || n.DelegatedTo != w.holder {
			t.Errorf("the directory is delegated to session %d, want %d: %v", n.DelegatedTo, w.holder, err)
		}
	})
}

// A new leader does not know which entries the holders of earlier leases have cached. A speculative
// listing waits for no entry, so it could reveal a change that such a cache still contradicts.
func TestSpeculativeListingAwaitsOldLeases(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		w.revoke()
		w.restart(true)
		w.open()
		wantErr(t, "while old leases may be in use", w.listAhead(w.ino), dfserr.ErrInUse)
		l, err := w.m.lead()
		wantErr(t, "lead", err, nil)
		<-l.Coherence.Ready()
		wantErr(t, "afterwards", w.listAhead(w.ino), nil)
	})
}
