package fragments

import (
	"errors"
	"slices"
	"testing"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

func TestDecodedLogHasItsHistoryAndConfiguration(t *testing.T) {
	c := newUncoded(t, twoPlusOne, 10_000)
	rep, err := c.primary().cfg.Store.Create(testChunk, 5)
	must(t, err)
	c.write(rep, 0, c.data)
	c.data = c.data[:9000]
	must(t, rep.Append(&store.Mutation{Kind: store.KindTruncate, Version: 5, Seq: 2, Off: 9000, TruncVersion: 4}))
	must(t, errors.Join(rep.SetCommitted(2), rep.SetVersion(testVersion)))
	c.encodeAll()
	c.decode()

	old, cfg := c.config(), c.config()
	cfg.Pins = []uint64{7}
	must(t, commit(c.spare().Decode(t.Context(), cfg, Loss{})))
	if got := c.spare().state(testChunk); uint64(got.Version) != cfg.GetVersion() || !slices.Equal(got.Pins, []dfs.Index{7}) {
		t.Errorf("the log has the version %d and the pins %v", got.Version, got.Pins)
	}
	wantErr(t, commit(c.spare().Decode(t.Context(), old, Loss{})), dfserr.ErrStaleVersion)
}

func TestFailedDecodeCanBeRepeated(t *testing.T) {
	each(t, map[string]int64{"bytes": 0, "state": smallFragment - dfs.BlockSize}, func(t *testing.T, off int64) {
		c := smallCluster(t, twoPlusOne)
		c.damage(c.servers[1], off)
		c.servers[2].down = true
		wantErr(t, commit(c.spare().Decode(t.Context(), c.config(), Loss{})), dfserr.ErrNoReplica)
		c.servers[2].down = false
		c.decode()
	})
}

func TestDecodeOnAFaultyDisk(t *testing.T) {
	type test struct {
		fault vfstest.Fault
		want  error
	}
	each(t, map[string]test{
		"full":       {vfstest.Fault{Err: vfstest.NoSpace}, dfserr.ErrNoSpace},
		"lost write": {vfstest.Fault{Lie: true}, dfserr.ErrCorrupt},
	}, func(t *testing.T, tc test) {
		c := smallCluster(t, twoPlusOne)
		c.spare().disk.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite && op.Len > dfs.BlockSize }, tc.fault)
		_, err := c.spare().Decode(t.Context(), c.config(), Loss{})
		wantErr(t, err, tc.want)
		c.decode()
	})
}
