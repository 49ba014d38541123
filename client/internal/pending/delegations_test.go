package pending

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/async"
	"dfs/internal/boottime"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// user records the loss that it is notified of.
type user struct{ lost error }

func (u *user) Lost(err error)                   { u.lost = err }
func (*user) Gone()                              {}
func (*user) Forget(...dfs.InodeID)              {}
func (*user) ForgetAll()                         {}
func (*user) Named(...dfs.InodeID) []dfs.InodeID { return nil }
func (*user) ForgetName(dfs.InodeID)             {}

// bench is a Log that is trusted, and has no master.
type bench struct {
	*Log
	boot *boottime.Clock
	back []string // delegations that were returned
}

func newBench() *bench {
	b := &bench{boot: boottime.New(nil)}
	b.Log = New(Config{
		Masters: masters.New(masters.Config{}), Tree: metacache.NewInodes(b.boot),
		Copies: &user{}, Tasks: async.NewGroup(time.Minute), Caches: true,
	})
	b.queue.numbers.spare = 100 // so that it asks for none
	b.Resumed(b.boot.Now(), b.begin(), nil)
	return b
}

func (b *bench) begin() []*dfsv1.BehindRight {
	return b.Begin(func(m *dfsv1.BehindRight) { b.back = append(b.back, fmt.Sprintf("%d#%d", m.GetInode(), m.GetNumber())) })
}

func (b *bench) open(inode dfs.InodeID) *File {
	return b.Open(inode, true, func(dfs.InodeID, *File) User { return &user{} })
}

// ask registers a grantRequest, as if there were a stream.
func (b *bench) ask(inode dfs.InodeID) *grantRequest {
	gen, _ := b.cfg.Tree.Trusted()
	q := &grantRequest{inode: inode, gen: gen}
	b.delegations.grantRequests[q] = struct{}{}
	return q
}

func (b *bench) answer(f *File, q *grantRequest, number uint64) {
	if d := b.delegations.answeredLocked(q, f.inode, number); d != nil {
		f.grantLocked(d)
	}
}

func (b *bench) grant(f *File, number uint64) { b.answer(f, b.ask(f.inode), number) }

func (b *bench) end(inode, number uint64) {
	b.RecallDelegations([]*dfsv1.BehindRight{{Inode: inode, Number: number}})
}

// beginWrite begins a write. It returns nil if write-back is not permitted.
func beginWrite(t *testing.T, f *File) *Write {
	w, err := f.Begin(t.Context(), 0, 1, 0)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// Delegations that one command has granted, for files created together, share a number. A new
// stream must announce each of them, or the client could never confirm the writes in flight under
// the others.
func TestDelegationsWithOneNumber(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBench()
		var writes []*Write
		for id := dfs.InodeID(1); id <= 3; id++ {
			f := b.open(id)
			b.grant(f, 7)
			writes = append(writes, beginWrite(t, f), beginWrite(t, f))
		}
		inUse := b.begin()
		slices.SortFunc(inUse, func(a, b *dfsv1.BehindRight) int { return int(a.GetInode()) - int(b.GetInode()) })
		if len(inUse) != 3 || inUse[0].GetInode() != 1 || inUse[1].GetInode() != 2 || inUse[2].GetInode() != 3 {
			t.Fatalf("asked about %v", inUse)
		}
		if _, err := writes[0].MaySend(); !errors.Is(err, dfserr.ErrBusy) {
			t.Errorf("before the answer: %v", err)
		}
		b.Resumed(b.boot.Now(), inUse, inUse[1:2])
		for i, w := range writes {
			_, err := w.MaySend()
			if refused := i/2 == 1; refused != errors.Is(err, dfserr.ErrBehindLost) || refused != (w.f.User.(*user).lost != nil) || !refused && err != nil {
				t.Errorf("write %d may be sent: %v; its file was told %v", i, err, w.f.User.(*user).lost)
			}
		}
	})
}

