package fusefs_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// answered returns how many requests of a kind a mount has answered.
func answered(t *testing.T, mount, kind string) int {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(mount, ".dfs", "stats"))
	if err != nil {
		t.Fatal(err)
	}
	for in := bufio.NewScanner(bytes.NewReader(text)); in.Scan(); {
		if v, ok := strings.CutPrefix(in.Text(), fmt.Sprintf("dfs_fuse_ops_total{op=%q} ", kind)); ok {
			var n int
			if _, err := fmt.Sscan(v, &n); err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	return 0 // a kind has no line before its first request is counted
}

// watched is a file or directory that one mount has open and polls continuously while another
// changes it.
type watched struct {
	name string
	fd   int
}

func (w *watched) stat(t *testing.T) unix.Stat_t {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Fstat(w.fd, &st); err != nil {
		t.Fatal(err)
	}
	return st
}

// looks is how often a file is polled before a change, so that the kernel is sure to have cached
// its attributes.
const looks = 10

// TestKernelForgets lets one mount's kernel cache attributes while another mount changes them. Each
// change must be visible as soon as its call has returned.
func TestKernelForgets(t *testing.T) {
	suite.Long(t)
	a, _ := mountCluster(t)
	b, _ := mountCluster(t)
	dir := filepath.Base(freshDir(t, b))
	in := func(mount string, name ...string) string {
		return filepath.Join(append([]string{mount, dir}, name...)...)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	absent := func(name string) {
		t.Helper()
		if err := unix.Access(name, unix.F_OK); !errors.Is(err, unix.ENOENT) {
			t.Fatalf("%s, which is gone: %v", name, err)
		}
	}
	// change makes the nth change to w through mount b, and checks it at once through a.
	kinds := []struct {
		name   string
		change func(w *watched, n int)
	}{
		{"chmod", func(w *watched, n int) {
			mode := uint32(0o600 + n%64)
			must(unix.Chmod(in(b, w.name), mode))
			if got := w.stat(t).Mode & 0o7777; got != mode {
				t.Fatalf("change %d of %s: mode %#o, want %#o", n, w.name, got, mode)
			}
		}},
		{"truncate", func(w *watched, n int) {
			must(os.Truncate(in(b, w.name), int64(n+1)))
			if got := w.stat(t).Size; got != int64(n+1) {
				t.Fatalf("change %d of %s: length %d", n, w.name, got)
			}
		}},
		{"write", func(w *watched, n int) {
			want := bytes.Repeat([]byte{byte('a' + n%26)}, 3000)
			must(os.WriteFile(in(b, w.name), want, 0o644))
			got := make([]byte, 4000)
			read, err := unix.Pread(w.fd, got, 0)
			must(err)
			if !bytes.Equal(got[:read], want) {
				t.Fatalf("change %d of %s: read %d bytes %.1q, want %.1q", n, w.name, read, got[:read], want)
			}
		}},
		{"link", func(w *watched, n int) {
			must(os.Link(in(b, w.name), in(b, w.name+"-too")))
			if got := w.stat(t).Nlink; got != 2 {
				t.Fatalf("change %d of %s: %d links after link", n, w.name, got)
			}
			must(unix.Access(in(a, w.name+"-too"), unix.F_OK))
			must(os.Remove(in(b, w.name+"-too")))
			if got := w.stat(t).Nlink; got != 1 {
				t.Fatalf("change %d of %s: %d links after unlink", n, w.name, got)
			}
			absent(in(a, w.name+"-too"))
		}},
		{"rename", func(w *watched, n int) {
			must(os.Rename(in(b, w.name), in(b, w.name+"'")))
			absent(in(a, w.name))
			must(unix.Access(in(a, w.name+"'"), unix.F_OK))
			must(os.Rename(in(b, w.name+"'"), in(b, w.name)))
			must(unix.Access(in(a, w.name), unix.F_OK))
			absent(in(a, w.name+"'"))
		}},
		{"directory", func(w *watched, n int) {
			must(os.Mkdir(in(b, w.name, "sub"), 0o755))
			if got := w.stat(t).Nlink; got != 3 {
				t.Fatalf("change %d of %s: %d links after mkdir", n, w.name, got)
			}
			must(unix.Access(in(a, w.name, "sub"), unix.F_OK))
			must(os.Remove(in(b, w.name, "sub")))
			if got := w.stat(t).Nlink; got != 2 {
				t.Fatalf("change %d of %s: %d links after rmdir", n, w.name, got)
			}
			absent(in(a, w.name, "sub"))
		}},
	}
	const each, rounds = 25, 2
	var all []*watched
	for i := range each * len(kinds) {
		w := &watched{name: fmt.Sprint(kinds[i%len(kinds)].name, i)}
		if kinds[i%len(kinds)].name == "directory" {
			must(os.Mkdir(in(b, w.name), 0o755))
		} else {
			must(os.WriteFile(in(b, w.name), bytes.Repeat([]byte("."), 3000), 0o644))
		}
		var err error
		w.fd, err = unix.Open(in(a, w.name), unix.O_RDONLY, 0)
		must(err)
		defer unix.Close(w.fd)
		all = append(all, w)
	}
	// While nothing changes, the kernel answers from its cache. It must first get the attributes
	// without validity for a while, so poll until then.
	looked, asked := 0, 1
	for end := time.Now().Add(30 * time.Second); asked*2 > looked; {
		if time.Now().After(end) {
			t.Fatalf("attributes were looked at %d times, and the mount was asked for them %d times", looked, asked)
		}
		before := answered(t, a, "getattr")
		looked = 0
		for _, w := range all {
			unix.Pread(w.fd, make([]byte, 4000), 0) // while a read would update the access time, it needs a GETATTR
			for range looks {
				w.stat(t)
				looked++
			}
		}
		asked = answered(t, a, "getattr") - before
	}
	t.Logf("attributes were looked at %d times, and the mount was asked for them %d times", looked, asked)
	// Other threads poll constantly, so that replies are always in flight.
	var now atomic.Pointer[watched]
	now.Store(all[0])
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			p := make([]byte, 4000)
			for {
				select {
				case <-stop:
					return
				case <-time.After(50 * time.Microsecond): // leaves CPU time for the rest of the test
				}
				var st unix.Stat_t
				w := now.Load()
				if strings.HasPrefix(w.name, "write") {
					// If two threads request attributes concurrently, the kernel believes the one
					// that runs first, even if its reply is the older one. fstat returns the reply
					// itself, but a read uses the length that the kernel has stored.
					continue
				}
				unix.Fstat(w.fd, &st)
				unix.Pread(w.fd, p, 0)
				unix.Stat(in(a, w.name), &st)
			}
		})
	}
	defer wg.Wait()
	defer close(stop)
	for n := range rounds {
		for i, w := range all {
			now.Store(w)
			unix.Pread(w.fd, make([]byte, 4000), 0)
			for range looks {
				w.stat(t)
			}
			kinds[i%len(kinds)].change(w, n)
		}
	}
}
