package releasetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc/memnet"
	"dfs/internal/suite"
	"dfs/master"
	"dfs/master/kv"
	"dfs/testcluster"
)

// release is a cluster that a release has written.
type release struct {
	name    string
	archive string
	tree    facts
	mirror  facts // the status of copyDir; empty if the release has no mirrors
	records int64 // acknowledged before the kill
	names   int64
}

// releases returns all archived releases.
func releases(t *testing.T) []release {
	t.Helper()
	archives, err := filepath.Glob("testdata/*.tar.gz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no release is kept in testdata (%v)", err)
	}
	var all []release
	for _, archive := range archives {
		base := strings.TrimSuffix(archive, ".tar.gz")
		r := release{name: filepath.Base(base), archive: archive, mirror: facts{}}
		if r.tree, err = parseFacts(string(mustRead(t, base+".txt"))); err != nil {
			t.Fatalf("%s.txt: %v", base, err)
		}
		for key, n := range map[string]*int64{acknowledgedRecords: &r.records, acknowledgedNames: &r.names} {
			if *n, err = strconv.ParseInt(r.tree[key], 10, 64); err != nil || *n == 0 {
				t.Fatalf("%s.txt: %s: %v", base, key, err)
			}
			delete(r.tree, key)
		}
		for key, value := range r.tree {
			if strings.HasPrefix(key, mirrorPrefix) {
				r.mirror[key] = value
				delete(r.tree, key)
			}
		}
		all = append(all, r)
	}
	return all
}

// opened is a cluster of this build on a copy of what a release has written.
type opened struct {
	t       *testing.T
	ctx     context.Context
	release release
	dir     string
	cl      *testcluster.Cluster
	c       *client.Client
}

// unpackRelease copies a release's directories to where start expects them.
func unpackRelease(ctx context.Context, t *testing.T, r release) *opened {
	o := &opened{t: t, ctx: ctx, release: r, dir: suite.SocketDir(t)}
	o.must(unpack(r.archive, o.dir))
	o.must(os.Rename(filepath.Join(o.dir, "master1"), filepath.Join(o.dir, "master")))
	for i := range 3 {
		o.must(os.Rename(filepath.Join(o.dir, fmt.Sprintf("chunkserver%d", i+1)), filepath.Join(o.dir, fmt.Sprintf("chunkserver-%d", i))))
	}
	return o
}

// start brings the cluster up. Sessions of clients that are gone end after ttl, and their unlinked
// files after another.
func (o *opened) start(ttl time.Duration, masters int) {
	o.t.Helper()
	var err error
	o.cl, err = testcluster.Start(o.ctx, testcluster.Config{
		Chunkservers: 3, MasterCount: masters, Dir: o.dir, Real: true,
		Master:      func(c *master.Config) { c.SessionTTL, c.GarbageGrace = ttl, ttl },
		Chunkserver: func(_ int, c *chunkserver.Config) { c.Reserve = -1 },
		Client:      func(c *client.Config) { c.Caller = &client.Caller{} }, // root reads what has no permissions
	})
	if err != nil {
		o.t.Fatal(err)
	}
	if o.c, err = o.cl.Client(o.ctx, "test"); err != nil {
		o.t.Fatal(err)
	}
}

func (o *opened) stop() {
	o.t.Helper()
	if err := errors.Join(o.c.Close(), o.cl.Close()); err != nil {
		o.t.Fatal(err)
	}
}

func (o *opened) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// mustHave compares the tree with what it was.
func (o *opened) mustHave(when string, want facts, without ...string) {
	o.t.Helper()
	got, err := readTree(o.ctx, o.c, "/", without...)
	o.must(err)
	want, got = undated(want), undated(got)
	if diff := append(want.lost(got), want.added(got)...); len(diff) > 0 {
		o.t.Fatalf("%s %d of %d names are not what %s has stored:\n%s", when, len(diff), len(want), o.release.name, strings.Join(diff, "\n"))
	}
}

