package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/dfs"
)

// snapshotModel changes a tree at random, and takes, restores and deletes snapshots of nested
// directories in it. It copies its model of the tree for each snapshot, and compares the two at
// once, at random later times, and before it deletes the snapshot.
type snapshotModel struct {
	c, admin *client.Client
	rng      *rand.Rand
	note     func(format string, args ...any)
	dense    bool // most files begin closed and without holes, so that a storage policy can code them

	live      modelTree
	open      map[*modelInode]*client.File // so that snapshots meet files that are being written
	snapshots []modelSnapshot
	made      int   // names so far
	adopted   int64 // bytes
}

// modelTree maps paths to inodes. The names of a hard-linked file share one.
type modelTree map[string]*modelInode

type modelInode struct {
	mode  fs.FileMode
	data  []byte // or the target of a symbolic link
	xattr string // of user.x
}

type modelSnapshot struct {
	dir, name string
	tree      modelTree // with the paths that it had in the live tree
}

func (s modelSnapshot) path(live string) string {
	return path.Join(s.dir, client.SnapshotDirName, s.name, live[len(s.dir):])
}

// modelDirs get snapshots, and are never moved or removed.
var modelDirs = []string{"/model", "/model/a", "/model/a/b", "/model/c"}

const (
	modelNames     = 24 // beyond which the model only shrinks
	modelSnapshots = 4
)

func isAtOrBelow(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

// copyTo returns a deep copy of the part at from, as if it were at to.
func (t modelTree) copyTo(from, to string) modelTree {
	out, copies := modelTree{}, map[*modelInode]*modelInode{}
	for name, n := range t {
		if isAtOrBelow(name, from) {
			if copies[n] == nil {
				copies[n] = &modelInode{n.mode, slices.Clone(n.data), n.xattr}
			}
			out[to+name[len(from):]] = copies[n]
		}
	}
	return out
}

// searchers returns the bits by which the group and the others may search all directories above a
// name.
func (t modelTree) searchers(name string) fs.FileMode {
	bits := fs.FileMode(0o011)
	for dir := path.Dir(name); t[dir] != nil; dir = path.Dir(dir) {
		bits &= t[dir].mode
	}
	return bits
}

// pick returns a random path that fits, or "".
func (t modelTree) pick(rng *rand.Rand, fits func(string, *modelInode) bool) string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(name string) bool { return !fits(name, t[name]) })
	if len(names) == 0 {
		return ""
	}
	return names[rng.IntN(len(names))]
}

func isRegular(_ string, n *modelInode) bool    { return n.mode.IsRegular() }
func isMovable(name string, _ *modelInode) bool { return !slices.Contains(modelDirs, name) }

