// Package audit writes who has asked the master for what: a line for each call about the tree
// (docs/adr/0041-audit-log.md).
//
// Calls are not delayed. Add puts an event into a queue of bounded size and returns; what does not
// fit is counted. One goroutine takes the queue ten times a second, finds the paths, and appends
// lines to the file. A file that cannot be written stops nobody: the log goes on trying, and says
// in a line of its own how many others are missing.
//
// # Paths
//
// A mount names a directory by its inode, and a file that it has looked up before by its inode
// alone. The log remembers under which names it has met inodes last (names), in the order of the
// events, so that a line has the path as it was at the time. A directory that it does not know is
// looked for in its parent (Tree), with bounded effort. What is not found is written as
// inode:NUMBER.
//
// # What it does not do
//
// It does not sync: a loss of power takes the last lines, as of any log. It does not rotate: it
// notices that the file was renamed or removed, and begins a new one.
//
// # Locks and goroutines
//
// queue.mu is a leaf. All else belongs to the one goroutine, which Close joins.
package audit

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/logfile"
)

// Config configures a Log. All fields are required.
type Config struct {
	// File is appended to. It is made, with mode 0600, when it does not exist.
	File string
	// Tree is asked about directories that no event has named yet.
	Tree Tree
	// Logger is told when the file cannot be written, and when it can again.
	Logger hclog.Logger
}

const (
	// batchDelay is how long events are gathered before they are written together.
	batchDelay = 100 * time.Millisecond
	// retryEvery is how often a file that could not be written is tried again while there are no
	// events.
	retryEvery = time.Second
	// flushBytes is how many bytes of lines are written in one go.
	flushBytes = 64 << 10
)

// Log is an audit log. Its methods are safe for concurrent use.
type Log struct {
	queue *queue
	wg    sync.WaitGroup

	// Of the goroutine.
	out   *logfile.File
	paths resolver
	lines []byte // not written yet
	count int64  // of lines
}

// Open opens the file and begins to write.
func Open(c Config) (*Log, error) {
	out, err := logfile.Open("audit log", c.File, c.Logger)
	if err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	l := &Log{queue: newQueue(queueBytes), out: out, paths: newResolver(c.Tree)}
	l.wg.Go(l.run)
	return l, nil
}

// Add takes events, in this order, and returns at once. What their fields point to must not be
// changed any more.
func (l *Log) Add(events ...Event) { l.queue.add(events) }

// Close writes what has been added, and closes the file. It is called once; events that are added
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
			l.lines = block[i].appendLine(l.lines, &l.paths)
			l.count++
			if len(l.lines) >= flushBytes {
				l.flush()
			}
		}
	}
	l.flush()
	if b.lost > 0 {
		l.paths.forgetAll() // a rename may be among them
	}
	l.out.Lost(b.lost)
	l.out.Calm(now)
}

func (l *Log) flush() {
	if l.count > 0 {
		l.out.Write(l.lines, l.count)
		l.lines, l.count = l.lines[:0], 0
	}
}
