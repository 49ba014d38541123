package audit

import (
	"encoding/binary"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/event"
)

func ordinary(src event.Path) event.Event {
	return event.Event{At: time.Now(), User: "1000", Addr: "10.0.0.7", Member: "client/ws1", Op: "stat", Src: src}
}

// BenchmarkAdd is what the log costs a call.
func BenchmarkAdd(b *testing.B) {
	l := &Log{queue: newQueue(queueBytes)}
	e := ordinary(path("/user/ann/data/2027/report.txt"))
	b.ReportAllocs()
	for n := 0; b.Loop(); n++ {
		if l.Add(e); n%1000 == 0 {
			l.queue.take()
		}
	}
}

// BenchmarkLine is the background cost of a line, five directories below the root.
func BenchmarkLine(b *testing.B) {
	r := newResolver(newTree())
	for i, name := range []string{"user", "ann", "data", "2027", "03"} {
		r.put(dfs.InodeID(i+2), dentry{dfs.InodeID(i + 1), name})
	}
	e := ordinary(named(6, "report.txt"))
	var line []byte
	b.ReportAllocs()
	for b.Loop() {
		line = appendLine(line[:0], &e, &r)
	}
}

// BenchmarkList is the cost of caching a listed name, while new ones keep arriving.
func BenchmarkList(b *testing.B) {
	r := newResolver(newTree())
	name := []byte("report-00000000.txt")
	b.ReportAllocs()
	for id := dfs.InodeID(2); b.Loop(); id++ {
		binary.LittleEndian.PutUint64(name[7:], uint64(id))
		r.put(id, dentry{1, string(name)})
	}
}