func (m *snapshotModel) setup(ctx context.Context) error {
	m.live, m.open = modelTree{}, map[*modelInode]*client.File{}
	for _, dir := range modelDirs {
		m.live[dir] = &modelInode{mode: fs.ModeDir | 0o755}
		if err := m.c.Mkdir(ctx, dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// freshPath returns a free name in a random directory.
func (m *snapshotModel) freshPath() string {
	m.made++
	return fmt.Sprintf("%s/n%d", m.live.pick(m.rng, func(_ string, n *modelInode) bool { return n.mode.IsDir() }), m.made)
}

// step makes one random change.
func (m *snapshotModel) step(ctx context.Context) error {
	file, movable := m.live.pick(m.rng, isRegular), m.live.pick(m.rng, isMovable)
	switch op := m.rng.IntN(20); {
	case file == "" || op < 2:
		return m.create(ctx)
	case len(m.live) > modelNames || op < 4:
		return m.remove(ctx, movable)
	case op < 10:
		return m.write(ctx, file)
	case op < 12:
		return m.rename(ctx, movable, m.freshPath())
	case op < 13:
		to := m.freshPath()
		m.note("link %s to %s", file, to)
		m.live[to] = m.live[file]
		return m.c.Link(ctx, file, to)
	case op < 14:
		n := m.live[file]
		n.mode, n.xattr = 0o600|fs.FileMode(m.rng.IntN(0o100)), fmt.Sprint(m.rng.Uint32())
		return errors.Join(m.c.Chmod(ctx, file, n.mode), m.c.Setxattr(ctx, file, "user.x", []byte(n.xattr), client.XattrSet))
	case len(m.snapshots) == 0 || op < 17 && len(m.snapshots) < modelSnapshots:
		return m.take(ctx)
	case op < 17:
		return m.delete(ctx, m.rng.IntN(len(m.snapshots)))
	}
	return m.restore(ctx, m.snapshots[m.rng.IntN(len(m.snapshots))])
}

func (m *snapshotModel) create(ctx context.Context) error {
	name := m.freshPath()
	m.note("create %s", name)
	switch m.rng.IntN(6) {
	case 0:
		m.live[name] = &modelInode{mode: fs.ModeDir | 0o750}
		return m.c.Mkdir(ctx, name, 0o750)
	case 1:
		m.live[name] = &modelInode{mode: fs.ModeSymlink | 0o777, data: []byte(name + "-target")}
		return m.c.Symlink(ctx, name+"-target", name)
	}
	if m.dense && m.rng.IntN(4) > 0 {
		m.live[name] = &modelInode{mode: 0o644, data: pattern(60_000+m.rng.IntN(40_000), m.rng.Uint64())}
		return createDense(ctx, m.c, name, m.live[name].data, m.rng.IntN(2) == 0)
	}
	f, err := m.c.CreateFile(ctx, name, os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	if err != nil {
		return err
	}
	m.live[name] = &modelInode{mode: 0o644}
	m.open[m.live[name]] = f
	return m.write(ctx, name)
}

// write overwrites, extends or truncates a file, near its start or the end of its first chunk.
func (m *snapshotModel) write(ctx context.Context, name string) (err error) {
	n := m.live[name]
	if m.open[n] == nil {
		if m.open[n], err = m.c.OpenFile(ctx, name, os.O_RDWR, 0); err != nil {
			return err
		}
	}
	at := []int{0, 0, 20_000, dfs.MinChunkSize - 10_000}[m.rng.IntN(4)] + m.rng.IntN(2000)
	if m.rng.IntN(5) == 0 {
		m.note("truncate %s to %d", name, at)
		n.data, err = grown(n.data, at)[:at], m.open[n].Truncate(ctx, int64(at))
	} else {
		data := pattern(1+m.rng.IntN([]int{1000, 30_000, 30_000}[m.rng.IntN(3)]), m.rng.Uint64())
		m.note("write %d bytes at %d of %s", len(data), at, name)
		n.data = grown(n.data, at+len(data))
		copy(n.data[at:], data)
		_, err = m.open[n].WriteAt(data, int64(at))
	}
	if err == nil && m.rng.IntN(2) == 0 {
		err = m.close(n)
	}
	return err
}

func (m *snapshotModel) close(n *modelInode) error {
	f := m.open[n]
	if delete(m.open, n); f == nil {
		return nil
	}
	return f.Close()
}

func (m *snapshotModel) rename(ctx context.Context, from, to string) error {
	if isAtOrBelow(to, from) {
		return nil
	}
	m.note("rename %s to %s", from, to)
	for name, n := range maps.Clone(m.live) {
		if isAtOrBelow(name, from) {
			delete(m.live, name)
			m.live[to+name[len(from):]] = n
		}
	}
	return m.c.Rename(ctx, from, to)
}

func (m *snapshotModel) remove(ctx context.Context, top string) (err error) {
	m.note("remove %s", top)
	for _, name := range slices.Sorted(maps.Keys(m.live)) {
		if isAtOrBelow(name, top) {
			err = errors.Join(err, m.close(m.live[name]))
			delete(m.live, name)
		}
	}
	return errors.Join(err, m.c.RemoveAll(ctx, top))
}

func (m *snapshotModel) take(ctx context.Context) error {
	m.made++
	s := modelSnapshot{dir: modelDirs[m.rng.IntN(3)], name: fmt.Sprint("s", m.made)}
	s.tree = m.live.copyTo(s.dir, s.dir)
	m.note("take %s", s.path(s.dir))
	if _, err := m.admin.CreateSnapshot(ctx, s.dir, s.name); err != nil {
		return err
	}
	m.snapshots = append(m.snapshots, s)
	return m.verify(ctx, s)
}

func (m *snapshotModel) delete(ctx context.Context, i int) error {
	s := m.snapshots[i]
	if err := m.verify(ctx, s); err != nil {
		return err
	}
	m.note("delete %s", s.path(s.dir))
	m.snapshots = slices.Delete(m.snapshots, i, i+1)
	return m.admin.DeleteSnapshot(ctx, s.dir, s.name)
}

// restore brings a part of a snapshot back under a new name, where later steps change it. It
// prefers what has left the live tree, whose chunks may be adopted.
func (m *snapshotModel) restore(ctx context.Context, s modelSnapshot) error {
	from, to := s.tree.pick(m.rng, func(name string, _ *modelInode) bool { return m.live[name] == nil }), m.freshPath()
	if from == "" || m.rng.IntN(4) == 0 {
		from = s.tree.pick(m.rng, func(string, *modelInode) bool { return true })
	}
	m.note("restore %s as %s", s.path(from), to)
	totals, err := m.c.Restore(ctx, s.path(from), to, client.RestoreOptions{})
	if err != nil {
		return err
	}
	m.adopted += totals.Adopted
	restored := s.tree.copyTo(from, to)
	if top := restored[to]; top.mode&fs.ModeSymlink == 0 {
		hidden, used := 0o011&^s.tree.searchers(from), top.mode|top.mode>>1|top.mode>>2
		if hidden&used != 0 && hidden&m.live.searchers(to) != 0 {
			top.mode &^= 0o077
		}
	}
	maps.Copy(m.live, restored)
	return m.compare(ctx, to, restored)
}

func (m *snapshotModel) verify(ctx context.Context, s modelSnapshot) error {
	return m.compare(ctx, s.path(s.dir), s.tree.copyTo(s.dir, s.path(s.dir)))
}

// finish compares everything, and deletes the snapshots in random order.
func (m *snapshotModel) finish(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(m.live)) {
		if err := m.close(m.live[name]); err != nil {
			return err
		}
	}
	for len(m.snapshots) > 0 {
		if err := m.delete(ctx, m.rng.IntN(len(m.snapshots))); err != nil {
			return err
		}
	}
	return m.compare(ctx, modelDirs[0], m.live)
}

// compare returns an error unless the tree at top equals want.
func (m *snapshotModel) compare(ctx context.Context, top string, want modelTree) error {
	seen, inodes, models := 0, map[*modelInode]client.InodeID{}, map[client.InodeID]*modelInode{}
	err := m.c.Walk(ctx, top, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		a, n := e.(*client.FileInfo).Attr, want[name]
		if seen++; n == nil {
			return fmt.Errorf("%s differs from the model, which lacks it", name)
		}
		if a.Mode != n.mode {
			return fmt.Errorf("%s differs from the model: it has mode %v, want %v", name, a.Mode, n.mode)
		}
		if id, ok := inodes[n]; ok && id != a.Inode || !ok && models[a.Inode] != nil {
			return fmt.Errorf("%s differs from the model in its hard links", name)
		}
		inodes[n], models[a.Inode] = a.Inode, n
		return m.compareContent(ctx, name, &a, n)
	})
	if err == nil && seen != len(want) {
		err = fmt.Errorf("%s differs from the model: it has %d names, want %q", top, seen, slices.Sorted(maps.Keys(want)))
	}
	return err
}

func (m *snapshotModel) compareContent(ctx context.Context, name string, a *client.Attr, n *modelInode) (err error) {
	data, xattr := []byte(a.Target), []byte(nil)
	if a.Mode.IsRegular() {
		data, err = m.c.ReadFile(ctx, name)
	}
	if err == nil && a.Xattrs > 0 {
		xattr, err = m.c.Getxattr(ctx, name, "user.x")
	}
	switch {
	case err != nil:
		return err
	case !bytes.Equal(data, n.data):
		return fmt.Errorf("%s differs from the model: %s", name, difference(data, n.data))
	case a.Mode.IsRegular() && !a.SizeIsBound && a.Size != int64(len(data)):
		return fmt.Errorf("%s differs from the model: its listing shows %d bytes, want %d", name, a.Size, len(data))
	case string(xattr) != n.xattr:
		return fmt.Errorf("%s differs from the model: its attribute is %q, want %q", name, xattr, n.xattr)
	}
	return nil
}
