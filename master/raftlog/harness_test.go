package raftlog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// applied is one entry in a listState.
type applied struct {
	index dfs.Index
	data  string
}

// listState is a state machine whose state is the list of what was applied. Like package kv it may
// lose, at a power loss, what was not synced.
type listState struct {
	mu      sync.Mutex
	list    []applied
	synced  int // length of the durable part
	pins    map[dfs.Index]int
	applies int // calls of ApplyBatch that did something
	replays int // entries applied
	syncErr error
	failAt  string // the entry with these bytes cannot be applied, nor what follows

	staging atomic.Int32 // calls of StageStream in progress
	streams atomic.Int32 // those that a pausingState has begun to send
}

func newListState() *listState { return &listState{pins: make(map[dfs.Index]int)} }

func (s *listState) Applied() dfs.Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.appliedLocked()
}

func (s *listState) appliedLocked() dfs.Index {
	if len(s.list) == 0 {
		return 0
	}
	return s.list[len(s.list)-1].index
}

func (s *listState) SyncTo() (dfs.Index, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.syncErr != nil {
		return 0, s.syncErr
	}
	s.synced = len(s.list)
	return s.appliedLocked(), nil
}

func (s *listState) Pin(index dfs.Index) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pins[index]++
	return nil
}

func (s *listState) Unpin(index dfs.Index) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pins[index]--; s.pins[index] < 0 {
		panic("unpinned more often than pinned")
	}
}

func (s *listState) upTo(index dfs.Index) []applied {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.list)
	for n > 0 && s.list[n-1].index > index {
		n--
	}
	return slices.Clone(s.list[:n])
}

func (s *listState) WriteStream(_ context.Context, index dfs.Index, w io.Writer) error {
	var b []byte
	for _, a := range s.upTo(index) {
		b = binary.BigEndian.AppendUint64(b, uint64(a.index))
		b = appendBytes(b, []byte(a.data))
	}
	_, err := w.Write(vfs.WithCRC(b))
	return err
}

func (s *listState) StreamSize(ctx context.Context, index dfs.Index) (int64, error) {
	var size counter
	err := s.WriteStream(ctx, index, &size)
	return size.n, err
}

func (s *listState) StageStream(_ context.Context, r io.Reader) (dfs.Index, io.ReadCloser, error) {
	s.staging.Add(1)
	defer s.staging.Add(-1)
	var stream bytes.Buffer
	loaded := newListState()
	err := loaded.Restore(io.NopCloser(io.TeeReader(r, &stream)))
	return loaded.Applied(), io.NopCloser(&stream), err
}

func (s *listState) Restore(r io.ReadCloser) error {
	b, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		return err
	}
	if b, err = vfs.CheckCRC(b); err != nil {
		return err
	}
	var list []applied
	for len(b) > 8 {
		a := applied{index: dfs.Index(binary.BigEndian.Uint64(b))}
		var data []byte
		if data, b, err = cutBytes(b[8:]); err != nil {
			return err
		}
		a.data = string(data)
		list = append(list, a)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list, s.synced = list, len(list)
	return nil
}

func (s *listState) ApplyBatch(logs []*raft.Log) []any {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.applies++
	out := make([]any, len(logs))
	for i, l := range logs {
		if s.failAt != "" && string(l.Data) == s.failAt {
			for j := i; j < len(logs); j++ {
				out[j] = dfserr.Errorf(dfserr.ErrCorrupt, "entry %d", l.Index)
			}
			break
		}
		if last := s.appliedLocked(); dfs.Index(l.Index) <= last {
			panic(fmt.Sprintf("entry %d after %d", l.Index, last))
		}
		s.list = append(s.list, applied{dfs.Index(l.Index), string(l.Data)})
		s.replays++
		out[i] = "did " + string(l.Data)
	}
	return out
}

func (s *listState) data() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]string, len(s.list))
	for i, a := range s.list {
		out[i] = a.data
	}
	return out
}

// crash returns what a power loss leaves: all that was synced and the first keep entries of the
// rest.
func (s *listState) crash(keep func(n int) int) *listState {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := newListState()
	out.synced = s.synced + keep(len(s.list)-s.synced)
	out.list = slices.Clone(s.list[:out.synced])
	return out
}

// copied returns a copy of a disk that is not in use.
func copied(t *testing.T, from vfs.FS) vfs.FS {
	t.Helper()
	to := vfstest.NewMem()
	for _, dir := range []string{".", "log", "snap"} {
		entries, err := from.ReadDir(dir)
		must(t, err)
		for _, e := range entries {
			name := path.Join(dir, e.Name())
			if e.IsDir() {
				must(t, to.Mkdir(name, 0o700))
				continue
			}
			b, err := vfs.ReadFile(from, name, 1<<30)
			must(t, err)
			must(t, vfs.WriteFile(to, name, b, 0o600))
		}
	}
	return to
}

// slowDisk is a disk whose file syncs can hang.
type slowDisk struct {
	vfs.FS
	hangs atomic.Pointer[chan struct{}]
}

// hang blocks syncs until answer is called.
func (d *slowDisk) hang() (answer func()) {
	c := make(chan struct{})
	d.hangs.Store(&c)
	return func() { d.hangs.Store(nil); close(c) }
}

func (d *slowDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return slowFile{f, d}, err
}

type slowFile struct {
	vfs.File
	disk *slowDisk
}

func (f slowFile) Sync() error {
	if c := f.disk.hangs.Load(); c != nil {
		<-*c
	}
	return f.File.Sync()
}

