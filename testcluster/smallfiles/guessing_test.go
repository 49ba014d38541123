package smallfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

var (
	ann = client.Caller{UID: 1000, GID: 1000}
	bob = client.Caller{UID: 1001, GID: 1001}
)

// wantListedAhead looks up files of one small directory. It expects that a listing answers most of
// the lookups, and that nothing delays it.
func (m *mount) wantListedAhead(files []file) {
	m.t.Helper()
	var wait time.Duration
	calls := m.callsOf(func() { wait = m.waitOf(func() { m.statAll(files) }) })
	if calls["ReadDir"] != 1 || calls["GetAttr"] > 3 || wait > 5*roundTrip {
		m.t.Errorf("%d lookups take %v and the calls %v, want one listing and at most five round trips", len(files), wait, calls)
	}
}

// wantPrefetched reads some dozen inline files in order. It expects that prefetches answer most of
// the reads, and that nothing delays them.
func (m *mount) wantPrefetched(files []file) {
	m.t.Helper()
	if wait := m.waitOf(func() { m.readAll(files) }); wait > 12*roundTrip {
		m.t.Errorf("the reads of %d files take %v", len(files), wait)
	}
}

// writeBacks has the ways to hold a delegation below the directory d. Each returns a change that
// takes no time while that delegation lasts.
var writeBacks = map[string]func(m *mount) (change func()){
	"subdirectory": func(m *mount) func() {
		h, _ := m.create(newFile("d/sub/first", 1)) // which is granted the delegation
		m.closeFile(h)
		m.list("d/sub")
		n := 0
		return func() {
			n++
			_, err := m.fs.Make(m.ctx, m.who, m.dir("d/sub"), fmt.Append(nil, n), client.NewNode{Mode: namespace.TypeDir | 0o755})
			m.check(err)
		}
	},
	"file": func(m *mount) func() {
		h, a := m.open("d/log", true)
		return func() {
			m.write(h, []byte("more"), a.Length)
			a.Length += 4
		}
	},
}

// delegatedTree has what writeBacks needs, and other files in the same directory.
func delegatedTree() (_ tree, others []file) {
	d := flatDir("d", 40, 100)
	others = slices.Clone(d.files)
	d.files = slices.Insert(d.files, 20, newFile("d/log", 10*dfs.KiB))
	return tree{d, {name: "d/sub"}}, others
}

// acquire repeats a change until it is write-back.
func (m *mount) acquire(change func()) {
	for range 100 {
		if m.waitOf(change) == 0 {
			return
		}
	}
	m.t.Fatal("the client gets no delegation")
}

func TestGuessingSparesDelegations(t *testing.T) {
	for name, begin := range writeBacks {
		for _, frozen := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " frozen=", frozen), func(t *testing.T) {
				run(t, func(c *cluster) {
					all, others := delegatedTree()
					c.populate(all)
					holder, reader := c.mount(), c.mount()
					change := begin(holder)
					holder.acquire(change)
					holder.sync() // A later commit would recall a lease that the reader wrongly got.
					if frozen {
						c.Net.Pause(holder.host)
					}
					reader.wantListedAhead(others)
					reader.wantPrefetched(others)
					c.Net.Resume(holder.host)
					time.Sleep(20 * time.Millisecond) // a recall would have arrived
					if wait := holder.waitOf(change); wait > 0 {
						c.t.Errorf("the holder has lost its delegation: a change takes %v", wait)
					}
					// The listing must not have cached what the holder changes.
					for _, name := range []string{"d/sub", "d/log"} {
						if got, want := reader.stat(name), holder.stat(name); got.Length != want.Length || got.Nlink != want.Nlink {
							c.t.Errorf("%s has the length %d and %d links, want %d and %d", name, got.Length, got.Nlink, want.Length, want.Nlink)
						}
					}
				})
			})
		}
	}
}

// A change waits until a frozen client's lease has ended, and so does any reply that would reveal
// it.
func TestGuessingPassesUnconfirmedRecall(t *testing.T) {
	run(t, func(c *cluster) {
		all, others := delegatedTree()
		c.populate(all)
		frozen, reader := c.mount(), c.mount()
		frozen.stat("d/log")
		c.Net.Pause(frozen.host)
		changed := make(chan error, 1)
		go func() { changed <- c.admin.Chmod(c.ctx, "/d/log", 0o600) }()
		time.Sleep(20 * time.Millisecond) // it is committed
		reader.wantListedAhead(others)
		reader.wantPrefetched(others)
		if _, _, ok := reader.fs.LookupKnown(0, reader.dir("d"), []byte("log")); ok || len(changed) > 0 {
			c.t.Errorf("the reader has cached the file (%v), or the change has not waited for the frozen client", ok)
		}
		c.check(<-changed)
	})
}

// A client prefetches only leased files. So the leader meets an open file only if its writer has
// come while the request was in flight.
func TestPrefetchSkipsFileThatWasJustOpened(t *testing.T) {
	t.Run("later in the batch", func(t *testing.T) { testPrefetchSkipsOpenFile(t, 16) })
	t.Run("first in the batch", func(t *testing.T) { testPrefetchSkipsOpenFile(t, 17) })
}

