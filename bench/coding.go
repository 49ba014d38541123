package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"time"

	"dfs/bench/internal/stats"
	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfs"
)

// These rows compare a coded file with a replicated one, on a cluster of their own. They set
// policies with the command, so that they compile against the SDK of any base (compare.go).

const (
	codingServers   = 7
	dataFragments   = 4
	parityFragments = 2

	replicatedFile = "/replicated/stream"
	codedFile      = "/coded/stream"
)

func codingRows() []row {
	reading := func(name, unit string, limit float64, killed int, read func(*codingCluster, context.Context, string) (float64, error)) row {
		return row{
			name: "coding: " + name, unit: unit, target: limit, lower: true,
			base: onCodingCluster(func(c *codingCluster, ctx context.Context) (float64, error) { return read(c, ctx, replicatedFile) }),
			run: onCodingCluster(func(c *codingCluster, ctx context.Context) (cpu float64, err error) {
				err = c.withoutServers(ctx, killed, func() error {
					cpu, err = read(c, ctx, codedFile)
					return err
				})
				return cpu, err
			}),
		}
	}
	const perGiB = "CPU s/GiB"
	oldClient := reading("sequential read by the base's client", perGiB, 1.8, 0, (*codingCluster).readWithBase)
	oldClient.usesBase = true
	return append([]row{
		reading("sequential read", perGiB, 1.15, 0, (*codingCluster).read),
		reading("random read 4 KiB, 16 callers", "CPU µs", 1.15, 0, (*codingCluster).readAtRandom),
		reading("sequential read, one server killed", perGiB, 2, 1, (*codingCluster).read),
		reading("sequential read, two servers killed", perGiB, 3, 2, (*codingCluster).read),
		oldClient,
		{
			name: "coding: encode, against writing", unit: perGiB, target: 1, lower: true, rounds: 3,
			base: onCodingCluster((*codingCluster).writeNext), run: onCodingCluster((*codingCluster).encodeNext),
		},
	}, conversionRows()...)
}

// codingCluster is a cluster with enough chunkservers to repair a stripe.
type codingCluster struct {
	*env
	uncoded string // the file that writeNext has written, until encodeNext codes it
}

// startCodingCluster starts a cluster beside that of e. The caller stops it.
func (e *env) startCodingCluster(ctx context.Context, s setup) (*codingCluster, error) {
	if err := e.dfs(ctx, "help", "policy"); err != nil {
		return nil, fmt.Errorf("%w: this version of dfs has no storage policies", errSkipped)
	}
	c := &codingCluster{env: &env{
		bin: e.bin, baseBin: e.baseBin, dir: filepath.Join(e.dir, e.fresh("coding")),
		setup: s, servers: codingServers, streamBytes: e.streamBytes, window: e.window,
	}}
	return c, c.start(ctx)
}

// onCodingCluster returns a measurement on the cluster that the rows share. It has replicatedFile
// and codedFile, and does not repair what killed servers hold.
func onCodingCluster(measure func(*codingCluster, context.Context) (float64, error)) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		if e.coding != nil {
			return measure(e.coding, ctx)
		}
		c, err := e.startCodingCluster(ctx, e.setup)
		if err != nil {
			return 0, err
		}
		e.coding = c
		if err := errors.Join(c.dfs(ctx, "admin", "settings", "set", "dead_after=24h"), c.write(ctx, replicatedFile), c.write(ctx, codedFile)); err != nil {
			return 0, err
		}
		if err := c.encode(ctx, codedFile); err != nil {
			return 0, err
		}
		return measure(c, ctx)
	}
}

// write writes the stream into a new directory.
func (c *codingCluster) write(ctx context.Context, name string) error {
	if err := c.c.Mkdir(ctx, path.Dir(name), 0o755); err != nil {
		return err
	}
	return c.writeStream(ctx, name)
}

// encode sets a policy on a file's directory, and waits until the file is coded and its replicas
// are gone.
func (c *codingCluster) encode(ctx context.Context, name string) error {
	code := fmt.Sprintf("%d+%d", dataFragments, parityFragments)
	if err := c.dfs(ctx, "policy", "set", path.Dir(name), "--after", "0", "--code", code); err != nil {
		return err
	}
	err := c.awaitChunks(ctx, name, "coded", func(k client.ChunkInfo) bool { return len(k.Replicas) == dataFragments+parityFragments })
	if err != nil {
		return err
	}
	_, err = c.settledDiskBytes(ctx)
	return err
}

// chunks asks the leader for a file's chunks. A coded chunk has its fragments as replicas.
func (c *codingCluster) chunks(ctx context.Context, name string) ([]client.ChunkInfo, error) {
	f, err := c.c.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	all, err := f.Locate(ctx, 0, int((c.streamBytes+dfs.DefaultChunkSize-1)/dfs.DefaultChunkSize))
	return all, errors.Join(err, f.Close())
}

