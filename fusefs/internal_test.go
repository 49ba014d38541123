package fusefs

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
)

// TestInitFlags checks that bazil's types have the fields that are set here.
func TestInitFlags(t *testing.T) {
	config := reflect.TypeOf(fuse.MountOption(nil)).In(0).Elem()
	check := func(of reflect.Type, name string, want reflect.Type) {
		if f, ok := of.FieldByName(name); !ok || f.Type != want {
			t.Errorf("bazil's %v: field %s is %v, want %v", of, name, f.Type, want)
		}
	}
	check(config, "initFlags", reflect.TypeFor[fuse.InitFlags]())
	message, _ := reflect.TypeFor[fuse.Header]().FieldByName("msg")
	check(message.Type.Elem(), "buf", reflect.TypeFor[[]byte]())
	conn := reflect.TypeFor[fuse.Conn]()
	check(conn, "dev", reflect.TypeFor[*os.File]())
	check(conn, "proto", reflect.TypeFor[fuse.Protocol]())
	check(conn, "flags", reflect.TypeFor[fuse.InitFlags]())
	value := reflect.New(config)
	out := reflect.ValueOf(initFlags(fuse.InitAtomicTrunc)).Call([]reflect.Value{value})
	if !out[0].IsNil() {
		t.Fatal(out[0])
	}
	if got := value.Elem().FieldByName("initFlags").Uint(); got != uint64(fuse.InitAtomicTrunc) {
		t.Errorf("flags %#x", got)
	}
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

// TestReplyLayout pins the kernel's structures: every field where linux/fuse.h has it.
func TestReplyLayout(t *testing.T) {
	a := Attr{
		Inode: 0x1122334455667788, Mode: syscall.S_IFDIR | 0o1777, UID: 11, GID: 12, Nlink: 13, Rdev: 14, Length: 1025, Allocated: 1025,
		AtimeNS: -1, MtimeNS: 2_000_000_003, CtimeNS: 4_000_000_005,
	}
	u32 := func(b []byte, at int) uint64 { return uint64(binary.NativeEndian.Uint32(b[at:])) }
	u64 := func(b []byte, at int) uint64 { return binary.NativeEndian.Uint64(b[at:]) }
	check := func(name string, got, want uint64) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %#x, want %#x", name, got, want)
		}
	}
	r := newReply(entrySize + 16)
	r.entry(&a, 2250*time.Millisecond, 1500*time.Millisecond, 4096)
	r.openOut(77, 1)
	b := r.b[outHeaderSize:]
	check("size", uint64(len(b)), 128+16)
	check("nodeid", u64(b, 0), uint64(a.Inode))
	check("generation", u64(b, 8), 0)
	check("entry_valid", u64(b, 16), 2)
	check("attr_valid", u64(b, 24), 1)
	check("entry_valid_nsec", u32(b, 32), 250_000_000)
	check("attr_valid_nsec", u32(b, 36), 500_000_000)
	at := b[40:]
	check("ino", u64(at, 0), uint64(a.Inode))
	check("length", u64(at, 8), 1025)
	check("blocks", u64(at, 16), 3)
	check("atime", u64(at, 24), 1<<64-1)
	check("mtime", u64(at, 32), 2)
	check("ctime", u64(at, 40), 4)
	check("atimensec", u32(at, 48), 999_999_999)
	check("mtimensec", u32(at, 52), 3)
	check("ctimensec", u32(at, 56), 5)
	check("mode", u32(at, 60), syscall.S_IFDIR|0o1777)
	check("nlink", u32(at, 64), 13)
	check("uid", u32(at, 68), 11)
	check("gid", u32(at, 72), 12)
	check("rdev", u32(at, 76), 14)
	check("blksize", u32(at, 80), 4096)
	check("fh", u64(b, 128), 77)
	check("open_flags", u32(b, 136), 1)

	r = newReply(16 + attrSize)
	r.attrOut(&a, 0, 512)
	check("attr_out size", uint64(len(r.b)-outHeaderSize), 104)
	check("attr_out ino", u64(r.b[outHeaderSize:], 16), uint64(a.Inode))

	for _, name := range []string{"x", "12345678", "a name of some length"} {
		d := appendDirent(nil, 5, 6, syscall.S_IFLNK|0o777, []byte(name))
		if len(d) != direntSize([]byte(name)) || len(d)%8 != 0 {
			t.Errorf("dirent of %q has %d bytes", name, len(d))
		}
		check("dirent ino", u64(d, 0), 5)
		check("dirent off", u64(d, 8), 6)
		check("dirent namelen", u32(d, 16), uint64(len(name)))
		check("dirent type", u32(d, 20), syscall.DT_LNK)
		if string(d[24:24+len(name)]) != name {
			t.Errorf("dirent name %q", d[24:])
		}
	}
}

