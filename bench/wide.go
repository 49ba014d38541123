package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"dfs/client"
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
	return []row{peerRow("wide: write until fsync", unit, writeWide), peerRow("wide: read, cold", unit, readWide)}
}

// createWide creates an empty file with chunks of wideChunkSize, and returns its name in the mount.
func createWide(ctx context.Context, e *env, dir string) (string, error) {
	name := filepath.Join(dir, "stream")
	f, err := e.c.CreateFile(ctx, strings.TrimPrefix(name, e.mount), os.O_WRONLY, 0o644, client.CreateOptions{ChunkSize: wideChunkSize})
	if err != nil {
		return "", err
	}
	return name, f.Close()
}

func writeWide(ctx context.Context, e *env, dir string) (float64, error) {
	name, err := createWide(ctx, e, dir)
	if err != nil {
		return 0, err
	}
	rate, err := e.coldRate(ctx, dir, e.streamBytes, func() error { return writeLocal(name, e.streamBytes) })
	return 100 * rate / wideDiskRate, err
}

func readWide(ctx context.Context, e *env, dir string) (float64, error) {
	name, err := createWide(ctx, e, dir)
	if err == nil {
		err = writeLocal(name, e.streamBytes)
	}
	if err != nil {
		return 0, err
	}
	rate, err := e.coldRate(ctx, dir, e.streamBytes, func() error { return readFileWhole(name, e.streamBytes) })
	return 100 * rate / wideDiskRate, err
}
