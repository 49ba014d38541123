package testcluster

import (
	"bytes"
	"context"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// wantNamed checks that a read of /c/f fails, and that fsck names the file and suggests a revert.
func (r *codedRestore) wantNamed() {
	r.t.Helper()
	r.wantMissing("/c/f")
	named := false
	check(r.t, second(r.c.Admin().Fsck(r.ctx, "/", client.FsckOptions{}, func(f client.Finding) error {
		named = named || f.Path == "/c/f" && f.Left.Revertible
		return nil
	})))
	if !named {
		r.t.Error("fsck suggests no revert of the file")
	}
}

// A stripe outlives its decode, and the restore misses the replicas. The file used to have its
// earlier bytes, without any error.
func TestRestoreFindsOnlyAFormerStripe(t *testing.T) {
	for name, c := range map[string]struct{ inBackup, returns bool }{
		"the servers return": {inBackup: true, returns: true}, "a revert": {inBackup: true}, "coded after the backup": {returns: true},
	} {
		t.Run(name, func(t *testing.T) {
			withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
				r.createReplicated(codedRestoreSmall, 2, "/c/f")
				r.backUp()
				if r.code("/c/f"); c.inBackup {
					r.backUp()
				}
				earlier := r.want["/c/f"]
				r.noDeletions.Store(true)
				r.overwrite("/c/f", 0)
				lost := r.holders("/c/f", 0)
				killed := r.restore(lost...)
				r.noDeletions.Store(false)
				r.wantNamed()
				if c.returns {
					r.starts(r.ctx, r.t, killed...)
					r.settle()
					return
				}
				for _, id := range lost { // That accepts the loss of the servers, and not that of the writes.
					check(r.t, r.c.Admin().RemoveChunkserver(r.ctx, id, client.RemoveChunkserverOptions{}))
				}
				time.Sleep(5 * time.Second) // the other servers hear of it
				r.backUp()
				r.restore()
				time.Sleep(10 * time.Minute)
				check(r.t, second(r.c.Admin().RevertFile(r.ctx, "/c/f", client.RevertOptions{DryRun: true})))
				r.wantNamed()
				check(r.t, second(r.c.Admin().RevertFile(r.ctx, "/c/f", client.RevertOptions{})))
				r.want["/c/f"] = earlier
				r.verify()
				r.backUp()
				r.restore()
				r.verify()
			})
		})
	}
}

// A server was down during the decode, so it still has its fragment. That used to answer for its
// range of the chunk.
func TestRestoreFindsOneFormerFragment(t *testing.T) {
	withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
		r.createReplicated(codedRestoreSmall, 2, "/c/f")
		r.code("/c/f")
		r.backUp()
		away := r.index(r.t, r.holders("/c/f", 0)[0])
		r.kills(r.ctx, r.t, away)
		r.overwrite("/c/f", 0)
		lost := r.holders("/c/f", 0)
		check(r.t, r.KillMaster(r.ctx))
		check(r.t, second(r.launchChunkserver(r.ctx, away)))
		killed := r.restore(lost...)
		f, err := r.c.Open(r.ctx, "/c/f")
		check(r.t, err)
		short, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		got := make([]byte, dfs.BlockSize)
		if _, err := f.WithContext(short).ReadAt(got, 0); err == nil && !bytes.Equal(got, r.want["/c/f"][:len(got)]) {
			r.t.Error("a read returns earlier bytes")
		}
		check(r.t, f.Close())
		r.starts(r.ctx, r.t, killed...)
		r.settle()
	})
}
