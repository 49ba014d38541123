package csi

import (
	"bytes"
	"errors"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/statefile"
	"dfs/testcluster"
)

// These tests run the clients of the nodes' mounts in virtual time.

// writer is such a client, on a host of its own.
type writer struct {
	*client.Client
	r    *rig
	host string
	cfg  client.Config
}

// expiry is longer than a session lives.
const expiry = time.Minute

func (r *rig) newWriter(number int, name string) *writer {
	dir := r.t.TempDir()
	r.logIn(r.ctl.store.c, client.TokenOptions{NamePrefix: "k8s"}, name, dir)
	w := &writer{r: r, host: testcluster.ClientHost(number), cfg: r.config(dir, nil)}
	w.cfg.Network, w.cfg.CacheNames, w.cfg.OpTimeout = r.Net.Host(w.host), true, 10*time.Minute
	w.dial()
	return w
}

func (w *writer) dial() {
	c, err := client.Dial(w.r.ctx, w.cfg)
	w.r.must(err)
	w.r.t.Cleanup(func() { c.Close() })
	w.Client = c
}

func (w *writer) reserve() error {
	links, err1 := w.Stat(w.r.ctx, testRoot+"/"+snapshotsDir)
	tree, err2 := w.Stat(w.r.ctx, dataOf("a"))
	w.r.must(errors.Join(err1, err2))
	return w.Inodes().Reserve(w.r.ctx, client.Reservation{Key: 1, Links: links.Attr.Inode, Tree: tree.Attr.Inode})
}

func (w *writer) fenced() bool {
	select {
	case <-w.Inodes().Fenced():
		return true
	default:
		return false
	}
}

// cut stops the traffic with the master, but not that with the chunkservers.
func (w *writer) cut()  { w.r.Net.Cut(w.host, testcluster.MasterHost) }
func (w *writer) heal() { w.r.Net.Heal(w.host, testcluster.MasterHost) }

var writtenFile = dataOf("a") + "/d/large"

// twoWriters returns a client that has reserved a volume and is writing a file, and another.
func (r *rig) twoWriters() (first, next *writer, f *client.File) {
	r.do(create(volumeRequest("a", "")))
	r.fill("a")
	first, next = r.newWriter(1, "n1"), r.newWriter(2, "n2")
	r.must(first.reserve())
	f, err := first.OpenFile(r.ctx, writtenFile, os.O_RDWR, 0)
	r.must(err)
	r.must(second(f.WriteAt(largeFile, 0)))
	return first, next, f
}

func (r *rig) expectWritten(want []byte) {
	r.t.Helper()
	if got, err := r.admin.ReadFile(r.ctx, writtenFile); err != nil || !bytes.Equal(got, want) {
		r.t.Errorf("the file has %.40q (%v), want %.40q", got, err, want)
	}
}

func TestCutOffNodeGoesOn(t *testing.T) {
	inMemory(t, func(r *rig) {
		first, _, f := r.twoWriters()
		want := bytes.ToUpper(largeFile)
		first.cut()
		time.Sleep(expiry)
		written := make(chan error, 1)
		go func() { written <- second(f.WriteAt(want, 0)) }()
		time.Sleep(expiry)
		first.heal()
		r.must(errors.Join(<-written, f.Close()))
		r.expectWritten(want)
	})
}

// A client without a cache or open files has no other reason to open a session.
func TestIdleNodeKeepsItsVolume(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		first, next := r.newWriter(1, "n1"), r.newWriter(2, "n2")
		first.cfg.CacheNames = false
		first.dial()
		r.must(first.reserve())
		first.cut()
		time.Sleep(expiry)
		first.heal()
		time.Sleep(expiry)
		if err := next.reserve(); !errors.Is(err, client.ErrWouldBlock) || first.fenced() {
			r.t.Errorf("the reservation of a node that is back: %v, fenced: %v", err, first.fenced())
		}
	})
}

// The lost node reaches the chunkservers all the time, and the master later.
func TestLostNodeCannotWriteAgain(t *testing.T) {
	inMemory(t, func(r *rig) {
		first, next, f := r.twoWriters()
		first.cut()
		time.Sleep(expiry)
		r.must(next.reserve())
		results := make(chan error, 3)
		go func() { results <- second(f.WriteAt([]byte("late"), 0)) }()
		go func() { results <- errors.Join(second(f.LowLevel().WriteBackAt([]byte("late"), 100)), f.Sync(r.ctx)) }()
		go func() { results <- first.Mkdir(r.ctx, dataOf("a")+"/late", 0o755) }()
		time.Sleep(expiry)
		first.heal()
		for range cap(results) {
			if <-results == nil {
				r.t.Error("a change of the lost node has succeeded")
			}
		}
		if r.expectWritten(largeFile); !first.fenced() {
			r.t.Error("the lost node is not fenced")
		}
	})
}

// Only a new chunk version stops a write that the network has delayed. Another client keeps the
// file open, so the leader does not finalize its tail, which would fence it too.
func TestTakeoverFencesWritesInFlight(t *testing.T) {
	inMemory(t, func(r *rig) {
		first, next, f := r.twoWriters()
		open, err := r.admin.OpenFile(r.ctx, writtenFile, os.O_RDWR, 0)
		r.must(err)
		defer open.Close()
		version := func() client.Version {
			chunks, err := r.admin.Admin().Chunks(r.ctx, writtenFile)
			r.must(err)
			return chunks[0].Version
		}
		first.cut()
		r.must(second(f.WriteAt(largeFile, 0)))
		time.Sleep(expiry)
		before := version()
		r.must(next.reserve())
		if after := version(); after <= before {
			r.t.Errorf("the chunk has gone from version %d to %d, so a delayed write could still land", before, after)
		}
	})
}

// The lost node's mount is restarted before it has learned of the takeover.
func TestHeirOfLostNodeIsFenced(t *testing.T) {
	for _, takeover := range []bool{false, true} {
		inMemory(t, func(r *rig) {
			r.do(create(volumeRequest("a", "")))
			state, err := statefile.Create()
			r.must(err)
			first, next := r.newWriter(1, "n1"), r.newWriter(2, "n2")
			r.must(errors.Join(second(first.Inodes().Inherit(r.ctx, client.Inheritance{State: state})), first.reserve()))
			first.cut()
			left, err := statefile.FromBytes(state.Bytes())
			r.must(err)
			if time.Sleep(expiry); takeover {
				r.must(next.reserve())
			}
			heir := &writer{r: r, cfg: first.cfg}
			heir.cfg.Network = r.Net.Host(testcluster.ClientHost(3))
			heir.dial()
			r.must(second(heir.Inodes().Inherit(r.ctx, client.Inheritance{State: left})))
			if err := heir.Mkdir(r.ctx, dataOf("a")+"/d", 0o755); (err != nil) != takeover || heir.fenced() != takeover {
				r.t.Errorf("with takeover %v, the heir's change gives %v", takeover, err)
			}
			if err := next.reserve(); (err == nil) != takeover {
				r.t.Errorf("with takeover %v, the other node's reservation gives %v", takeover, err)
			}
		})
	}
}
