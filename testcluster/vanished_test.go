package testcluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// TestVanishedAtAnyMoment has a client randomly create, write, move and remove its own files and
// directories, and then vanish. Other clients must find a state that existed at one moment, no
// earlier than the last close. That state persists even if the client returns.
func TestVanishedAtAnyMoment(t *testing.T) {
	suite.Long(t)
	for seed := range suite.SeedRange(t, 30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withHome(t, time.Minute, func(w *homeCluster) {
				h := &history{homeCluster: w, rng: rand.New(rand.NewPCG(seed, 1))}
				h.begin()
				for range 5 + h.rng.IntN(60) {
					h.step()
				}
				if h.rng.IntN(3) > 0 {
					h.makeFile(h.dirs[h.rng.IntN(len(h.dirs))], "last")
					h.note()
				}
				if h.rng.IntN(2) == 0 {
					time.Sleep(time.Duration(h.rng.IntN(9000)) * time.Microsecond)
				}
				w.cl.Net.Pause(w.hostA)
				if h.rng.IntN(3) == 0 {
					w.restartMaster()
				}
				if h.rng.IntN(3) == 0 {
					time.Sleep(time.Duration(h.rng.IntN(3)) * time.Minute)
				}
				found := h.found(w.home, "")
				if !slices.Contains(h.states[h.closed:], found) {
					t.Errorf("another finds\n%swant what there was at the last close\n%sor later, as at the end\n%s", found, h.states[h.closed], h.states[len(h.states)-1])
					return
				}
				for _, what := range []string{"a little later", "when the client is back"} {
					time.Sleep(10 * time.Second)
					if now := h.found(w.home, ""); now != found {
						t.Errorf("%s another finds\n%sbefore\n%s", what, now, found)
					}
					w.cl.Net.Resume(w.hostA)
				}
			})
		})
	}
}

// history is what a client has done in its home.
type history struct {
	*homeCluster
	rng    *rand.Rand
	dirs   []*entry
	states []string // of all there was, after each step
	closed int      // the state in which a file was closed last
}

// entry is a file or a directory as it should be.
type entry struct {
	inode dfs.InodeID
	up    *entry
	names map[string]*entry // nil: of a file
	text  string
}

func (h *history) begin() {
	h.dirs = []*entry{{inode: h.home, names: map[string]*entry{}}}
	h.must(h.whole("z", 5000).Close()) // so that the client knows that the chunkservers have free space
	for _, name := range []string{"z0", "z1"} {
		h.must(h.a.Remove(h.ctx, nobody, h.home, []byte(name), false))
	}
	h.must(h.a.SyncDir(h.ctx, h.home))
	h.note()
}

// note records the current state.
func (h *history) note() {
	var b strings.Builder
	h.dirs[0].print(&b, "")
	h.states = append(h.states, b.String())
}

func (e *entry) print(b *strings.Builder, path string) {
	for _, name := range slices.Sorted(maps.Keys(e.names)) {
		at := e.names[name]
		printEntry(b, path+"/"+name, at.names != nil, at.text)
		at.print(b, path+"/"+name)
	}
}

func printEntry(b *strings.Builder, path string, dir bool, text string) {
	fmt.Fprintf(b, "%s dir %v, %d bytes %.12q\n", path, dir, len(text), text)
}

// step does one thing somewhere, if it can be done there.
func (h *history) step() {
	names := []string{"a", "b", "c", "d"}
	dir, name := h.dirs[h.rng.IntN(len(h.dirs))], names[h.rng.IntN(len(names))]
	at := dir.names[name]
	if h.rng.IntN(8) == 0 {
		time.Sleep(time.Duration(h.rng.IntN(8000)) * time.Microsecond)
	}
	switch op := h.rng.IntN(16); {
	case at == nil && op < 4:
		at = &entry{inode: h.mkdir(h.a, dir.inode, name), up: dir, names: map[string]*entry{}}
		dir.names[name] = at
		h.dirs = append(h.dirs, at)
	case at == nil && op < 10:
		h.must(h.makeFile(dir, name).Close())
	case at != nil && op < 12 && len(at.names) == 0:
		h.inOrder(func() error { return h.a.Remove(h.ctx, nobody, dir.inode, []byte(name), at.names != nil) })
		delete(dir.names, name)
		h.dirs = slices.DeleteFunc(h.dirs, func(d *entry) bool { return d == at })
	case at != nil && op >= 12:
		to, newName := h.dirs[h.rng.IntN(len(h.dirs))], names[h.rng.IntN(len(names))]
		if to.names[newName] != nil || to.below(at) {
			return
		}
		h.inOrder(func() error {
			return h.a.Rename(h.ctx, nobody, dir.inode, []byte(name), to.inode, []byte(newName))
		})
		delete(dir.names, name)
		to.names[newName], at.up = at, to
	}
	h.note()
}

// inOrder applies a change. A synchronous change may overtake unrelated earlier write-back changes.
func (h *history) inOrder(change func() error) {
	begun := time.Now()
	h.must(change())
	if time.Since(begun) > 0 {
		h.must(h.a.SyncDir(h.ctx, h.home))
	}
}

// below reports whether a directory is the other, or in it.
func (e *entry) below(top *entry) bool { return e != nil && (e == top || e.up.below(top)) }

// makeFile makes a file, writes to it at once, and mostly does what a mount does when a program
// closes it.
func (h *history) makeFile(dir *entry, name string) *client.File {
	f := h.file(dir.inode, name)
	at := &entry{inode: f.Inode(), up: dir}
	dir.names[name] = at
	h.note()
	size := []int{3, 100, 3000, 5000, 20_000}[h.rng.IntN(5)]
	at.text = strings.Repeat(fmt.Sprintf("<%d>", len(h.states)), size)[:size]
	h.write(f, at.text)
	if size > dfs.InlineMax || h.rng.IntN(3) > 0 {
		h.must(f.LowLevel().Record(h.ctx, time.Now))
		h.closed = len(h.states) // the caller records it
	}
	return f
}

// found is what another client finds, as note prints it.
func (h *history) found(dir dfs.InodeID, path string) string {
	var b strings.Builder
	page, err := h.b.ReadDir(h.ctx, nobody, dir, nil, 100)
	h.must(err)
	for _, e := range page.Entries {
		var text []byte
		if !e.IsDir() {
			f, a, err := h.b.OpenFile(h.ctx, nobody, e.Attr.Inode, true, false)
			h.must(err)
			text = make([]byte, a.Size)
			if len(text) > 0 {
				_, err = f.ReadAt(text, 0)
				h.must(err)
			}
			h.must(f.Close())
		}
		printEntry(&b, path+"/"+e.Name(), e.IsDir(), string(text))
		if e.IsDir() {
			b.WriteString(h.found(e.Attr.Inode, path+"/"+e.Name()))
		}
	}
	return b.String()
}