func testPrefetchSkipsOpenFile(t *testing.T, first int) {
	run(t, func(c *cluster) {
		all, others := delegatedTree()
		c.populate(all)
		writer, reader := c.mount(), c.mount()
		reader.list("d")
		reader.readAll(others[first : first+2])
		reader.inject("GetChunks", rpc.Fault{Delay: 200 * time.Millisecond})
		var reading sync.WaitGroup
		reading.Go(func() { reader.read(others[first+2]) }) // the third file starts the prefetch of d/log
		time.Sleep(time.Millisecond)
		writeBacks["file"](writer)()
		c.Net.Pause(writer.host)
		for i := range chunkservers {
			c.check(c.PauseChunkserver(c.ctx, i))
		}
		reading.Wait()
		if wait := reader.waitOf(func() { reader.read(others[first+3]) }); wait > roundTrip {
			c.t.Errorf("the neighbour of the open file takes %v", wait)
		}
	})
}

// Only the chunkservers know the length of an open file.
func TestGuessingWaitsForNoChunkserver(t *testing.T) {
	run(t, func(c *cluster) {
		all, others := delegatedTree()
		all[0].files = slices.Insert(all[0].files, 10, newFile("d/closed", 10*dfs.KiB))
		c.populate(all)
		writer, reader := c.dial(false), c.mount()
		writeBacks["file"](writer)()
		for i := range chunkservers {
			c.check(c.PauseChunkserver(c.ctx, i))
		}
		reader.wantListedAhead(others)
		reader.wantPrefetched(others)
	})
}

func TestGuessingRespectsPermissions(t *testing.T) {
	run(t, func(c *cluster) {
		searchable, private, open := flatDir("searchable", 20, 100), flatDir("private", 20, 100), flatDir("open", 20, 100)
		c.populate(tree{searchable, private, open})
		secret := open.files[5]
		for name, mode := range map[string]fs.FileMode{searchable.name: 0o711, private.name: 0o700, secret.name: 0o600} {
			c.check(c.admin.Chown(c.ctx, "/"+name, int(ann.UID), int(ann.GID)))
			c.check(c.admin.Chmod(c.ctx, "/"+name, mode))
		}
		m := c.mount()
		m.who = bob
		if calls := m.callsOf(func() { m.statAll(searchable.files) }); calls["ReadDir"] > 0 {
			c.t.Errorf("a user who may only search causes the calls %v", calls)
		}

		m = c.mount()
		m.who = ann
		m.wantListedAhead(searchable.files)
		m.wantListedAhead(private.files)
		m.statAll(open.files)
		m.readAll(open.files[:5])
		if calls := m.callsOf(func() { m.read(secret) }); calls["GetChunks"] > 1 {
			c.t.Errorf("the secret file was not prefetched: %v", calls)
		}

		m.who = bob
		wantRefused := func(what string, err error) {
			if !errors.Is(err, client.ErrPermission) {
				c.t.Errorf("%s returns %v after another user's guesses, want ErrPermission", what, err)
			}
		}
		for _, dir := range []string{searchable.name, private.name} {
			_, err := m.fs.ReadDir(c.ctx, bob, m.dir(dir), nil, 100)
			wantRefused("the listing of "+dir, err)
		}
		for _, name := range []string{private.files[10].name, "private/absent"} {
			parent, base := m.split(name)
			if _, _, ok := m.fs.LookupKnown(bob.UID, parent, base); ok {
				c.t.Errorf("the cache answers for %s", name)
			}
			_, err := m.lookup(name)
			wantRefused("the lookup of "+name, err)
		}
		_, _, err := m.fs.Open(c.ctx, bob, m.stat(secret.name).Inode, true, false, false)
		wantRefused("the open of "+secret.name, err)
	})
}

func TestPrefetchIsNoAccess(t *testing.T) {
	run(t, func(c *cluster) {
		d := flatDir("d", 20, 100)
		d.files[7].size = 10 * dfs.KiB
		c.populate(tree{d})
		began, m := time.Now(), c.mount()
		m.wantListedAhead(d.files)
		m.readAll(d.files[:5])
		time.Sleep(100 * time.Millisecond) // the prefetches end
		if wait := m.waitOf(func() { m.read(d.files[8]) }); wait > 0 {
			c.t.Errorf("the files were not prefetched: a read takes %v", wait)
		}
		time.Sleep(5 * time.Second)
		m.unmount()

		other := c.dial(false)
		accessed := func(name string) bool { return other.stat(name).AtimeNS >= began.UnixNano() }
		for i, f := range d.files {
			if want := i < 5 || i == 8; accessed(f.name) != want {
				c.t.Errorf("%s has a new access time: %v, want %v", f.name, !want, want)
			}
		}
		if accessed(d.name) {
			c.t.Error("the directory has a new access time")
		}
	})
}

