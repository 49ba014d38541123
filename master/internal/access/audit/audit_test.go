package audit

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/bubble"
	"dfs/internal/event"
)

func open(t *testing.T, tree Tree) (l *Log, name string) {
	t.Helper()
	name = filepath.Join(t.TempDir(), "audit.log")
	l, err := Open(Config{File: name, Tree: tree, Logger: hclog.NewNullLogger()})
	if err != nil {
		t.Fatal(err)
	}
	return l, name
}

// TestCloseWritesAll: what was added is in the file once the log is closed, in the order of each
// caller.
func TestCloseWritesAll(t *testing.T) {
	l, name := open(t, newTree())
	var wg sync.WaitGroup
	for _, who := range []string{"a", "b", "c", "d"} {
		wg.Go(func() {
			for i := range 300 {
				l.Add(event.Event{User: who, Op: "stat", Src: path("/" + strings.Repeat("x", i))},
					event.Event{User: who, Op: "open", Src: path("/" + strings.Repeat("x", i))})
			}
		})
	}
	wg.Wait()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l.Add(event.Event{Op: "late"})
	if there, missing := count(t, name); there != 2400 || missing != 0 {
		t.Errorf("%d lines, %d missing", there, missing)
	}
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	last := map[string]int{}
	for line := range strings.Lines(string(text)) {
		f := fields(t, line)
		step := 2 * len(f["src"])
		if f["cmd"] == "open" {
			step++
		}
		if step <= last[f["ugi"]] {
			t.Fatalf("out of order: %s", line)
		}
		last[f["ugi"]] = step
	}
}

// TestAddNeverBlocks: while the log hangs, events are taken until the queue is full, and then
// counted; the file says how many are missing, and where.
func TestAddNeverBlocks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tree := newTree()
		tree.block = make(chan struct{})
		l, name := open(t, tree)
		l.queue.limit = 1 << 20
		l.Add(event.Event{Src: inode(5)})
		synctest.Sleep(batchDelay) // the log waits for the tree now
		const added = 1000
		long := strings.Repeat("x", 4000)
		for range added {
			l.Add(event.Event{Op: "stat", Src: path("/" + long)})
		}
		l.Add(event.Event{Op: "small"}) // it would fit, but would hide the position of the gap
		close(tree.block)
		synctest.Sleep(batchDelay)
		l.Add(event.Event{Op: "after", Src: path("/")})
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		there, missing := count(t, name)
		if most := int64(l.queue.limit / len(long)); there+missing != added+3 || there > most || there < most/2 {
			t.Errorf("%d lines and %d missing of %d", there, missing, added+3)
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if all := strings.Split(string(text), "\n"); strings.Contains(string(text), "cmd=small") ||
			!strings.Contains(all[len(all)-3], "\tmissing=") || !strings.Contains(all[len(all)-2], "cmd=after") {
			t.Error("the file does not say where lines are missing")
		}
	})
}

// TestWrittenSoon: a line is in the file a tenth of a second after its event, and a file that could
// not be written is completed without any further event.
func TestWrittenSoon(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, name := open(t, newTree())
		synctest.Wait()
		for i := range int64(3) {
			l.Add(event.Event{Op: "stat"})
			synctest.Sleep(batchDelay)
			if there, _ := count(t, name); there != i+1 {
				t.Errorf("%d lines after %d events", there, i+1)
			}
		}
		if err := errors.Join(os.Remove(name), os.Mkdir(name, 0o700)); err != nil { // the path is not writable now
			t.Fatal(err)
		}
		l.Add(event.Event{Op: "stat"})
		synctest.Sleep(batchDelay)
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
		synctest.Sleep(retryEvery)
		if there, missing := count(t, name); there != 0 || missing != 1 {
			t.Errorf("%d lines and %d missing once the file can be written again", there, missing)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}
