package main

import (
	"context"
	"path/filepath"
	"time"

	"dfs/internal/dfs"
)

// With -wide, bench measures one stream through a mount on a cluster with more disks than replicas.
// The disks are slowed down, so that two cores are not the limit.

const (
	wideServers  = 6
	wideSlowdown = 4
	// wideDiskRate is what one of those disks transfers, in MiB/s.
	wideDiskRate = float64(time.Second/(diskByteTime*wideSlowdown)) / dfs.MiB
)

// wideRows returns the rows of -wide. Their values are multiples of wideDiskRate.
func wideRows() []row {
	return []row{
		peerRow("wide: write until fsync", "disks", inDisks(writeWide)),
		peerRow("wide: read, cold", "disks", inDisks(readFromDisks(1))),
	}
}

func inDisks(w work) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		rate, err := w(ctx, e, dir)
		return rate / wideDiskRate, err
	}
}

func writeWide(ctx context.Context, e *env, dir string) (float64, error) {
	return e.coldRate(ctx, dir, e.streamBytes/dfs.MiB, func() error { return writeLocal(filepath.Join(dir, "stream"), e.streamBytes) })
}