// undated omits the times of the files that the release never closed. The leader dates those when
// their writer's session ends.
func undated(tree facts) facts {
	tree, times := maps.Clone(tree), regexp.MustCompile(` (modified|changed)=\d+`)
	for _, name := range []string{strconv.Quote(openFile), strconv.Quote(runningFile)} {
		if line, ok := tree[name]; ok {
			tree[name] = times.ReplaceAllString(line, "")
		}
	}
	return tree
}

// TestStored opens the clusters of earlier releases, which were killed under load. All data must be
// intact and writable, and must persist, also after two more masters join.
//
// It must not run in parallel with a test that starts programs. A child holds copies of all file
// locks until it calls exec, so a server could find its own directory in use.
func TestStored(t *testing.T) {
	suite.Long(t)
	for _, r := range releases(t) {
		t.Run(r.name, func(t *testing.T) {
			onlyCopy(t, r.name)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			o := unpackRelease(ctx, t, r)
			o.start(time.Hour, 1)
			o.mustHave("at first", r.tree, runningDir)
			o.checkRunning()
			o.checkLocks()
			o.checkLosses()
			o.failOver()
			o.checkStripes()
			o.changeAll()
			changed, err := readTree(ctx, o.c, "/")
			o.must(err)
			o.stop()

			o.start(time.Second, 1)
			o.mustHave("changed, and started again,", changed)
			o.checkEnded(changed)
			o.checkPolicy()
			o.checkPromoted()
			o.stop()

			o.start(time.Hour, 3)
			defer o.stop()
			o.must(o.cl.KillMaster(ctx))
			o.mustHave("with two more masters, and without the first,", changed)
		})
	}
}

// checkRunning checks everything that was acknowledged before the kill. One more record and name
// may exist, because they were in flight.
func (o *opened) checkRunning() {
	o.t.Helper()
	f, err := o.c.Open(o.ctx, runningFile)
	o.must(err)
	n := int64(0)
	_, err = f.ReadRecords(o.ctx, 0, func(off int64, data []byte) error {
		if !bytes.Equal(data, runningRecord(n)) {
			return fmt.Errorf("record %d at %d, of %d bytes, is another", n, off, len(data))
		}
		n++
		return nil
	})
	o.must(errors.Join(err, f.Close()))
	if n < o.release.records || n > o.release.records+1 {
		o.t.Errorf("%d records are there, %d were acknowledged", n, o.release.records)
	}

	names, err := o.c.ReadDir(o.ctx, runningNames)
	o.must(err)
	if n := int64(len(names)); n < o.release.names || n > o.release.names+1 {
		o.t.Errorf("%d names are there, %d were acknowledged", n, o.release.names)
	}
	for i := range o.release.names {
		if got, err := o.c.ReadFile(o.ctx, runningName(i)); err != nil || string(got) != fmt.Sprint(i) {
			o.t.Errorf("%s holds %q, %v", runningName(i), got, err)
		}
	}
	if got, err := o.c.ReadFile(o.ctx, openFile); err != nil || !bytes.Equal(got, pattern(0, 0, openBytes)) {
		o.t.Errorf("%s, which was synced and not closed, has %d bytes, %v; want the %d that were written", openFile, len(got), err, int64(openBytes))
	}
	for _, gone := range []string{"unlinked", "tree"} {
		if _, err := o.c.Lstat(o.ctx, path.Join(runningDir, gone)); !errors.Is(err, fs.ErrNotExist) {
			o.t.Errorf("%s, which was removed, gives %v", gone, err)
		}
	}
}

