// Package audit writes the master's audit log, which has one line for each namespace call
// (docs/design/security.md). It is implementation.
//
// Logging never delays a call. Add puts an event into a bounded queue and returns; events that do
// not fit are counted. One goroutine drains the queue ten times a second, resolves the paths, and
// appends lines to the file. If the file cannot be written, the log keeps retrying and then writes
// a line with the number of lost lines.
//
// # Paths
//
// A mount names directories, and files that it has looked up before, by inode. The log therefore
// caches the last known name of each inode (names). It updates the cache in event order, so that a
// line shows the path at the time of the call. On a miss it searches a directory's parent (Tree),
// with bounded effort. An inode that it cannot resolve appears as inode:NUMBER.
//
// # What it does not do
//
// The log does not fsync, so a power loss drops the last lines. It does not rotate the file either,
// but starts a new one when it notices that the file was renamed or removed.
//
// # Locks and goroutines
//
// queue.mu is a leaf, and unauthenticatedCalls.mu is taken before it.
// Everything else belongs to the one goroutine, which Close joins.
package audit

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/event"
	"dfs/internal/logfile"
)

// Config configures a Log. All fields are required.
type Config struct {
	// File is the path to append to. Open creates it with mode 0600 if necessary.
	File string
	// Tree resolves directories that no event has named yet.
	Tree Tree
	// Logger gets a message when writing the file fails, and when it works again.
	Logger hclog.Logger
}

const (
	// batchDelay is how long events accumulate before they are written.
	batchDelay = 100 * time.Millisecond
	// retryEvery is how often an unwritable file is retried while there are no events.
	retryEvery = time.Second
	// flushBytes is the amount of buffered lines that triggers a write.
	flushBytes = 64 << 10
)

// Log is an audit log. Its methods are safe for concurrent use.
type Log struct {
	queue *queue
	wg    sync.WaitGroup

	unauthenticated unauthenticatedCalls

	// The writing goroutine owns these fields.
	out   *logfile.File
	paths resolver
	lines []byte // not written yet
	count int64  // of lines
}

// Open opens the file and starts the writing goroutine. It creates a missing directory.
func Open(c Config) (*Log, error) {
	if err := os.MkdirAll(filepath.Dir(c.File), 0o700); err != nil {
		return nil, fmt.Errorf("audit log %s: %w; create its directory for the master's user", c.File, err)
	}
	out, err := logfile.Open("audit log", c.File, c.Logger)
	if err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	l := &Log{queue: newQueue(queueBytes), out: out, paths: newResolver(c.Tree)}
	l.wg.Go(l.run)
	return l, nil
}

// Add queues events in order and does not block. The caller must not modify the data that their
// fields point to afterwards.
func (l *Log) Add(events ...event.Event) { l.queue.add(events) }

// Close writes the queued events and closes the file. It must be called once. Events that are added
// afterwards are dropped.
func (l *Log) Close() error {
	l.queue.end()
	l.wg.Wait()
	return l.out.Close()
}

func (l *Log) run() {
	wait := time.NewTimer(0)
	defer wait.Stop()
	for {
		batch := l.queue.take()
		l.write(batch)
		if batch.last {
			return
		}
		wait.Reset(retryEvery)
		select {
		case <-l.queue.nonEmpty:
		case <-wait.C:
			continue
		}
		wait.Reset(batchDelay)
		select {
		case <-l.queue.urgent:
		case <-wait.C:
		}
	}
}

// write writes a line for each event of a batch.
func (l *Log) write(b batch) {
	now := time.Now()
	l.paths.begin(now)
	for _, block := range b.blocks {
		for i := range block {
			l.lines = appendLine(l.lines, &block[i], &l.paths)
			l.count++
			if len(l.lines) >= flushBytes {
				l.flush()
			}
		}
	}
	l.flush()
	if b.lost > 0 {
		l.paths.forgetAll() // the lost events may include a rename
	}
	l.out.Lost(b.lost)
	l.out.LogRecovery(now)
}

func (l *Log) flush() {
	if l.count > 0 {
		l.out.Write(l.lines, l.count)
		l.lines, l.count = l.lines[:0], 0
	}
}

// Failing reports whether the last write to the file has failed.
func (l *Log) Failing() bool { return l.out.Failing() }
