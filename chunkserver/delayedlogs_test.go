package chunkserver

import (
	"io/fs"
	"strings"
	"testing"
	"time"

	"dfs/internal/vfs"
)

// delayedLogs is a disk on which calls on logs can be slow. Its probes stay fast, so it never
// counts as hung.
type delayedLogs struct {
	vfs.FS
	writes, syncs delays
}

// delays has the durations of the next calls. Later calls take no time.
type delays chan time.Duration

func (d delays) pass() {
	select {
	case takes := <-d:
		time.Sleep(takes)
	default:
	}
}

func (d delayedLogs) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil || !strings.HasPrefix(name, "chunks/") {
		return f, err
	}
	return delayedLog{f, d}, nil
}

type delayedLog struct {
	vfs.File
	disk delayedLogs
}

func (f delayedLog) WriteAt(p []byte, off int64) (int, error) {
	f.disk.writes.pass()
	return f.File.WriteAt(p, off)
}

func (f delayedLog) WriteVAt(bufs [][]byte, off int64) (int, error) {
	f.disk.writes.pass()
	return f.File.WriteVAt(bufs, off)
}

func (f delayedLog) Sync() error {
	f.disk.syncs.pass()
	return f.File.Sync()
}

// withDelayedLogs runs f on three servers. The test chunk has one unsynced mutation.
func withDelayedLogs(t *testing.T, f func(w *world)) {
	tune := func(c *Config) { c.Disks[0].FS = delayedLogs{c.Disks[0].FS, make(delays, 100), make(delays, 100)} }
	inBubble(t, 3, tune, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 1000), 9, 1)
		f(w)
	})
}

// delays returns the disk that withDelayedLogs has given a server.
func (nd *node) delays() delayedLogs { return nd.srv().cfg.Disks[0].FS.(delayedLogs) }