// checkLocks checks that the locks of a client that may still return are held.
func (o *opened) checkLocks() {
	o.t.Helper()
	f, err := o.c.OpenFile(o.ctx, lockedFile, os.O_RDWR, 0)
	o.must(err)
	defer f.Close()
	if _, err := f.TryLock(o.ctx, client.ExclusiveLock); !errors.Is(err, dfserr.ErrWouldBlock) {
		o.t.Errorf("to lock a file that another session has locked for sharing gives %v", err)
	}
	if _, err := f.TryLock(o.ctx, client.SharedLock); err != nil {
		o.t.Errorf("to share the lock: %v", err)
	}
	for _, c := range []struct {
		first, last int64
		free        bool
	}{{0, lockedFirst - 1, true}, {lockedFirst - 1, lockedFirst, false}, {lockedLast, lockedLast, false}, {lockedLast + 1, client.LastByte, true}} {
		if _, err := f.TryLockRange(o.ctx, client.SharedLock, c.first, c.last); c.free && err != nil || !c.free && !errors.Is(err, dfserr.ErrWouldBlock) {
			o.t.Errorf("to lock bytes %d to %d, of which %d to %d are locked, gives %v", c.first, c.last, lockedFirst, lockedLast, err)
		}
	}
}

// changeAll writes to every file and directory of the release and reads it back.
func (o *opened) changeAll() {
	o.t.Helper()
	for _, quoted := range slices.Sorted(maps.Keys(o.release.tree)) {
		name, err := strconv.Unquote(quoted)
		o.must(err)
		i, err := o.c.Lstat(o.ctx, name)
		o.must(err)
		switch {
		case i.IsDir():
			o.must(o.c.WriteFile(o.ctx, path.Join(name, "new"), []byte(name), 0o644))
			o.must(o.c.Rename(o.ctx, path.Join(name, "new"), path.Join(name, "newer")))
		case path.Dir(name) == recordsDir:
			f, err := o.c.OpenFile(o.ctx, name, os.O_RDWR, 0)
			o.must(err)
			_, err = f.AppendRecord(o.ctx, []byte("one more"))
			o.must(errors.Join(err, f.Close()))
		case i.Mode().IsRegular():
			o.change(name)
		}
	}
}

// change writes into a file, across the end of its first chunk, and to its end.
func (o *opened) change(name string) {
	o.t.Helper()
	f, err := o.c.OpenFile(o.ctx, name, os.O_RDWR, 0)
	o.must(err)
	i, err := f.Info(o.ctx)
	o.must(err)
	size := i.Size()
	want := make([]byte, min(size, 4*dfs.MiB)) // the rest is a hole, except for its end
	_, err = f.ReadAt(want, 0)
	o.must(err)
	const text = "written by a later release"
	for _, off := range []int64{0, dfs.MiB - 10} {
		if off > size || off > 0 && size < dfs.MiB {
			continue
		}
		_, err := f.WriteAt([]byte(text), off)
		o.must(err)
		want = slices.Concat(want[:off], []byte(text), want[min(off+int64(len(text)), int64(len(want))):])
	}
	size = max(size, int64(len(want)))
	at, err := f.Append(o.ctx, []byte(text))
	o.must(err)
	if at != size {
		o.t.Errorf("%q: appended at %d to %d bytes", name, at, size)
	}
	o.must(f.Sync(o.ctx))
	got := make([]byte, len(want))
	_, err = f.ReadAt(got, 0)
	o.must(err)
	end := make([]byte, len(text))
	_, err = f.ReadAt(end, size)
	o.must(err)
	if !bytes.Equal(got, want) || string(end) != text {
		o.t.Errorf("%q: what was written is not what is read; the end is %q", name, end)
	}
	o.must(f.Close())
}