// Each change of the directory voids what was fetched ahead.
func TestListingAheadStopsInBusyDirectory(t *testing.T) {
	run(t, func(c *cluster) {
		d := flatDir("d", 200, 1)
		c.populate(tree{d})
		m := c.mount()
		calls := m.callsOf(func() {
			for i, f := range shuffled(d.files) {
				c.check(c.admin.Mkdir(c.ctx, fmt.Sprint("/d/new", i%2), 0o755))
				c.check(c.admin.Rmdir(c.ctx, fmt.Sprint("/d/new", i%2)))
				m.stat(f.name)
			}
		})
		c.t.Logf("calls: %v", calls)
		if got := calls["ReadDir"]; got == 0 || got > 4 {
			c.t.Errorf("%d lookups cause %d listings, want 1 to 4", len(d.files), got)
		}
	})
}

func TestListingAheadStopsInHugeDirectory(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	run(t, func(c *cluster) {
		d, writer := flatDir("d", 1<<15+1, 0), c.mount()
		writer.mkdir(d.name)
		for _, f := range d.files {
			parent, base := writer.split(f.name)
			h, _, err := writer.fs.Create(c.ctx, writer.who, parent, base, client.NewNode{Mode: 0o644}, true, false)
			c.check(err)
			c.check(h.Close(c.ctx))
		}
		writer.unmount()
		m := c.mount()
		if calls := m.callsOf(func() { m.statAll(shuffled(d.files)[:300]) }); calls["ReadDir"] != 1 {
			c.t.Errorf("300 lookups cause the calls %v, want one listing, which tells the size", calls)
		}
	})
}

// The leader's page has the attributes of a subdirectory from before the client's write-back.
func TestListingAheadKeepsOwnChanges(t *testing.T) {
	run(t, func(c *cluster) {
		all, others := delegatedTree()
		c.populate(all)
		m := c.mount()
		change := writeBacks["subdirectory"](m)
		m.acquire(change)
		m.sync()
		want := m.stat("d/sub").Nlink + 1
		m.inject("ChangeNames", rpc.Fault{Delay: 200 * time.Millisecond})
		change()
		m.wantListedAhead(others)
		if m.client.Inodes().Pending().Changes == 0 {
			c.t.Fatal("the change was committed before the listing")
		}
		for _, when := range []string{"before", "after"} {
			if got := m.stat("d/sub").Nlink; got != want {
				c.t.Errorf("%s the commit, the subdirectory has %d links, want %d", when, got, want)
			}
			m.sync()
		}
	})
}

// Two mounts change and read directories, while their commits and prefetches are late. Each
// directory gets only a few turns, because the mounts soon stop guessing in it.
func TestGuessesStayCoherent(t *testing.T) {
	suite.Long(t)
	r, all := suite.Rand(t), tree{}
	for i := range suite.Effort(8, 80) {
		d := flatDir(fmt.Sprint("d", i), 24, 100)
		for i := 0; i < len(d.files); i += 4 {
			d.files[i].size = 6000
		}
		all = append(all, d)
	}
	run(t, func(c *cluster) {
		c.populate(all)
		mounts := []*mount{c.mount(), c.mount()}
		for _, m := range mounts {
			m.inject("ChangeNames", rpc.Fault{Delay: 10 * time.Millisecond})
			m.inject("GetChunks", rpc.Fault{Delay: 2 * time.Millisecond})
		}
		listings := 0
		for _, d := range all {
			for turn := range 4 {
				writer, reader := mounts[r.IntN(2)], mounts[r.IntN(2)]
				listings += reader.callsOf(func() { takeTurn(r, writer, reader, d, turn) })["ReadDir"]
			}
		}
		if listings < len(all) {
			c.t.Errorf("only %d pages were fetched ahead in %d directories", listings, len(all))
		}
	})
}

// takeTurn reads some files, so that the reader guesses the others. It then changes some, updates
// d, and compares all.
func takeTurn(r *rand.Rand, writer, reader *mount, d directory, turn int) {
	compare := func(n int) {
		for _, i := range r.Perm(len(d.files))[:n] {
			reader.statAll(d.files[i : i+1])
			reader.read(d.files[i])
		}
	}
	compare(r.IntN(10))
	var gone []string
	for n := range 3 {
		f := &d.files[r.IntN(len(d.files))]
		old := f.name
		if *f = writer.change(*f, r.IntN(3), fmt.Sprintf("%s-%d-%d", old, turn, n)); f.name != old {
			gone = append(gone, old)
		}
	}
	compare(len(d.files))
	for _, name := range gone {
		reader.wantAbsent(name)
	}
}

// change overwrites, renames or replaces a file, and returns what it has become.
func (m *mount) change(f file, how int, unused string) file {
	parent, base := m.split(f.name)
	switch how {
	case 0:
		f.text, f.size = unused, f.size+1
		h, _ := m.open(f.name, true)
		m.write(h, f.content(), 0)
		m.closeFile(h)
	case 1:
		f.name = unused
		_, to := m.split(unused)
		m.check(m.fs.Rename(m.ctx, m.who, parent, base, parent, to))
	default:
		m.check(m.fs.Remove(m.ctx, m.who, parent, base, false))
		f.text = unused
		h, _ := m.create(f)
		m.closeFile(h)
	}
	return f
}