// awaitChunks waits until done accepts every chunk of a file.
func (c *codingCluster) awaitChunks(ctx context.Context, name, state string, done func(client.ChunkInfo) bool) error {
	for deadline := time.Now().Add(10 * time.Minute); ; {
		all, err := c.chunks(ctx, name)
		left := len(slices.DeleteFunc(all, done))
		if err != nil || left == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%d chunks of %s are not %s", left, name, state)
		}
		if err := async.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

// fragmentsByServer counts a file's fragments with an index below end on each chunkserver.
func (c *codingCluster) fragmentsByServer(ctx context.Context, name string, end int) ([]int, error) {
	all, err := c.chunks(ctx, name)
	counts := make([]int, codingServers)
	for i, n := range c.cluster.Nodes("chunkserver") {
		for _, k := range all {
			if at := indexOn(k, n.Address); at >= 0 && at < end {
				counts[i]++
			}
		}
	}
	return counts, err
}

// indexOn returns the index of the fragment that a server has, or -1.
func indexOn(k client.ChunkInfo, addr string) int {
	return slices.IndexFunc(k.Replicas, func(r client.ReplicaInfo) bool { return r.Addr == addr })
}

// withoutServers runs f while the n chunkservers that have the most data fragments of codedFile are
// down.
func (c *codingCluster) withoutServers(ctx context.Context, n int, f func() error) (err error) {
	counts, err := c.fragmentsByServer(ctx, codedFile, dataFragments)
	if err != nil {
		return err
	}
	for range n {
		i := slices.Index(counts, slices.Max(counts))
		counts[i] = -1
		if err := c.cluster.KillChunkserver(ctx, i); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.cluster.StartChunkserver(ctx, i)) }()
	}
	return f()
}

// cpuPerGiBOf returns the CPU seconds per GiB of the stream that all processes spend on work.
func (c *codingCluster) cpuPerGiBOf(work func() error) (float64, error) {
	before := c.cpuSeconds()
	err := work()
	return (c.cpuSeconds() - before) / (float64(c.streamBytes) / dfs.GiB), err
}

// secondRun measures work once it has filled the caches, and has found out which servers are down.
func (c *codingCluster) secondRun(work func() error) (float64, error) {
	if err := work(); err != nil {
		return 0, err
	}
	return c.cpuPerGiBOf(work)
}

func (c *codingCluster) read(ctx context.Context, name string) (float64, error) {
	return c.secondRun(func() error { return c.readStream(ctx, name) })
}

func (c *codingCluster) readAtRandom(ctx context.Context, name string) (float64, error) {
	if err := c.readStream(ctx, name); err != nil {
		return 0, err
	}
	c.cpuPerCall = nil
	_, err := c.readBlocks(ctx, name)
	return stats.Median(c.cpuPerCall), err
}

// readWithBase reads with `dfs cat` of the base. That command has no option against local reads, so
// the chunkservers lose their sockets for those.
func (c *codingCluster) readWithBase(ctx context.Context, name string) (float64, error) {
	if c.baseBin == "" {
		return 0, fmt.Errorf("%w: it needs -base or -base-dfs", errSkipped)
	}
	for _, n := range c.cluster.Nodes("chunkserver") {
		if err := os.RemoveAll(filepath.Join(n.DataDir, "read.sock")); err != nil {
			return 0, err
		}
	}
	return c.secondRun(func() error {
		cat := exec.CommandContext(ctx, c.baseBin, "cat", name)
		cat.Env, cat.Stderr = c.loggedIn(), os.Stderr
		return cat.Run()
	})
}

func (c *codingCluster) writeNext(ctx context.Context) (float64, error) {
	c.uncoded = c.fresh("encode") + "/stream"
	if err := freeMemory(replicas * c.streamBytes); err != nil {
		return 0, err
	}
	return c.cpuPerGiBOf(func() error { return c.write(ctx, c.uncoded) })
}

// encodeNext leaves out the CPU time of this process, which only watches.
func (c *codingCluster) encodeNext(ctx context.Context) (float64, error) {
	if c.uncoded == "" {
		if _, err := c.writeNext(ctx); err != nil {
			return 0, err
		}
	}
	defer func() { c.uncoded = "" }()
	if err := freeMemory(replicas * c.streamBytes); err != nil {
		return 0, err
	}
	own := ownCPU()
	all, err := c.cpuPerGiBOf(func() error { return c.encode(ctx, c.uncoded) })
	return all - (ownCPU()-own).Seconds()/(float64(c.streamBytes)/dfs.GiB), err
}
