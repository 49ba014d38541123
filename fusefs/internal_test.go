package fusefs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/internal/dfs"
)

// TestBazilFields checks that bazil's types have the fields that are set here.
func TestBazilFields(t *testing.T) {
	check := func(of reflect.Type, name string, want reflect.Type) {
		if f, ok := of.FieldByName(name); !ok || f.Type != want {
			t.Errorf("bazil's %v: field %s is %v, want %v", of, name, f.Type, want)
		}
	}
	message, _ := reflect.TypeFor[fuse.Header]().FieldByName("msg")
	check(message.Type.Elem(), "buf", reflect.TypeFor[[]byte]())
	conn := reflect.TypeFor[fuse.Conn]()
	check(conn, "dev", reflect.TypeFor[*os.File]())
	check(conn, "proto", reflect.TypeFor[fuse.Protocol]())
	check(conn, "flags", reflect.TypeFor[fuse.InitFlags]())
}

// TestAbortConnectionLate aborts the connection of a mount that has just stopped serving. That is
// no error, and must not affect a file that has reused a closed descriptor's number.
func TestAbortConnectionLate(t *testing.T) {
	dev, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	m := &Mount{conn: &fuse.Conn{}, dev: dev, fds: []int{int(dev.Fd())}}
	m.disconnect()
	other, err := os.Open("/proc/self/stat")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if err := m.abortConnection(); err != nil {
		t.Error(err)
	}
	if n, err := other.Read(make([]byte, 1)); n != 1 {
		t.Errorf("a file opened since reads %d bytes, %v", n, err)
	}
}

// listBackend is a Backend that can only list.
type listBackend struct {
	Backend
	mu    sync.Mutex // a page is fetched ahead while the test goes on
	names []string   // sorted
	most  int        // maximum entries per reply; 0 means no limit
	fail  error
}

func (l *listBackend) change(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

func (l *listBackend) ReadDir(_ context.Context, _ client.Caller, _ dfs.InodeID, after []byte, limit int) (DirPage, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fail != nil {
		return DirPage{}, l.fail
	}
	if l.most > 0 {
		limit = min(limit, l.most)
	}
	i, _ := slices.BinarySearch(l.names, string(after)+"\x00")
	var out []DirEntry
	for ; i < len(l.names) && len(out) < limit; i++ {
		out = append(out, DirEntry{Name: []byte(l.names[i]), Inode: 3, Mode: syscall.S_IFREG})
	}
	return DirPage{Parent: 1, Entries: out, End: i == len(l.names)}, nil
}

// TestAccessLogBounded has a reader that is too slow: it loses the oldest lines and is told how
// many.
func TestAccessLogBounded(t *testing.T) {
	l := newAccessLog()
	if l.wanted() {
		t.Error("wanted before anybody reads")
	}
	r := l.open()
	const extra = 7
	for i := range accessLogLines + extra {
		l.add(fmt.Sprintf("line %d\n", i))
	}
	if len(r.lines) != accessLogLines {
		t.Errorf("%d lines are kept", len(r.lines))
	}
	var got strings.Builder
	p := make([]byte, 100)
	for len(r.lines) > 0 || r.rest != "" {
		n, err := r.ReadAt(t.Context(), p, 0)
		if err != nil {
			t.Fatal(err)
		}
		got.Write(p[:n])
	}
	lines := strings.Split(strings.TrimSuffix(got.String(), "\n"), "\n")
	if len(lines) != accessLogLines+1 || lines[0] != fmt.Sprintf("# %d lines lost: the reader is too slow", extra) ||
		lines[1] != fmt.Sprintf("line %d", extra) {
		t.Errorf("%d lines, the first two %q", len(lines), lines[:2])
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := r.ReadAt(ctx, p, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled read: %v", err)
	}
	l.close()
	if n, err := r.ReadAt(t.Context(), p, 0); n != 0 || err != nil {
		t.Errorf("after the end: %d, %v", n, err)
	}
	if err := r.Close(t.Context()); err != nil || l.wanted() {
		t.Error("wanted after the last reader has gone")
	}
	if n, err := l.open().ReadAt(t.Context(), p, 0); n != 0 || err != nil {
		t.Errorf("opened after the end: %d, %v", n, err)
	}
}

// TestOpNames checks that every kind of request has a name of its own.
func TestOpNames(t *testing.T) {
	seen := map[string]bool{}
	for kind, name := range opNames {
		if name == "" || seen[name] {
			t.Errorf("kind %d is called %q", kind, name)
		}
		seen[name] = true
	}
}

// TestFlushOfKilledProcess checks that a FLUSH is not refused because its process was killed, since
// it must release the process's locks.
func TestFlushOfKilledProcess(t *testing.T) {
	s := &Server{begun: make(chan struct{}), attrs: kcache.NewAttrTracker(0, nil, nil)}
	s.refusal.Store(&refusal{given: make(chan struct{})})
	close(s.begun)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 { // a select chooses among what is ready
		if !s.awaitBegin(ctx, &fuse.FlushRequest{}) {
			t.Fatal("refused")
		}
	}
}
