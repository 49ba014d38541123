package testcluster

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// The tests of this file and of paper_reads_test.go repeat the micro-benchmarks of the GFS paper
// (Ghemawat, Gobioff and Leung 2003, §6.1) in virtual time. They move less data, and the network
// has no trunk between clients and servers. Disks and CPUs take no time.

const (
	paperHosts    = 16              // chunkservers, and also clients
	paperLink     = 100_000_000 / 8 // bytes per second, in each direction
	paperReplicas = 3
)

// paperCluster is the paper's cluster with its clients.
type paperCluster struct {
	*Cluster
	clients []*client.Client
}

// onPaperCluster runs scenario on the paper's cluster.
func onPaperCluster(t *testing.T, scenario func(ctx context.Context, t *testing.T, p *paperCluster)) {
	t.Helper()
	skipLargeWrites(t)
	inMemory(t, Config{Chunkservers: paperHosts}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		p := &paperCluster{Cluster: cl}
		for i := range paperHosts {
			p.clients = append(p.clients, cl.dial(ctx, t))
			cl.Net.SetRate(ClientHost(i), paperLink)
			cl.Net.SetRate(ChunkserverHost(i), paperLink)
		}
		t.Logf(paperRow, "workload", "clients", "MB/s", "limit", "share", "servers sent", "received")
		scenario(ctx, t, p)
	})
}

// paperRow is the format of the table that the tests log. Its last two columns are multiples of the
// bytes that the workload reads or writes.
const paperRow = "%-14s %7s %7s %7s %6s %13s %9s"

// paperWorkload is one measurement.
type paperWorkload struct {
	name    string
	clients int
	each    int64   // bytes that one client reads or writes
	limit   float64 // bytes per second that the network allows all clients together
	want    float64 // the least share of limit
	run     func(i int, c *client.Client) error
}

// measure runs a workload on its clients at once, until the last has finished. It logs a row of the
// table, and checks the share of the limit.
func (p *paperCluster) measure(t *testing.T, w paperWorkload) {
	t.Helper()
	sentBefore, receivedBefore := p.served()
	began := time.Now()
	var wg sync.WaitGroup
	for i, c := range p.clients[:w.clients] {
		wg.Go(func() {
			if err := w.run(i, c); err != nil {
				t.Errorf("%s, client %d: %v", w.name, i, err)
			}
		})
	}
	wg.Wait()
	total := float64(int64(w.clients) * w.each)
	rate := total / time.Since(began).Seconds()
	sent, received := p.served()
	t.Logf(paperRow, w.name, fmt.Sprint(w.clients), fmt.Sprintf("%.1f", rate/1e6), fmt.Sprintf("%.1f", w.limit/1e6),
		fmt.Sprintf("%.0f %%", 100*rate/w.limit),
		fmt.Sprintf("%.2f", float64(sent-sentBefore)/total), fmt.Sprintf("%.2f", float64(received-receivedBefore)/total))
	key := fmt.Sprint(strings.ReplaceAll(w.name, " ", "-"), "-", w.clients) // for bench/report
	t.Attr(key, fmt.Sprint(rate/1e6))
	t.Attr(key+"-limit", fmt.Sprint(w.limit/1e6))
	if share := rate / w.limit; share < w.want || share > 1 {
		t.Errorf("%s by %d clients: %.2f of the limit, want %.2f to 1", w.name, w.clients, share, w.want)
	}
}

// served returns the bytes that all chunkservers have sent and received.
func (p *paperCluster) served() (sent, received int64) {
	for i := range paperHosts {
		s, r := p.Net.Carried(ChunkserverHost(i))
		sent, received = sent+s, received+r
	}
	return sent, received
}

// TestPaperWrites: each client writes a new file, in writes of 1 MiB.
func TestPaperWrites(t *testing.T) {
	suite.Later(t)
	onPaperCluster(t, func(ctx context.Context, t *testing.T, p *paperCluster) {
		// In an empty cluster, the bound on each server's share of the chunks would spread the
		// writers.
		old := createLarge(ctx, t, p.clients[0], "/old", paperReplicas)
		for i := range int64(16 * paperHosts) {
			_, err := old.WriteAt([]byte{1}, i*dfs.DefaultChunkSize)
			check(t, err)
		}
		check(t, old.Close())
		time.Sleep(time.Minute)

		write := func(clients int, each int64, limit, want float64) {
			p.measure(t, paperWorkload{
				name: "write", clients: clients, each: each, limit: limit, want: want,
				run: func(i int, c *client.Client) error {
					f := createLarge(ctx, t, c, fmt.Sprintf("/%d-of-%d", i, clients), paperReplicas)
					streamMarked(t, f.Buffered(), each, func(int64) {})
					return f.Close()
				},
			})
		}
		write(1, dfs.DefaultChunkSize, paperLink, 0.9)
		// The slowest client decides, and with fewer chunks that depends on the luck of the ring.
		write(paperHosts, 4*dfs.DefaultChunkSize, paperHosts*paperLink/float64(paperReplicas), 0.8)
	})
}

// TestPaperAppends: all clients append records of 1 MiB to one file. The links of its last chunk's
// servers are the limit.
func TestPaperAppends(t *testing.T) {
	suite.Later(t)
	onPaperCluster(t, func(ctx context.Context, t *testing.T, p *paperCluster) {
		appendAll := func(clients int, records int64, want float64) {
			path := fmt.Sprint("/log-", clients)
			check(t, createLarge(ctx, t, p.clients[0], path, paperReplicas).Close())
			p.measure(t, paperWorkload{
				name: "record append", clients: clients, each: records * dfs.MiB, limit: paperLink, want: want,
				run: func(_ int, c *client.Client) error {
					f, err := c.OpenFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0)
					if err != nil {
						return err
					}
					record := make([]byte, dfs.MiB)
					for range records {
						if _, err := f.Append(ctx, record); err != nil {
							return err
						}
					}
					return f.Close()
				},
			})
		}
		appendAll(1, 64, 0.7)
		appendAll(paperHosts, 8, 0.8)
	})
}
