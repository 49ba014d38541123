package testcluster

import (
	"bytes"
	"context"
	"net"
	"os"
	"sync/atomic"
	"testing"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// bulkCounts counts the dialed connections that have sent, and received, half a MiB.
type bulkCounts struct{ sent, received atomic.Int64 }

type bulkNetwork struct {
	rpc.Network
	counts *bulkCounts
}

func (n bulkNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &bulkConn{Conn: conn, counts: n.counts}, nil
}

type bulkConn struct {
	net.Conn
	counts         *bulkCounts
	sent, received atomic.Int64
}

func (c *bulkConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	countBulk(&c.counts.received, &c.received, int64(n))
	return n, err
}

func (c *bulkConn) Write(p []byte) (int, error) {
	countBulk(&c.counts.sent, &c.sent, int64(len(p)))
	return c.Conn.Write(p)
}

func countBulk(conns, total *atomic.Int64, n int64) {
	if now := total.Add(n); now >= dfs.MiB/2 && now-n < dfs.MiB/2 {
		conns.Add(1)
	}
}

// TestLanes: the writes of four chunks take four connections on each hop, and so do the reads of
// one chunk.
func TestLanes(t *testing.T) {
	const lanes = 4
	var ofClient, ofServers bulkCounts
	cfg := Config{
		Chunkservers: 2,
		Client:       func(c *client.Config) { c.DataConns, c.Network = lanes, bulkNetwork{c.Network, &ofClient} },
		Chunkserver: func(_ int, c *chunkserver.Config) {
			c.DataConns, c.Network = lanes, bulkNetwork{c.Network, &ofServers}
		},
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		f, err := cl.dial(ctx, t).CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB, Replication: 2, Large: true})
		check(t, err)
		want, got := bytes.Repeat([]byte("lane"), dfs.MiB/4), make([]byte, dfs.MiB)
		for i := range int64(lanes) {
			_, err := f.WriteAt(want, i*dfs.MiB)
			check(t, err)
		}
		for range 8 + lanes { // the first reads measure the server
			if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the read returned wrong bytes, or %v", err)
			}
		}
		check(t, f.Close())
		if w, fw, r := ofClient.sent.Load(), ofServers.sent.Load(), ofClient.received.Load(); w != lanes || fw != lanes || r != lanes {
			t.Errorf("writes took %d connections, forwarding %d and reads %d, want %d each", w, fw, r, lanes)
		}
	})
}
