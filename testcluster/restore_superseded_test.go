package testcluster

import (
	"testing"
	"time"
)

// A restore finds only a stripe that its servers have failed to delete. The leader deleted the
// newer replicas when they returned.
func TestRestoreOfASupersededStripe(t *testing.T) {
	for name, inBackup := range map[string]bool{"coded before the backup": true, "coded after it": false} {
		t.Run(name, func(t *testing.T) {
			withCodedRestore(t, Config{Chunkservers: 6}, func(r *codedRestore) {
				r.createReplicated(codedRestoreSmall, 2, "/c/f")
				r.backUp()
				if r.code("/c/f"); inBackup {
					r.backUp()
				}
				r.noDeletions.Store(true)
				r.overwrite("/c/f", 0)
				killed := r.restore(r.holders("/c/f", 0)...)
				r.noDeletions.Store(false)
				r.starts(r.ctx, r.t, killed...)
				time.Sleep(time.Minute)
				r.backUp()
				r.restore()
				r.verify()
			})
		})
	}
}
