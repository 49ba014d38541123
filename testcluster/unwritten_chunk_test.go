package testcluster

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// A chunk that was added but never written used to be unreadable, even after a sync.
func TestUnwrittenChunkOutlastsABlackout(t *testing.T) {
	for _, age := range []time.Duration{0, dfs.SyncInterval} {
		withBlackoutSite(t, func(s *blackoutSite) {
			data := pattern(20_000, 1)
			f, err := s.c.CreateFile(s.ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB, Large: true})
			check(s.t, err)
			check(s.t, errors.Join(second(f.WriteAt(data, dfs.MiB)), f.Sync(s.ctx), f.Close()))
			time.Sleep(age)
			s.blackout()
			s.wantUsable(slices.Concat(make([]byte, dfs.MiB), data))
			check(s.t, s.c.Admin().Losses(s.ctx, "/", func(l client.Loss) error {
				s.t.Errorf("after %v, the file is listed: %+v", age, l)
				return nil
			}))
		})
	}
}
