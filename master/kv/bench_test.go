package kv

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// BenchmarkApply is the path of a create: three new keys and one changed, of a few hundred bytes,
// in batches of 256 indexes.
func BenchmarkApply(b *testing.B) {
	db := mustOpen(b, b.TempDir(), Options{})
	defer db.Close()
	value := make([]byte, 150)
	b.ReportAllocs()
	n := dfs.Index(0)
	for b.Loop() {
		n++
		txn := db.Begin(n)
		dir := key("i/", uint64(n%100))
		if _, _, err := txn.Get(dir); err != nil {
			b.Fatal(err)
		}
		binary.BigEndian.PutUint64(value, uint64(n))
		for _, k := range [][]byte{key("i/", uint64(n)<<8), append(key("d/", uint64(n%100)), key("/name", uint64(n))...), key("r/", uint64(n%4096)), dir} {
			if err := txn.Set(k, append([]byte(nil), value...)); err != nil {
				b.Fatal(err)
			}
		}
		if err := txn.Commit(); err != nil {
			b.Fatal(err)
		}
		if n%256 == 0 {
			must(b, db.Flush())
		}
	}
	must(b, db.Flush())
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "entries/s")
}

// BenchmarkSmallFiles stores 2,500 inline files a second and measures the cost of compaction: CPU
// time per file, and write amplification. It is meaningful from 100,000 files on (-benchtime
// 100000x). A higher rate would be less informative, because Badger then runs fewer, larger
// compactions.
func BenchmarkSmallFiles(b *testing.B) {
	db := mustOpen(b, b.TempDir(), Options{})
	defer db.Close()
	content := make([]byte, 4<<10+150)
	rand.NewChaCha8([32]byte{}).Read(content)
	written, cpu, began := diskWrites(b), processorTime(b), time.Now()
	n := uint64(0)
	for b.Loop() {
		n++
		txn := db.Begin(dfs.Index(n))
		binary.BigEndian.PutUint64(content, n)
		must(b, txn.Set(key("i/", n<<8), bytes.Clone(content)))
		must(b, txn.Set(append(key("d/", n%8), key("/name", n)...), make([]byte, 40)))
		must(b, txn.Set(key("i/", n%8), make([]byte, 100)))
		must(b, txn.Set(key("r/", n%1024), make([]byte, 150)))
		must(b, txn.Commit())
		if n%4 == 0 {
			must(b, db.Flush())
			time.Sleep(time.Until(began.Add(time.Duration(n) * time.Second / 2500)))
		}
	}
	must(b, db.Flush())
	b.ReportMetric(float64(diskWrites(b)-written)/float64(n)/float64(len(content)), "written/stored")
	b.ReportMetric((processorTime(b)-cpu).Seconds()/float64(n)*1e6, "cpu-µs/op")
}

// processorTime returns the CPU time that this process has used.
func processorTime(b *testing.B) time.Duration {
	var u unix.Rusage
	must(b, unix.Getrusage(unix.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// diskWrites is how many bytes this process has caused to be written to disks.
func diskWrites(b *testing.B) (n int64) {
	io, err := os.ReadFile("/proc/self/io")
	must(b, err)
	for line := range strings.Lines(string(io)) {
		_, _ = fmt.Sscanf(line, "write_bytes: %d", &n)
	}
	return n
}

func key(prefix string, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte(prefix), n) }

// BenchmarkGet reads keys of a state of 200,000.
func BenchmarkGet(b *testing.B) {
	db := mustOpen(b, b.TempDir(), Options{})
	defer db.Close()
	const keys = 200_000
	load(b, db, keys)
	view, err := db.Read()
	must(b, err)
	defer view.Close()
	b.Run("copy", func(b *testing.B) {
		b.ReportAllocs()
		for i := uint64(0); b.Loop(); i++ {
			if _, ok, err := view.Get(key("i/", i*7919%keys)); !ok || err != nil {
				b.Fatal(ok, err)
			}
		}
	})
	b.Run("view", func(b *testing.B) {
		b.ReportAllocs()
		for i := uint64(0); b.Loop(); i++ {
			if ok, err := view.View(key("i/", i*7919%keys), func([]byte) error { return nil }); !ok || err != nil {
				b.Fatal(ok, err)
			}
		}
	})
	b.Run("page of 1000", func(b *testing.B) {
		b.ReportAllocs()
		for i := uint64(0); b.Loop(); i++ {
			n := 0
			err := view.Iterate([]byte("i/"), key("i/", i*7919%(keys-2000)), func([]byte, []byte) bool {
				n++
				return n < 1000
			})
			if err != nil || n != 1000 {
				b.Fatal(n, err)
			}
		}
	})
	b.Run("verify hash", func(b *testing.B) {
		for b.Loop() {
			must(b, db.VerifyHash(context.Background()))
		}
		b.ReportMetric(float64(keys*b.N)/b.Elapsed().Seconds(), "keys/s")
	})
}

func load(b testing.TB, db *DB, keys uint64) {
	value := make([]byte, 150)
	for i := range keys {
		txn := db.Begin(dfs.Index(i + 1))
		binary.BigEndian.PutUint64(value, i)
		must(b, txn.Set(key("i/", i), append([]byte(nil), value...)))
		must(b, txn.Commit())
		if i%1000 == 999 {
			must(b, db.Flush())
		}
	}
	must(b, db.Flush())
}

// BenchmarkMemory reports what the process holds with a state like that of a million files.
func BenchmarkMemory(b *testing.B) {
	db := mustOpen(b, b.TempDir(), Options{})
	defer db.Close()
	load(b, db, 3_000_000)
	var m runtime.MemStats
	for b.Loop() {
		runtime.GC()
		runtime.ReadMemStats(&m)
	}
	b.ReportMetric(float64(m.HeapAlloc>>20), "heap-MiB")
	b.ReportMetric(float64(m.Sys>>20), "system-MiB")
}
