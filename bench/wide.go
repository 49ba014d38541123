package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfs"
)

// With -wide, bench measures one stream through a mount on a cluster with more disks than replicas.
// The disks are slowed down, so that two cores are not the limit.

const (
	wideServers  = 6
	wideSlowdown = 4
	// A chunk takes such a disk as long as a usual one takes a real disk.
	wideChunkSize = dfs.DefaultChunkSize / wideSlowdown
	// wideDiskRate is what one of those disks transfers, in bytes per second.
	wideDiskRate = float64(time.Second / (diskByteTime * wideSlowdown))
)

// wideRows returns the rows of -wide. Their values are percentages of wideDiskRate.
func wideRows() []row {
	const unit = "% of a disk"
	return []row{peerRow("wide: write one replica until fsync", unit, writeWide), peerRow("wide: read, cold", unit, readWide)}
}

// createWide creates an empty file, and returns its name in the mount.
func createWide(ctx context.Context, e *env, dir string, options client.CreateOptions) (string, error) {
	name := filepath.Join(dir, "stream")
	f, err := e.c.CreateFile(ctx, strings.TrimPrefix(name, e.mount), os.O_WRONLY, 0o644, options)
	if err != nil {
		return "", err
	}
	return name, f.Close()
}

// writeWide writes one replica, because three would keep all six disks busy in any design. Its
// chunks have the usual size, because the kernel would take a smaller one whole.
func writeWide(ctx context.Context, e *env, dir string) (float64, error) {
	name, err := createWide(ctx, e, dir, client.CreateOptions{Replication: 1})
	if err != nil {
		return 0, err
	}
	rate, err := e.coldRate(ctx, dir, e.streamBytes, func() error { return writeLocal(name, e.streamBytes) })
	return 100 * rate / wideDiskRate, err
}

func readWide(ctx context.Context, e *env, dir string) (float64, error) {
	name, err := createWide(ctx, e, dir, client.CreateOptions{ChunkSize: wideChunkSize})
	if err == nil {
		err = writeLocal(name, e.streamBytes)
	}
	if err == nil { // When the write leases end, the slowed disks are busy with the logs' footers.
		err = async.Sleep(ctx, closedSettleTime)
	}
	if err != nil {
		return 0, err
	}
	rate, err := e.coldRate(ctx, dir, e.streamBytes, func() error { return readFileWhole(name, e.streamBytes) })
	return 100 * rate / wideDiskRate, err
}