// pipes is a Network in memory.
type pipes struct {
	mu        sync.Mutex
	listeners map[string]*pipeListener
	cut       map[string]bool          // unreachable hosts
	held      map[string]chan struct{} // hosts that get no answers until it is closed
	frozen    map[string]chan struct{} // hosts that read no requests until it is closed
	conns     map[net.Conn][2]string
}

func newPipes() *pipes {
	return &pipes{
		listeners: make(map[string]*pipeListener), cut: make(map[string]bool), held: make(map[string]chan struct{}),
		frozen: make(map[string]chan struct{}), conns: make(map[net.Conn][2]string),
	}
}

// host returns the network as one host sees it.
func (p *pipes) host(name string) Network { return pipeHost{p, name} }

// isolate cuts a host off, or brings it back.
func (p *pipes) isolate(name string, cut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut[name] = cut
	if !cut {
		return
	}
	for c, ends := range p.conns {
		if ends[0] == name || ends[1] == name {
			_ = c.Close()
			delete(p.conns, c)
		}
	}
}

// hold delays the replies to a host until release, and blocks other hosts' requests to it.
func (p *pipes) hold(name string) (release func()) {
	held := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held[name], p.cut[name] = held, true
	return sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.held, name)
		delete(p.cut, name)
		close(held)
	})
}

// holdReplies is hold for a host that still gets the others' requests.
func (p *pipes) holdReplies(name string) (release func()) {
	release = p.hold(name)
	p.isolate(name, false)
	return release
}

// freeze has a host accept connections but read no requests, like a stopped process.
func (p *pipes) freeze(name string) (thaw func()) {
	frozen := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.frozen[name] = frozen
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.frozen, name)
		close(frozen)
	}
}

// accepted is the end of a connection at the host that was called.
type accepted struct {
	net.Conn
	pipeHost
}

func (a accepted) Read(b []byte) (int, error) {
	n, err := a.Conn.Read(b)
	a.p.mu.Lock()
	frozen := a.p.frozen[a.name]
	a.p.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
	return n, err
}

// Close takes effect only when the host is not frozen.
func (a accepted) Close() error {
	a.p.mu.Lock()
	frozen := a.p.frozen[a.name]
	a.p.mu.Unlock()
	if frozen == nil {
		return a.Conn.Close()
	}
	go func() { <-frozen; _ = a.Conn.Close() }()
	return nil
}

// dialled is the end of a connection at the host that made it.
type dialled struct {
	net.Conn
	pipeHost
}

func (d dialled) Read(b []byte) (int, error) {
	n, err := d.Conn.Read(b)
	d.p.mu.Lock()
	held := d.p.held[d.name]
	d.p.mu.Unlock()
	if held != nil {
		<-held
	}
	return n, err
}

type pipeHost struct {
	p    *pipes
	name string
}

func (h pipeHost) Listen(_ context.Context, addr string) (net.Listener, error) {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	if h.p.listeners[addr] != nil {
		return nil, fmt.Errorf("address %s in use", addr)
	}
	l := &pipeListener{p: h.p, addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
	h.p.listeners[addr] = l
	return l, nil
}

func (h pipeHost) Dial(ctx context.Context, addr string) (net.Conn, error) {
	h.p.mu.Lock()
	l := h.p.listeners[addr]
	cut := h.p.cut[h.name] || h.p.cut[addr]
	h.p.mu.Unlock()
	if l == nil || cut {
		return nil, fmt.Errorf("dial %s: connection refused", addr)
	}
	a, b := net.Pipe()
	select {
	case l.conns <- accepted{b, pipeHost{h.p, addr}}:
		h.p.mu.Lock()
		h.p.conns[a] = [2]string{h.name, addr}
		h.p.conns[b] = [2]string{h.name, addr}
		h.p.mu.Unlock()
		return dialled{a, h}, nil
	case <-l.closed:
	case <-ctx.Done():
	}
	return nil, errors.Join(fmt.Errorf("dial %s: connection refused", addr), a.Close(), b.Close())
}

type pipeListener struct {
	p      *pipes
	addr   string
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.p.mu.Lock()
		defer l.p.mu.Unlock()
		delete(l.p.listeners, l.addr)
	})
	return nil
}

func (l *pipeListener) Addr() net.Addr { return address(l.addr) }

// config returns settings with short timeouts for a node called a.
func config(fsys vfs.FS, state *listState, network Network) Config {
	return Config{
		FS: fsys, ID: "a", Bind: []string{"a"}, Network: network, Bootstrap: true, FSM: state, State: state,
		Heartbeat: 20 * time.Millisecond, SnapshotInterval: time.Hour, Logger: testLogger(),
	}
}

func testLogger() hclog.Logger {
	if testing.Verbose() && testing.CoverMode() == "never" {
		return hclog.New(&hclog.LoggerOptions{Level: hclog.Debug})
	}
	return hclog.NewNullLogger()
}

// open starts a node and waits until it leads.
func open(t testing.TB, cfg Config) *Node {
	t.Helper()
	n, err := Open(context.Background(), cfg)
	must(t, err)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	must(t, n.WaitLeader(ctx))
	return n
}

// propose appends data and checks the answer.
func propose(t testing.TB, n *Node, data string) dfs.Index {
	t.Helper()
	v, index, err := n.Propose(context.Background(), n.Term(), []byte(data))
	must(t, err)
	if v != "did "+data || index == 0 {
		t.Fatalf("propose %q: %v at %d", data, v, index)
	}
	return index
}

func wantErr(t *testing.T, err, want error, words ...string) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error %v, want %v", err, want)
	}
	for _, w := range words {
		if !bytes.Contains([]byte(err.Error()), []byte(w)) {
			t.Fatalf("error %q does not say %q", err, w)
		}
	}
}

var _ = dfserr.ErrCorrupt