// checkEnded waits until the release's sessions have ended and its deleted files are reclaimed, and
// then checks every chunk.
func (o *opened) checkEnded(now facts) {
	o.t.Helper()
	f, err := o.c.OpenFile(o.ctx, lockedFile, os.O_RDWR, 0)
	o.must(err)
	_, err = f.Lock(o.ctx, client.ExclusiveLock)
	o.must(errors.Join(err, f.Close()))

	inodes := map[string]bool{}
	for _, line := range now {
		_, rest, _ := strings.Cut(line, "inode=")
		id, _, _ := strings.Cut(rest, " ")
		inodes[id] = true
	}
	for {
		s, err := o.c.StatFS(o.ctx)
		o.must(err)
		if s.Inodes == int64(len(inodes)) {
			break
		}
		if s.Inodes < int64(len(inodes)) {
			o.t.Fatalf("the cluster counts %d inodes, the tree has %d", s.Inodes, len(inodes))
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-o.ctx.Done():
			o.t.Fatalf("%d inodes are left, the tree has %d", s.Inodes, len(inodes))
		}
	}
	// The script keep compiles this file against earlier releases, so it uses their name.
	_, err = o.c.Admin().Fsck(o.ctx, "/", client.FsckOptions{}, func(f client.Finding) error {
		if f.Problem != "under-replicated" { // a file wants more replicas than there are chunkservers
			o.t.Errorf("fsck: %+v", f)
		}
		return nil
	})
	o.must(err)
}

// TestStoredLog replays the logs of earlier releases from the start. The resulting state must equal
// the release's, byte for byte.
func TestStoredLog(t *testing.T) {
	suite.Long(t)
	for _, r := range releases(t) {
		t.Run(r.name, func(t *testing.T) {
			onlyCopy(t, r.name)
			kept, replayed := masterOf(t, r.archive), masterOf(t, r.archive)
			state := openState(t, kept)
			last := state.Applied()
			if err := errors.Join(state.Close(), os.RemoveAll(filepath.Join(replayed, "state"))); err != nil || last < dfs.Index(r.records) {
				t.Fatalf("the state of the release is of index %d: %v", last, err)
			}
			// The killed master may not have applied its last entries, and a replay applies them in
			// one batch with earlier ones. So both states are brought to the end of the log first.
			want, got := applyLog(t, kept), applyLog(t, replayed)
			for index := last; index <= min(want.Applied(), got.Applied()); index++ {
				if len(changedKeys(t, want, got, index)) == 0 {
					return
				}
			}
			keys := changedKeys(t, want, got, last)
			same := last - 1 // entries are applied in batches: within one the state cannot be read
			for same > want.Floor() && len(changedKeys(t, want, got, same)) > 0 {
				same--
			}
			t.Fatalf("in the log of %s an entry soon after %d has another effect than it had: %d keys differ, among them\n%s", r.name, same, len(keys), strings.Join(keys[:min(5, len(keys))], "\n"))
		})
	}
}

// masterOf unpacks an archive, and returns its master's directory.
func masterOf(t *testing.T, archive string) string {
	t.Helper()
	dir := suite.SocketDir(t)
	if err := unpack(archive, dir); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "master1")
}

// applyLog starts and stops a master, and returns its state. It runs in virtual time, because a
// master discards its earlier states after a second.
func applyLog(t *testing.T, dir string) *kv.DB {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		m, err := master.New(master.Config{Dir: dir, Listen: "master:1", Network: memnet.New().Host("master")})
		if err == nil {
			err = errors.Join(m.Start(t.Context()), m.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	return openState(t, dir)
}

func openState(t *testing.T, masterDir string) *kv.DB {
	t.Helper()
	db, err := kv.Open(filepath.Join(masterDir, "state"), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

// changedKeys compares two states as of an index.
func changedKeys(t *testing.T, want, got *kv.DB, index dfs.Index) []string {
	t.Helper()
	read := func(db *kv.DB) map[string]string {
		r, err := db.ReadAt(index)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		pairs := map[string]string{}
		if err := r.Iterate(nil, nil, func(key, value []byte) bool {
			pairs[string(key)] = string(value)
			return true
		}); err != nil {
			t.Fatal(err)
		}
		return pairs
	}
	a, b := read(want), read(got)
	var all []string
	for key := range a {
		if value, ok := b[key]; !ok || value != a[key] {
			all = append(all, fmt.Sprintf("%q: was %x, is %x (there: %v)", key, a[key], value, ok))
		}
	}
	for key := range b {
		if _, ok := a[key]; !ok {
			all = append(all, fmt.Sprintf("%q: was not there, is %x", key, b[key]))
		}
	}
	slices.Sort(all)
	return all
}
