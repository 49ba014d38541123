package testcluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// kernel caches the dentries of directories, as the kernel of a mount does. It is a
// client.NameHolder.
type kernel struct {
	t client.Inodes

	mu     sync.Mutex
	names  map[dfs.InodeID]keptName
	asked  int
	locked time.Duration // how long it takes to invalidate a name
}

type keptName struct {
	parent dfs.InodeID
	name   string
	at     time.Time
}

func newKernel(t client.Inodes) *kernel {
	k := &kernel{t: t, names: map[dfs.InodeID]keptName{}}
	t.HeldBy(k)
	return k
}

// kept returns the cached directory for a name, or 0 if there is none.
func (k *kernel) kept(parent dfs.InodeID, name string) dfs.InodeID {
	k.mu.Lock()
	defer k.mu.Unlock()
	for dir, n := range k.names {
		if n.parent == parent && n.name == name && time.Since(n.at) < client.NameValid {
			return dir
		}
	}
	return 0
}

// lookup returns a name's inode, or 0 if the name is absent.
func (k *kernel) lookup(ctx context.Context, who client.Caller, parent dfs.InodeID, name string) (dfs.InodeID, error) {
	if dir := k.kept(parent, name); dir != 0 {
		return dir, nil
	}
	a, err := k.t.Lookup(ctx, who, parent, []byte(name))
	if errors.Is(err, dfserr.ErrNotExist) {
		return 0, nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if err == nil && k.t.MayKeepName(parent, name, a.Inode) {
		k.names[a.Inode] = keptName{parent, name, time.Now()}
	}
	return a.Inode, err
}

// changed records that the kernel's own client has changed a name.
func (k *kernel) changed(parent dfs.InodeID, name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.names, func(_ dfs.InodeID, n keptName) bool { return n.parent == parent && n.name == name })
}

func (k *kernel) Forget(...dfs.InodeID) {}
func (k *kernel) ForgetAll()            {}

func (k *kernel) Named(dirs ...dfs.InodeID) (named []dfs.InodeID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, dir := range slices.Sorted(maps.Keys(k.names)) {
		if time.Since(k.names[dir].at) < client.NameValid && (len(dirs) == 0 || slices.Contains(dirs, dir)) {
			named = append(named, dir)
		}
	}
	return named
}

func (k *kernel) ForgetName(dir dfs.InodeID) {
	k.mu.Lock()
	k.asked++
	locked := k.locked
	k.mu.Unlock()
	time.Sleep(locked)
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.names, dir)
}

func (k *kernel) questions() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.asked
}

func (k *kernel) lock(d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.locked = d
}

// keeping makes client a's kernel cache the name "/home/d", which client b has created.
func (w *homeCluster) keeping() (*kernel, dfs.InodeID) {
	w.t.Helper()
	k, dir := newKernel(w.a), w.mkdir(w.b, w.home, "d")
	w.keep(k, dir)
	return k, dir
}

