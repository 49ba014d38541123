package fragments

import (
	"bytes"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// withoutFragment returns a stripe of the code 2+1 whose second server has a new disk.
func withoutFragment(t *testing.T) *cluster {
	c := smallCluster(t, twoPlusOne)
	must(t, c.servers[1].cfg.Store.Delete(testStripe, testVersion))
	return c
}

// The rows include those of the chunk's last block and of its state.
func TestDecodeGivesUpOnlyLostBlocks(t *testing.T) {
	for row := int64(0); row < smallFragment; row += dfs.BlockSize {
		c := withoutFragment(t)
		c.damage(c.servers[0], row)
		wantErr(t, c.read(c.spare(), row, 1), dfserr.ErrCorrupt)
		wantErr(t, commit(c.spare().Decode(t.Context(), c.config(), Loss{MaxBytes: dfs.BlockSize})), dfserr.ErrCorrupt)
		must(t, commit(c.spare().Decode(t.Context(), c.config(), Loss{MaxBytes: 2 * dfs.BlockSize})))
		log, off := c.spare().log(testChunk), int64(0)
		wantErr(t, log.Verify(t.Context(), nil), dfserr.ErrCorrupt)
		for want := range slices.Chunk(c.data, dfs.BlockSize) {
			if res, err := log.ReadAt(off, dfs.BlockSize); off%smallFragment == row {
				wantErr(t, err, dfserr.ErrCorrupt)
			} else if must(t, err); !bytes.Equal(res.Data, want) {
				t.Errorf("with the row at %d lost, the block at %d is wrong", row, off)
			}
			off += dfs.BlockSize
		}
	}
}

func TestDecodeGivesUpNothingInDoubt(t *testing.T) {
	each(t, map[string]func(c *cluster){
		"a server is down": func(c *cluster) {
			c.damage(c.servers[0], 0)
			c.servers[1].down = true
		},
		"fragments are only missing": func(c *cluster) { must(t, c.servers[0].cfg.Store.Delete(testStripe, testVersion)) },
		"damage in transit": func(c *cluster) {
			c.servers[0].onReply = func(_ *dfsv1.ReadFragmentRequest, p *Piece) error {
				garble(p, 10)
				return nil
			}
		},
	}, func(t *testing.T, prepare func(c *cluster)) {
		c := withoutFragment(t)
		prepare(c)
		wantErr(t, commit(c.spare().Decode(t.Context(), c.config(), Loss{MaxBytes: dfs.MiB})), dfserr.ErrNoReplica)
	})
}

func TestBadBlockInTheLastTable(t *testing.T) {
	c := withoutFragment(t)
	c.damage(c.servers[2], smallFragment)
	c.decode()
}
