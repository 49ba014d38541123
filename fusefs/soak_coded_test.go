package fusefs_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/testcluster"
)

const (
	soakServers = 7
	// decodeEvery is the longest time per decode, on average, with which a run proves enough.
	decodeEvery = 3 * time.Second
	// codingWait bounds the wait for a file to be coded. A round then goes on with the replicas.
	codingWait = 30 * time.Second
)

// codedSoak is a cluster of real processes whose files are coded as soon as they are closed.
type codedSoak struct {
	program string
	rng     *rand.Rand
	t       *testing.T
	p       *testcluster.Processes
	c       *client.Client
	mounts  []string
	running context.Context // ends when the time is over, or something has failed

	rounds, uncoded, decodes, snapshots, kills atomic.Int64
}

// TestCodedSoak runs the random exerciser and SQLite on two mounts. They close their files, wait
// until those are coded, and open them again. Meanwhile snapshots come and go, and chunkservers are
// killed. No call may fail, and no byte may differ.
func TestCodedSoak(t *testing.T) {
	suite.Soak(t)
	const length = 10 * time.Minute
	s := startCodedSoak(t)
	var stop context.CancelFunc
	s.running, stop = context.WithTimeout(t.Context(), length)
	defer stop()
	var wg sync.WaitGroup
	run := func(name string, part func(t *testing.T, name string)) {
		wg.Go(func() {
			defer stop()
			t.Run(name, func(t *testing.T) { part(t, name) })
		})
	}
	run("killer", s.killServers)
	for i := range 4 {
		run(fmt.Sprint("exerciser", i), s.exercise)
	}
	for i := range 2 {
		run(fmt.Sprint("sqlite", i), s.useSQLite)
	}
	for s.pause(time.Minute) {
		t.Log(s)
	}
	wg.Wait()
	t.Log(s)
	if want := int64(length / decodeEvery); s.decodes.Load() < want && !t.Failed() {
		t.Errorf("%d chunks were decoded, want at least %d", s.decodes.Load(), want)
	}
	s.dfs("admin", "fsck", "/")
}

func (s *codedSoak) String() string {
	return fmt.Sprintf("%d rounds (%d without coding), %d decodes, %d snapshots, %d kills",
		s.rounds.Load(), s.uncoded.Load(), s.decodes.Load(), s.snapshots.Load(), s.kills.Load())
}

func startCodedSoak(t *testing.T) *codedSoak {
	suite.Need(t, suite.FUSE, "sqlite3")
	dir, program := t.TempDir(), suite.Program(t)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(dir, "config")) // has the cluster's login
	p, err := testcluster.StartProcesses(t.Context(), program, dir, soakServers, "--masters", "3", "--encrypted", "--no-gateway")
	if err != nil {
		t.Fatal(err)
	}
	s := &codedSoak{t: t, p: p, program: program, rng: suite.Rand(t)}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			kept, err := os.MkdirTemp("", "dfs-soak-")
			t.Logf("the logs are in %s: %v", kept, errors.Join(err, os.CopyFS(kept, os.DirFS(filepath.Join(dir, "logs")))))
		}
	})
	if s.c, err = p.Client(context.Background(), "soak"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.c.Close() })
	s.dfs("policy", "set", "/", "--after", "0", "--code", "4+2")
	for _, options := range []string{"rw", "no_local_reads"} {
		mount := mountPoint(t)
		s.dfs("mount", "-d", "-o", options, strings.Join(p.Masters(), ","), mount)
		t.Cleanup(func() { s.dfs("umount", mount) })
		s.mounts = append(s.mounts, mount)
	}
	return s
}