// A recalled delegation is returned once nothing is pending under it: exactly once, and regardless
// of the file's other delegations.
func TestReturningDelegations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBench()
		f := b.open(1)
		b.grant(f, 7)
		first, second := beginWrite(t, f), beginWrite(t, f)
		b.grant(f, 9)
		later := beginWrite(t, f)
		for _, step := range []struct {
			what string
			do   func()
			want []string
		}{
			{"wanted", func() { b.end(1, 7) }, nil},
			{"one has landed", func() { first.Finish(nil) }, nil},
			{"both have", func() { second.Finish(nil) }, []string{"1#7"}},
			{"one that nobody wants is idle", func() { later.Finish(nil) }, nil},
			{"that is wanted", func() { b.end(1, 9) }, []string{"1#9"}},
			{"one is wanted that the client has not", func() { b.end(2, 3) }, []string{"2#3"}},
		} {
			b.back = nil
			if step.do(); !slices.Equal(b.back, step.want) {
				t.Errorf("%s: gave back %v, want %v", step.what, b.back, step.want)
			}
		}
		if len(b.delegations.byInode) > 0 || beginWrite(t, f) != nil {
			t.Errorf("rights are left: %v", b.delegations.byInode)
		}
	})
}

// The leader refuses the delegation on an uncommitted directory, and grants it at the commit. The
// next stream must therefore announce it again, or other sessions would not wait for the pending
// changes.
func TestDelegationOnUncommittedDirectory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := newBench()
		b.delegations.addLocked(&delegation{inode: 5, number: 7, dir: true, pending: 1})
		for stream := range 2 {
			inUse := b.begin()
			if len(inUse) != 1 {
				t.Fatalf("stream %d begins with %v", stream, inUse)
			}
			b.Resumed(b.boot.Now(), inUse, inUse)
		}
	})
}

// A reply that grants a delegation may arrive after any other event.
func TestLateGrants(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(t *testing.T, b *bench, f *File)
		usable    bool
	}{
		"nothing":                  {func(*testing.T, *bench, *File) {}, true},
		"its end":                  {func(_ *testing.T, b *bench, _ *File) { b.end(1, 7) }, false},
		"the end of another's":     {func(_ *testing.T, b *bench, _ *File) { b.end(2, 7) }, true},
		"a new stream":             {func(_ *testing.T, b *bench, _ *File) { b.Resumed(b.boot.Now(), b.begin(), nil) }, false},
		"a later one, and its end": {func(_ *testing.T, b *bench, f *File) { b.grant(f, 8); f.Finalized() }, false},
		"the same, and its loss":   {func(_ *testing.T, b *bench, f *File) { b.grant(f, 7); b.Lose() }, false},
		"the same, which the client has ended with a write on its way": {func(t *testing.T, b *bench, f *File) {
			b.grant(f, 7)
			beginWrite(t, f)
			f.Finalized()
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				b := newBench()
				f := b.open(1)
				q := b.ask(1)
				c.meanwhile(t, b, f)
				if b.answer(f, q, 7); (beginWrite(t, f) != nil) != c.usable {
					t.Errorf("usable: %v", !c.usable)
				}
			})
		})
	}
}

// A client uses directory write-back only at an apply level whose rules it knows.
func TestDelegationApplyLevel(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for level, want := range map[uint32]bool{0: true, namespace.Level: true, namespace.Level + 1: false} {
			b := newBench()
			b.grantDir(b.ask(1), 1, &dfsv1.OpenReply{Names: 7, NamesLevel: level})
			if got := b.delegations.usableLocked(b.delegations.newestLocked(1)); got != want {
				t.Errorf("a right of level %d is usable: %v", level, got)
			}
		}
	})
}

// A file can request its first chunk, and be closed, while other goroutines change names.
func TestMoveBesideChanges(t *testing.T) {
	b := newBench()
	f := b.open(1)
	f.creation = &change{file: f, msg: &dfsv1.NameChange{Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{}}}}
	const times = 20_000
	var wg sync.WaitGroup
	wg.Go(func() {
		for range times {
			b.queue.change(t.Context(), nil, []dfs.InodeID{1}, nil) // there is no delegation, so it has no effect
		}
	})
	for range times {
		m := f.Move(false, nil, 0)
		if m == nil {
			t.Error("the file is not made together with a chunk")
			break
		}
		b.queue.awaitRounds(t.Context(), f.creation.seq, func() bool { return false }, func() {}) // there is no session, so nothing is sent
	}
	wg.Wait()
}

func TestHomesOfEndedDelegationsAreDropped(t *testing.T) {
	table, lasting := newBench().delegations, &delegation{dir: true}
	table.setHomeLocked(1, home{delegation: lasting})
	for file := range dfs.InodeID(10 * homesSweptFrom) {
		removed := &delegation{dir: true}
		table.setHomeLocked(2+file, home{delegation: removed})
		removed.state = ending
	}
	if len(table.homes) > 2*homesSweptFrom || table.homeLocked(1) != lasting {
		t.Errorf("%d homes remain, and the active one is %v", len(table.homes), table.homeLocked(1))
	}
}
