package testcluster

import (
	"errors"
	"os"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
)

func TestOnlyReplicaLeavesAFullDisk(t *testing.T) {
	const reserve = 4 * dfs.MiB
	withCodedCluster(t, Config{Chunkservers: 2, Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = reserve }}, func(w *codedCluster) {
		f := &codedFile{path: "/f", want: pattern(100_000, 1)}
		file, err := w.c.CreateFile(w.ctx, f.path, os.O_RDWR, 0o666, client.CreateOptions{ChunkSize: codedChunkSize, Replication: 1})
		w.must(err)
		w.must(errors.Join(second(file.Write(f.want)), file.Close()))
		appendOnFullDisk := func() error {
			server := w.layout(f).servers[0]
			w.cl.kills(w.ctx, w.t, server) // a running server would notice only after some megabytes
			w.disk(server).SetCapacity(reserve)
			w.cl.starts(w.ctx, w.t, server)
			time.Sleep(5 * time.Second)
			more, off := pattern(900_000, 2), len(f.want)
			f.want = append(f.want, more...)
			return w.change(w.c, f, func(file *client.File) error { return second(file.WriteAt(more, int64(off))) })
		}
		w.must(appendOnFullDisk())
		w.verify(f.path, f.want)
		wantErr(w.t, "an append while all disks are full", appendOnFullDisk(), client.ErrNoSpace)
	})
}
