package store

import (
	"strings"
	"testing"

	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// TestCostOfRandomOverwrites counts the bytes that a disk writes for each overwritten one, once its
// compactions have reached a steady rate.
func TestCostOfRandomOverwrites(t *testing.T) {
	suite.Long(t)
	const logs, size = 50, 2_000_000
	for percentFull, most := range map[int64]float64{20: 2, 50: 2, 80: 5} {
		bubble.Test(t, func(t *testing.T) {
			fsys := formatted(t, vfstest.NewMem())
			fsys.SetCapacity(logs * size * 100 / percentFull)
			in, opts := vfstest.NewInject(fsys), testOptions()
			opts.NoCompaction, opts.Reserve = false, 0
			o := fillDisk(t, openStore(t, in, opts), logs, size)
			overwrite := func(bytes int64) {
				for o.wrote = 0; o.wrote < bytes; o.s.wg.Wait() {
					must(t, o.overwrite(t))
					o.s.eachDisk(o.s.CollectGarbage)
				}
			}
			overwrite(2 * logs * size)
			in.Record()
			overwrite(4 * logs * size)
			var written float64
			for _, op := range in.Log() {
				if op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Name, chunksDir) {
					written += float64(op.Len) / float64(o.wrote)
				}
			}
			if t.Logf("%d %% full: %.2f bytes for each", percentFull, written); written > most {
				t.Errorf("that is more than %v", most)
			}
		})
	}
}