func (s *codedSoak) dfs(args ...string) {
	s.t.Helper()
	if out, err := exec.Command(s.program, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("dfs %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// pause waits, and reports whether the soak goes on.
func (s *codedSoak) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-s.running.Done():
	}
	return s.running.Err() == nil
}

// killServers kills one chunkserver for a few seconds, and every third time two.
func (s *codedSoak) killServers(t *testing.T, _ string) {
	for turn := 1; s.pause(8 * time.Second); turn++ {
		victims := s.rng.Perm(soakServers)[:1+min(1, turn%3/2)]
		for _, i := range victims {
			mustSucceed(t, s.p.KillChunkserver(t.Context(), i))
			s.kills.Add(1)
		}
		s.pause(time.Second + time.Duration(s.rng.Int64N(int64(5*time.Second))))
		for _, i := range victims {
			mustSucceed(t, s.p.StartChunkserver(t.Context(), i))
		}
	}
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// soakedFile is a file of one chunk, in a directory of its own. A snapshot of one therefore does
// not keep the others from being coded.
type soakedFile struct {
	*codedSoak
	t     *testing.T
	name  string   // in the cluster
	paths []string // on each mount
	coded client.ChunkID
}

func (s *codedSoak) newFile(t *testing.T, dir string) *soakedFile {
	f := &soakedFile{codedSoak: s, t: t, name: path.Join("/", dir, "file")}
	mustSucceed(t, os.Mkdir(filepath.Join(s.mounts[0], dir), 0o755))
	for _, mount := range s.mounts {
		f.paths = append(f.paths, mount+f.name)
	}
	return f
}

// cycle calls change again and again, and has the file coded in between. change opens and closes
// the file, and returns what it must contain. A third of the rounds take a snapshot, before or
// after the coding, and delete it after the next change.
func (f *soakedFile) cycle(change func() []byte) {
	const snapshot = "before"
	dir := path.Dir(f.name)
	var inSnapshot []string
	for _, mount := range f.mounts {
		inSnapshot = append(inSnapshot, path.Join(mount, dir, ".snapshot", snapshot, path.Base(f.name)))
	}
	for want := change(); f.running.Err() == nil; f.rounds.Add(1) {
		const beforeCoding, afterCoding = 0, 1
		when := f.rng.IntN(6)
		takeAt := func(moment int) {
			if when == moment {
				_, err := f.c.CreateSnapshot(f.t.Context(), dir, snapshot)
				mustSucceed(f.t, err)
				f.snapshots.Add(1)
			}
		}
		takeAt(beforeCoding)
		f.awaitCoding()
		takeAt(afterCoding)
		f.compare(f.paths, want)
		if when > afterCoding {
			want = change()
			continue
		}
		old := want
		f.compare(inSnapshot, old)
		want = change()
		f.compare(inSnapshot, old)
		mustSucceed(f.t, f.c.DeleteSnapshot(f.t.Context(), dir, snapshot))
	}
}

// compare reads a file through each mount, and not from the kernel's cache.
func (f *soakedFile) compare(paths []string, want []byte) {
	f.t.Helper()
	for _, name := range paths {
		file, err := os.Open(name)
		mustSucceed(f.t, err)
		var got bytes.Buffer
		mustSucceed(f.t, unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
		_, err = got.ReadFrom(file)
		mustSucceed(f.t, errors.Join(err, file.Close()))
		if !bytes.Equal(got.Bytes(), want) {
			same := 0
			for same < min(got.Len(), len(want)) && got.Bytes()[same] == want[same] {
				same++
			}
			f.t.Fatalf("%s has %d bytes, want %d; the first %d are equal", name, got.Len(), len(want), same)
		}
	}
}

// chunk returns the file's chunk, or 0, and whether it is coded.
func (f *soakedFile) chunk() (id client.ChunkID, coded bool) {
	file, err := f.c.Open(f.t.Context(), f.name)
	mustSucceed(f.t, err)
	all, err := file.Locate(f.t.Context(), 0, 1)
	mustSucceed(f.t, errors.Join(err, file.Close()))
	if len(all) == 0 {
		return 0, false
	}
	return all[0].Chunk, all[0].Coded()
}

// awaitCoding waits until the file is coded. It counts a decode if it finds that the chunk which
// was coded in the last round has replicas, so the count may be too low.
func (f *soakedFile) awaitCoding() {
	id, coded := f.chunk()
	if id == f.coded && !coded {
		f.decodes.Add(1)
	}
	for began := time.Now(); !coded && f.pause(250*time.Millisecond); id, coded = f.chunk() {
		if time.Since(began) > codingWait {
			status, _ := exec.Command(f.program, "policy", "status", f.name).CombinedOutput() // it is only logged
			f.t.Logf("%s is not coded after %v:\n%s", f.name, codingWait, status)
			f.uncoded.Add(1)
			break
		}
	}
	if f.coded = 0; coded {
		f.coded = id
	}
}

// exercise makes a few random calls in each round.
func (s *codedSoak) exercise(t *testing.T, dir string) {
	f := s.newFile(t, dir)
	e := newExerciser(t, 2*dfs.MiB, f.paths...)
	e.closeAll()
	f.cycle(func() []byte {
		for i := range e.fds {
			e.fds[i] = e.open(i, 0)
		}
		for range 4 + e.rng.IntN(12) {
			e.step(e.rng.IntN(len(e.fds)))
		}
		e.finish()
		e.fillGaps(e.rng.IntN(len(e.fds)), dfs.MiB+e.rng.IntN(dfs.MiB/4))
		e.closeAll()
		return slices.Clone(e.model)
	})
}

func (e *exerciser) closeAll() {
	for _, fds := range [][]int{e.fds, e.dirs} {
		for i, fd := range fds {
			if fds[i] = -1; fd >= 0 {
				e.check(unix.Close(fd))
			}
		}
	}
}

// fillGaps extends the file to a size, and overwrites its runs of zeros, which may be holes. Small
// and sparse chunks are not coded.
func (e *exerciser) fillGaps(i, size int) {
	e.grow(size)
	gap := make([]byte, 3) // random data has shorter runs
	for off := 0; ; {
		skipped := bytes.Index(e.model[off:], gap)
		if skipped < 0 {
			return
		}
		off += skipped
		p := e.model[off : len(e.model)-len(bytes.TrimLeft(e.model[off:], "\x00"))]
		e.note("mount %d: fill %d at %d", i, len(p), off)
		e.fill(p)
		n, err := unix.Pwrite(e.fds[i], p, int64(off))
		if e.check(err); n != len(p) {
			e.fail("a write of %d bytes wrote %d", len(p), n)
		}
		off += n
	}
}

// useSQLite runs the same statements on the mounts and on a local database. The files must be
// equal.
func (s *codedSoak) useSQLite(t *testing.T, dir string) {
	f, local := s.newFile(t, dir), filepath.Join(t.TempDir(), "db")
	sqlite := func(db, statements string) string {
		out, err := exec.Command("sqlite3", "-bail", db, statements).CombinedOutput()
		if err != nil {
			t.Fatalf("sqlite3 %s %q: %v: %s", db, statements, err, out)
		}
		return string(out)
	}
	const rows = 1500
	text := func() string { // about 1 KiB, and different for each row
		return fmt.Sprintf("replace(hex(zeroblob(%d)), '00', hex(sha3(id || '-%d')))", 12+f.rng.IntN(8), f.rng.Uint32())
	}
	f.cycle(func() []byte {
		statements := fmt.Sprintf(`BEGIN; CREATE TABLE IF NOT EXISTS t(id INTEGER PRIMARY KEY, s);
			DELETE FROM t WHERE id %% 50 = %d; UPDATE t SET s = %s WHERE id %% 40 = %d;
			INSERT OR IGNORE INTO t SELECT id, %s FROM (SELECT value AS id FROM generate_series(1, %d)); COMMIT;`,
			f.rng.IntN(50), text(), f.rng.IntN(40), text(), rows)
		if f.rng.IntN(5) == 0 {
			statements += "VACUUM;"
		}
		writer := f.rng.IntN(len(f.paths))
		sqlite(local, statements)
		sqlite(f.paths[writer], statements)
		if got := sqlite(f.paths[1-writer], "PRAGMA integrity_check; SELECT count(*) FROM t"); got != fmt.Sprintf("ok\n%d\n", rows) {
			t.Fatalf("the other mount finds: %s", got)
		}
		want, err := os.ReadFile(local)
		mustSucceed(t, err)
		return want
	})
}