// TestPages checks when the kernel gets a new mtime.
func TestPages(t *testing.T) {
	p := newPages()
	truth := Attr{Inode: 9, MtimeNS: 100, Version: 1}
	p.opened(9, 0)
	p.recordAttr(&truth)
	ask := func(shared bool) int64 {
		a := truth
		p.beforeRead(&a, shared, 0)
		return a.MtimeNS
	}
	first := ask(false)
	if first != 100 || ask(false) != first {
		t.Error("unchanged attributes were told as changed")
	}
	truth.MtimeNS = 200 // own writes, not recorded: the version is the same
	if ask(false) != first {
		t.Error("the mount's own writes drop its pages")
	}
	one, two := ask(true), ask(true)
	if one == first || two == one {
		t.Error("pages are kept while others write")
	}
	three := ask(false)
	if three == two {
		t.Error("pages are kept after others have written")
	}
	if ask(false) != three {
		t.Error("pages are dropped though nobody writes any more")
	}
	truth.Version++
	if four := ask(false); four == three || ask(false) != four {
		t.Error("a new version must drop the pages once")
	}
	p.closed(9)
	if len(p.files) != 0 {
		t.Error("a closed file is remembered without a lease")
	}
}

// TestPagesOwnVersions checks that a new attribute version under the same lease keeps the pages,
// unless a write has bypassed the page cache.
func TestPagesOwnVersions(t *testing.T) {
	p := newPages()
	truth := Attr{Inode: 9, MtimeNS: 100, Version: 1}
	p.opened(9, 5)
	ask := func(lease uint64) int64 {
		truth.Version++
		truth.MtimeNS += 10
		a := truth
		p.beforeRead(&a, false, lease)
		return a.MtimeNS
	}
	first := ask(5)
	if ask(5) != first {
		t.Error("the mount's own changes drop its pages")
	}
	second := ask(6)
	if second == first || ask(6) != second {
		t.Error("a new lease must drop the pages once")
	}
	p.bypassed(9)
	if ask(6) == second {
		t.Error("bytes went around the pages, which are kept")
	}
	p.closed(9)
}

// TestPagesKept checks when pages outlive the last close.
func TestPagesKept(t *testing.T) {
	const inode = 9
	for name, c := range map[string]struct {
		before, after  uint64 // leases
		shared, unread bool
		around         bool
		keep           bool
	}{
		"the same lease":                {before: 5, after: 5, keep: true},
		"another lease":                 {before: 5, after: 6},
		"no lease any more":             {before: 5, after: 0},
		"no lease at all":               {},
		"a lease that came late":        {before: 0, after: 5},
		"others wrote":                  {before: 5, after: 5, shared: true},
		"nothing was read":              {before: 5, after: 5, unread: true},
		"written around the page cache": {before: 5, after: 5, around: true},
	} {
		p := newPages()
		if p.opened(inode, c.before) {
			t.Errorf("%s: pages are kept at the first open", name)
		}
		if !c.unread {
			p.beforeRead(&Attr{Inode: inode, Version: 1, MtimeNS: 100}, c.shared, c.before)
		}
		if c.around {
			p.bypassed(inode)
		}
		p.closed(inode)
		if got := p.opened(inode, c.after); got != c.keep {
			t.Errorf("%s: kept: %v", name, got)
		}
		// If the lease was lost meanwhile, the next read must drop the kept pages.
		a := Attr{Inode: inode, Version: 1, MtimeNS: 100}
		p.beforeRead(&a, false, c.after+1)
		if c.keep && a.MtimeNS == 100 {
			t.Errorf("%s: pages outlive the lease", name)
		}
		p.closed(inode)
	}
	p := newPages()
	for i := range dfs.InodeID(idleFiles + 100) {
		p.opened(i+1, 5)
		p.beforeRead(&Attr{Inode: i + 1}, false, 5)
		p.closed(i + 1)
	}
	if len(p.files) != idleFiles || p.idle != idleFiles {
		t.Errorf("%d files are remembered, %d idle", len(p.files), p.idle)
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

// TestProcesses inspects this process and an invisible one, which counts as alive with unknown
// groups.
func TestProcesses(t *testing.T) {
	self := uint32(os.Getpid())
	want, err := os.Getgroups()
	if err != nil {
		t.Fatal(err)
	}
	if got, seen := newProcesses().groups(self); !seen || len(got) != len(want) {
		t.Errorf("groups %v (seen: %v), want %v", got, seen, want)
	}
	if newProcesses().dying(self) {
		t.Error("this process is not being killed")
	}
	for name, c := range map[string]struct {
		p   processes
		pid uint32
	}{"outside of the namespace": {newProcesses(), 0}, "hidden or gone": {newProcesses(), 1<<31 - 1}, "with a strange /proc": {processes{hidden: true}, self}} {
		if _, seen := c.p.groups(c.pid); seen || c.p.dying(c.pid) {
			t.Errorf("a process %s: its groups count as known, or it as dying", name)
		}
	}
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
	s := &Server{begun: make(chan struct{}), attrs: &attrTracker{done: make(chan struct{})}}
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
