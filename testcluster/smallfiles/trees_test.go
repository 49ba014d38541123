package smallfiles

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// tree lists directories, each after its parent, and their files.
type tree []directory

type directory struct {
	name  string
	files []file
}

type file struct {
	name string
	size int
	text string // repeated up to the size
}

func newFile(name string, size int) file { return file{name, size, name} }

func (f file) content() []byte { return bytes.Repeat([]byte(f.text), f.size/len(f.text)+1)[:f.size] }

func (t tree) files() (all []file) {
	for _, d := range t {
		all = append(all, d.files...)
	}
	return all
}

// newRand returns the same sequence in every tier, because the bounds hold for one input.
func newRand() *rand.Rand { return rand.New(rand.NewPCG(101, 1)) }

func shuffled[T any](s []T) []T {
	s = slices.Clone(s)
	newRand().Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s
}

// sourceTree resembles Go's src/crypto: 67 % of its files have up to 4 KiB, 31 % up to 64 KiB, and
// 2 % more. A directory has eight files on average.
func sourceTree(top string, files int) tree {
	r, sizes := newRand(), make([]int, files)
	for i := range sizes {
		switch percent := 100 * i / files; {
		case percent < 67:
			sizes[i] = 1 + r.IntN(4*dfs.KiB)
		case percent < 98:
			least := 4 * dfs.KiB << r.IntN(4)
			sizes[i] = least + 1 + r.IntN(least)
		default:
			sizes[i] = 64*dfs.KiB + 1 + r.IntN(192*dfs.KiB)
		}
	}
	t := tree{{name: top}}
	for i, size := range shuffled(sizes) {
		if r.IntN(8) == 0 { // depth first: the parent is the current directory or one above it
			parent := t[len(t)-1].name
			for parent != top && r.IntN(3) > 0 {
				parent = path.Dir(parent)
			}
			t = append(t, directory{name: fmt.Sprintf("%s/d%03d", parent, len(t))})
		}
		d := &t[len(t)-1]
		d.files = append(d.files, newFile(fmt.Sprintf("%s/f%04d.go", d.name, i), size))
	}
	return t
}

// flatDir returns a directory with files of one size.
func flatDir(name string, files, size int) directory {
	d := directory{name: name}
	for i := range files {
		d.files = append(d.files, newFile(fmt.Sprintf("%s/f%04d", name, i), size))
	}
	return d
}

// dataSet has 2,000 files of 4 KiB in 8 directories.
func dataSet(top string) tree {
	t := tree{{name: top}}
	for i := range 8 {
		t = append(t, flatDir(fmt.Sprint(top, "/", i), 250, 4*dfs.KiB))
	}
	return t
}

// copy is cp -r into the mount.
func (m *mount) copy(t tree) {
	for _, d := range t {
		m.mkdir(d.name)
		for _, f := range d.files {
			h, _ := m.create(f)
			m.closeFile(h)
		}
	}
}

// remove is rm -r.
func (m *mount) remove(t tree) {
	unlink := func(name string, isDir bool) {
		parent, base := m.split(name)
		m.request()
		m.check(m.fs.Remove(m.ctx, m.who, parent, base, isDir))
	}
	for _, d := range slices.Backward(t) {
		m.list(d.name)
		for _, f := range d.files {
			m.stat(f.name)
			unlink(f.name, false)
		}
		unlink(d.name, true)
	}
}

// The attributes in the archive that untar unpacks.
const archivedMode, archivedSeconds = 0o750, 900_000_000

// untar is tar x. It sets a file's times, owner and mode before it closes the file, and those of a
// directory when it leaves that.
func (m *mount) untar(t tree) {
	restore := func(inode dfs.InodeID) {
		m.setAttr(inode, client.AttrChange{AtimeNow: true, Mtime: new(time.Unix(archivedSeconds, 0))})
		m.setAttr(inode, client.AttrChange{UID: &m.who.UID, GID: &m.who.GID})
		m.setAttr(inode, client.AttrChange{Mode: new(uint32(archivedMode))})
	}
	at := "."
	leaveFor := func(next string) {
		for ; at != "." && !strings.HasPrefix(next, at+"/"); at = path.Dir(at) {
			restore(m.dir(at))
		}
		at = next
	}
	for _, d := range t {
		leaveFor(d.name)
		m.mkdir(d.name)
		for _, f := range d.files {
			h, inode := m.create(f)
			restore(inode)
			m.closeFile(h)
		}
	}
	leaveFor(".")
}

// gitStatus looks up each file of the index, and then searches each directory for untracked ones.
func (m *mount) gitStatus(t tree) {
	index := t.files()
	slices.SortFunc(index, func(a, b file) int { return strings.Compare(a.name, b.name) })
	m.statAll(index)
	for _, d := range t {
		m.wantAbsent(d.name + "/.gitignore")
		m.list(d.name)
	}
}

func (m *mount) statAll(files []file) {
	m.t.Helper()
	for _, f := range files {
		if got := m.stat(f.name).Length; got != int64(f.size) {
			m.t.Fatalf("%s has the length %d, want %d", f.name, got, f.size)
		}
	}
}

func (m *mount) readAll(files []file) {
	m.t.Helper()
	for _, f := range files {
		m.read(f)
	}
}
