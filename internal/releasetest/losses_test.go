package releasetest

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/testcluster"
)

// A release that lists lost writes keeps a file on that list. This file uses commands, because
// earlier SDKs lack the calls.
const revertedFile = "/lost/reverted"

// reverted makes a file lose all logs of its second chunk, and accepts the loss.
func (k *keeper) reverted(p *program) {
	if _, help := p.run("help", "admin"); !strings.Contains(help, "losses") {
		return
	}
	k.file(revertedFile, dfs.MiB+200_000, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	chunks, err := k.c.Admin().Chunks(k.ctx, revertedFile)
	k.must(err)
	nodes := k.p.Nodes("chunkserver")
	for i, node := range nodes {
		k.must(k.p.KillChunkserver(k.ctx, i))
		k.must(os.RemoveAll(logOf(node, chunks[1].Chunk)))
	}
	for i := range nodes {
		k.must(k.p.StartChunkserver(k.ctx, i))
	}
	for poll := time.Tick(time.Second); !p.listsLoss(k.p); <-poll {
		k.must(k.ctx.Err())
		p.run("admin", "revert", "--masters", k.p.Masters()[0], revertedFile) // it fails until all servers have reported
	}
}

// logOf returns the path of a chunk's log on a chunkserver.
func logOf(node testcluster.Node, chunk client.ChunkID) string {
	name := chunk.String()
	return filepath.Join(node.DataDir, "chunks", name[len(name)-2:], name)
}

func (p *program) listsLoss(cluster testcluster.Nodes) bool {
	_, listed := p.run("admin", "losses", "--masters", strings.Join(cluster.Masters(), ","))
	return strings.Contains(listed, revertedFile)
}

// checkLosses checks that the release's lost writes are still listed.
func (o *opened) checkLosses() {
	o.t.Helper()
	if _, kept := o.release.tree[strconv.Quote(revertedFile)]; kept && !newProgram(o.t).listsLoss(o.cl) {
		o.t.Errorf("'dfs admin losses' does not list %s", revertedFile)
	}
}