func (w *homeCluster) keep(k *kernel, dir dfs.InodeID) {
	w.t.Helper()
	for range 100 {
		_, err := k.lookup(w.ctx, nobody, w.home, "d")
		if w.must(err); k.kept(w.home, "d") == dir {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	w.t.Fatal("the name is never kept")
}

// TestNameIsForgottenFirst removes a directory's name in every way, and in every state of the
// client whose kernel caches it. When the operation returns, that kernel has dropped the name.
func TestNameIsForgottenFirst(t *testing.T) {
	name := []byte("d")
	changes := map[string]func(w *homeCluster) error{
		"rmdir":  func(w *homeCluster) error { return w.b.Remove(w.ctx, nobody, w.home, name, true) },
		"rename": func(w *homeCluster) error { return w.b.Rename(w.ctx, nobody, w.home, name, dfs.RootInode, name) },
		"replace": func(w *homeCluster) error {
			w.mkdir(w.b, w.home, "other")
			return w.b.Rename(w.ctx, nobody, w.home, []byte("other"), w.home, name)
		},
		"exchange with a file": func(w *homeCluster) error {
			_, err := w.b.Make(w.ctx, nobody, w.home, []byte("other"), client.NewNode{Mode: 0o100644})
			return errors.Join(err, w.b.Exchange(w.ctx, nobody, w.home, []byte("other"), w.home, name))
		},
		"removal of the tree": func(w *homeCluster) error { return w.clientB.RemoveAll(w.ctx, "/home/d") },
	}
	const atOnce = 100 * time.Millisecond
	states := map[string]struct {
		before func(w *homeCluster, k *kernel, dir dfs.InodeID)
		within time.Duration
	}{
		"leased": {func(*homeCluster, *kernel, dfs.InodeID) {}, atOnce},
		"its lease has ended, and another has worked there": {func(w *homeCluster, _ *kernel, dir dfs.InodeID) {
			w.mkdir(w.b, w.home, "beside") // each of these requests a delegation
			for _, in := range []dfs.InodeID{dir, w.home} {
				_, err := w.b.Make(w.ctx, nobody, in, []byte("f"), client.NewNode{Mode: 0o100644})
				w.must(errors.Join(err, w.b.Remove(w.ctx, nobody, in, []byte("f"), false)))
			}
			w.list(w.b, dir)
		}, atOnce},
		"its directory stays locked": {func(_ *homeCluster, k *kernel, _ dfs.InodeID) { k.lock(3 * time.Second) }, 1500*time.Millisecond + atOnce},
		"cut off":                    {func(w *homeCluster, _ *kernel, _ dfs.InodeID) { w.cl.Net.Cut(MasterHost, w.hostA) }, dfs.CacheWait + atOnce},
		"a new master":               {func(w *homeCluster, _ *kernel, _ dfs.InodeID) { w.restartMaster() }, 3 * time.Second},
	}
	for what, change := range changes {
		for how, state := range states {
			if what != "rmdir" && how != "leased" {
				continue
			}
			t.Run(what+"/"+how, func(t *testing.T) {
				withHome(t, time.Minute, func(w *homeCluster) {
					k, dir := w.keeping()
					state.before(w, k, dir)
					began := time.Now()
					w.must(change(w))
					if took := time.Since(began); took > state.within {
						t.Errorf("it took %v", took)
					}
					if k.kept(w.home, "d") != 0 {
						t.Error("the kernel still has the name")
					}
					w.cl.Net.Heal(MasterHost, w.hostA)
					time.Sleep(3 * time.Second)
				})
			})
		}
	}
}

// Invalidating a name unmounts whatever is below it, so a name that does not change must not be
// recalled.
func TestNameThatStays(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		k, dir := w.keeping()
		w.mkdir(w.b, dir, "in")
		w.mkdir(w.b, w.home, "other")
		d, stranger := []byte("d"), client.Caller{UID: 7, GID: 7}
		for _, c := range []struct{ err, want error }{
			{w.b.Remove(w.ctx, nobody, w.home, d, true), dfserr.ErrNotEmpty},
			{w.b.Rename(w.ctx, nobody, w.home, []byte("other"), w.home, d), dfserr.ErrNotEmpty},
			{w.b.Rename(w.ctx, stranger, w.home, d, w.home, []byte("mine")), dfserr.ErrPermission},
			{w.b.Rename(w.ctx, nobody, w.home, d, w.home, d), nil},
			{w.b.Rename(w.ctx, nobody, dfs.RootInode, []byte("home"), dfs.RootInode, []byte("above")), nil},
		} {
			if !errors.Is(c.err, c.want) {
				t.Errorf("%v, want %v", c.err, c.want)
			}
		}
		if k.questions() != 0 || k.kept(w.home, "d") != dir {
			t.Errorf("%d questions, and the name is that of %d", k.questions(), k.kept(w.home, "d"))
		}
	})
}

// The leader changes between the recall and the change. The kernel has cached the name again by the
// time the next leader gets the request.
func TestNewMasterBetweenQuestionAndChange(t *testing.T) {
	withHomeAt(t, 3, time.Minute, func(w *homeCluster) {
		k, _ := w.keeping()
		k.lock(200 * time.Millisecond)
		done := make(chan error)
		go func() { done <- w.b.Rename(w.ctx, nobody, w.home, []byte("d"), w.home, []byte("e")) }()
		for k.questions() == 0 {
			time.Sleep(time.Millisecond)
		}
		w.cl.killMaster(w.cl.leader())
		for {
			select {
			case err := <-done:
				if w.must(err); k.kept(w.home, "d") != 0 {
					t.Error("the kernel still has the name")
				}
				return
			case <-time.After(time.Millisecond):
				_, err := k.lookup(w.ctx, nobody, w.home, "d")
				w.must(err)
			}
		}
	})
}

// A partitioned client gives its kernel no name that stays valid beyond its cache lease.
func TestNamesEndWithTrust(t *testing.T) {
	withHome(t, time.Minute, func(w *homeCluster) {
		_, dir := w.keeping()
		w.cl.Net.Cut(MasterHost, w.hostA)
		var last time.Time
		for w.a.Lease(dir) != 0 {
			if w.a.MayKeepName(w.home, "d", dir) {
				last = time.Now()
			}
			time.Sleep(time.Millisecond)
		}
		if since := time.Since(last); last.IsZero() || since < client.NameValid {
			t.Errorf("the last name was given %v before the end of trust", since)
		}
		w.cl.Net.Heal(MasterHost, w.hostA)
	})
}
