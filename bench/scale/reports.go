package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the rows on a healthy cluster: reports, the heap and placement.

// chunkReports measures the reports of registered servers: those of ten, one after another, and
// those of all.
func chunkReports(ctx context.Context, c *cluster) error {
	servers := c.fleet.running()
	report := func(i int) error { return servers[i].reportNow() }
	const some = minRacks
	spent, err := c.measureAlone(ctx, func() error { return inParallel(some, 1, report) })
	if err != nil {
		return err
	}
	spent = cost{took: spent.took / some, cpu: spent.cpu / some, records: spent.records / some}
	c.print(fmt.Sprintf("one report of %d replicas", len(c.fleet.list(0))), spent)
	c.compareCost(comparison{"one report of the same length, 10 times the chunks", c.tenth(), c.largest(), 1.5}, spent)
	if c.shape == c.largest() {
		return nil // its start has measured all reports once, which is costly enough
	}
	if spent, err = c.measureAlone(ctx, func() error { return inParallel(len(servers), 2, report) }); err != nil {
		return err
	}
	c.print("all reports", spent)
	c.compareCost(comparison{"all reports, 10 times the servers, the same chunks", c.tenth(), c.wide(), 1.5}, spent)
	return nil
}

// masterHeap measures the heap after lookups of random files have filled the caches.
func masterHeap(ctx context.Context, c *cluster) error {
	lookups := min(c.files/10, 100_000)
	spent, err := c.measure(ctx, func() error {
		return inParallel(lookups, 16, func(i int) error {
			file := int(scramble(uint64(i)) % uint64(c.shape.files))
			_, err := c.client.Stat(ctx, "/"+dirName(file/filesPerDir)+"/"+fileName(file))
			return err
		})
	})
	if err != nil {
		return err
	}
	c.figure("lookup of a random file: master CPU", float64(spent.cpu.Microseconds())/float64(lookups), "µs")
	heap, err := c.masters[0].heap(ctx)
	if err != nil {
		return err
	}
	used, err := c.masters[0].usage()
	if err != nil {
		return err
	}
	c.figure("master heap", heap/dfs.MiB, "MiB")
	c.figure("master memory, without mapped files", used.memory/dfs.MiB, "MiB")
	c.compare(timed, comparison{"10 times the files", c.wide(), c.largest(), 1.2}, "master heap", heap)
	return nil
}

// placeChunks measures the master's CPU time for a new chunk, with 10 servers and with all.
func placeChunks(ctx context.Context, e *env) error {
	of := func(servers int) shape { return shape{layout: layout{filesPerDir, servers}, masters: 1} }
	limit := comparison{fmt.Sprintf("placing a chunk, %d servers against %d", e.servers, minRacks), of(minRacks), of(e.servers), 2}
	for _, s := range []shape{limit.small, limit.large} {
		c, err := e.newCluster(ctx, s)
		if err != nil {
			return err
		}
		if err := c.up(ctx); err != nil {
			return err
		}
		micros, err := c.addChunks(ctx)
		if err != nil {
			return err
		}
		e.figure(fmt.Sprintf("a new file with a chunk, %d servers: master CPU", s.servers), micros, "µs")
		c.compare(timed, limit, "master CPU", micros)
		if err := e.cleanUp(); err != nil {
			return err
		}
	}
	return nil
}

// addChunks creates files with a chunk that is placed but not written, which the SDK cannot do. It
// returns the master's CPU time for each, in microseconds.
func (c *cluster) addChunks(ctx context.Context) (float64, error) {
	pool := rpc.NewPool(rpc.TCP(), rpc.PoolOptions{})
	defer pool.Close()
	conn, err := pool.Get(c.addrs[0])
	if err != nil {
		return 0, err
	}
	master := dfsv1.NewMasterClient(conn)
	// Each session is so short that it needs no keep-alive messages.
	const perSession = 50
	sessions := 64
	if c.small {
		sessions = 4
	}
	spent, err := c.measureAlone(ctx, func() error {
		return inParallel(sessions, 32, func(int) error {
			opened, err := master.OpenSession(ctx, &dfsv1.OpenSessionRequest{Client: "scale", Nonce: rand.Uint64()})
			if err != nil {
				return err
			}
			for seq := range uint64(perSession) {
				if _, err := master.Create(ctx, &dfsv1.CreateRequest{
					Header: &dfsv1.MutationHeader{Session: opened.GetSession(), Seq: seq + 1, Caller: &dfsv1.Caller{}},
					Parent: &dfsv1.Ref{Path: []byte("/")}, Name: fmt.Appendf(nil, "%x-%d", opened.GetSession(), seq),
					Mode: 0o100644, WantChunk: true,
				}); err != nil {
					return err
				}
			}
			_, err = master.CloseSession(ctx, &dfsv1.CloseSessionRequest{Session: opened.GetSession()})
			return err
		})
	})
	if err != nil {
		return 0, err
	}
	chunks, err := c.masters[0].metric(ctx, "dfs_master_chunks")
	if want := c.shape.files + trials*sessions*perSession; err == nil && int(chunks) != want {
		err = fmt.Errorf("the cluster has %.0f chunks, want %d", chunks, want)
	}
	return float64(spent.cpu.Microseconds()) / float64(sessions*perSession), err
}
