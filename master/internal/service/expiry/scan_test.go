package expiry

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/permission"
	"dfs/internal/suite"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// state is a state machine to which a test applies commands, all with the time 1.
type state struct {
	*fsm.FSM
	t     testing.TB
	db    *kv.DB
	index uint64
}

// newState returns a state that is not formatted yet.
func newState(t testing.TB) *state {
	db, err := kv.Open(t.TempDir(), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &state{FSM: fsm.New(db, fsm.Config{OnFail: func(err error) { t.Error(err) }}), t: t, db: db}
}

func (s *state) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *state) apply(cmd *dfsv1.Command) *dfsv1.Result {
	s.t.Helper()
	cmd.TimeNs = 1
	data, err := fsm.Encode(cmd)
	s.index++
	res, _ := s.Apply(&raft.Log{Index: s.index, Term: 1, Type: raft.LogCommand, Data: data}).(*dfsv1.Result)
	if err != nil || res == nil || fsm.ResultError(res) != nil {
		s.t.Fatal(cmd, res, err)
	}
	return res
}

func (s *state) format() {
	s.apply(&dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: 1}}})
	s.apply(&dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: fsm.Level}}})
}

func (s *state) mkdir(parent, name string) dfs.InodeID {
	create := &dfsv1.CreateRequest{Parent: &dfsv1.Ref{Path: []byte(parent)}, Name: []byte(name), Mode: 0o040755, MakeParents: true}
	return dfs.InodeID(s.apply(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: create}}).GetAttr().GetInode())
}

func asRoot() *dfsv1.MutationHeader { return &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}} }

// newTree returns a state with the given number of files in /d, in nested directories of perDir
// files, and their paths below /d.
func newTree(t testing.TB, files, perDir int) (s *state, top dfs.InodeID, paths []string) {
	s = newState(t)
	s.format()
	top = s.mkdir("/", "d")
	for d := range files / perDir {
		dir, batch := s.mkdir(fmt.Sprint("/d/", d%7), fmt.Sprint(d)), &dfsv1.BatchRequest{}
		for i := range perDir {
			paths = append(paths, fmt.Sprintf("%d/%d/f%d", d%7, d, i))
			create := &dfsv1.CreateRequest{Parent: inodeRef(dir), Name: fmt.Append(nil, "f", i), Mode: 0o100644}
			batch.Changes = append(batch.Changes, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: create}})
		}
		s.apply(&dfsv1.Command{Op: &dfsv1.Command_Batch{Batch: batch}})
	}
	return s, top, paths
}

// scanAll returns the due files, and how many entries the scan has read in how many pages.
func scanAll(t testing.TB, f *state, top dfs.InodeID, clause *dfsv1.ExpiryClause) (due []string, entries, pages int) {
	for after := ""; pages == 0 || after != ""; pages++ {
		v, err := f.View()
		if err != nil {
			t.Fatal(err)
		}
		p := page{v: v, who: permission.Root(), clauses: []*dfsv1.ExpiryClause{clause}, nowNs: 100}
		err = p.read(top, after)
		if v.Close(); err != nil {
			t.Fatal(err)
		}
		for _, f := range p.due {
			due = append(due, f.dirPath+f.name)
		}
		after, entries = p.next, entries+p.entries
	}
	return due, entries, pages
}

// With three files in a directory, pages end on files and on directories.
func TestScanReadsEachEntryOnce(t *testing.T) {
	suite.NoRace(t)
	for _, perDir := range []int{1, 3} {
		f, top, paths := newTree(t, 1200, perDir)
		due, entries, pages := scanAll(t, f, top, &dfsv1.ExpiryClause{AgeNs: 99})
		slices.Sort(due)
		slices.Sort(paths)
		if want := 1200 + 1200/perDir + 7; !slices.Equal(due, paths) || entries != want || pages < 2 {
			t.Errorf("%d of %d files are due, after %d of %d entries in %d pages", len(due), len(paths), entries, want, pages)
		}
		if due, _, _ := scanAll(t, f, top, &dfsv1.ExpiryClause{AgeNs: 100}); len(due) > 0 {
			t.Errorf("%d files are due too early", len(due))
		}
		if due, entries, _ := scanAll(t, f, top, &dfsv1.ExpiryClause{AgeNs: 99, Prefix: []byte("3/10/f")}); len(due) != perDir || entries > 200 {
			t.Errorf("with a prefix, %q are due after %d entries", due, entries)
		}
	}
}

// Only a round may change a mirror's copy, even if the rule is that of a directory above it.
func TestScanLeavesOutAMirrorsCopy(t *testing.T) {
	s, top, outside := newTree(t, 2, 1)
	dir, clause := s.mkdir("/d", "0-copy"), &dfsv1.ExpiryClause{AgeNs: 99} // between the other two
	s.apply(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Parent: inodeRef(dir), Name: []byte("f"), Mode: 0o100644}}})
	if due, _, _ := scanAll(t, s, top, clause); !slices.Contains(due, "0-copy/f") {
		t.Fatalf("before the directory is a copy, only %q are due", due)
	}
	for _, kind := range []dfsv1.MirrorStep_Kind{dfsv1.MirrorStep_DRAIN, dfsv1.MirrorStep_ADOPT} {
		step := &dfsv1.MirrorStep{Kind: kind, Source: &dfsv1.MirrorSource{Cluster: 2}}
		s.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Mirror{Mirror: &dfsv1.MirrorCommand{Directory: uint64(dir), Step: step}}})
	}
	if due, _, _ := scanAll(t, s, top, clause); !slices.Equal(due, outside) {
		t.Errorf("by a rule above the copy, %q are due, want %q", due, outside)
	}
	if due, _, _ := scanAll(t, s, dir, clause); len(due) > 0 {
		t.Errorf("by a rule of the copy, %q are due", due)
	}
}

func TestPaceSavesUpShortRests(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for rest, sleeps := range map[time.Duration]bool{minRest - 1: false, time.Hour: true} {
		if j := (job{rest: rest}); (j.pace(ended) != nil) != sleeps || (j.rest == 0) != sleeps {
			t.Errorf("owing %v: %v is left", rest, j.rest)
		}
	}
}

// BenchmarkScan reports the CPU time per file of a pass in which nothing is due.
func BenchmarkScan(b *testing.B) {
	const files = 100_000
	f, top, _ := newTree(b, files, 100)
	cpu := func() int64 {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return u.Utime.Nano() + u.Stime.Nano()
	}
	before := cpu()
	for b.Loop() {
		scanAll(b, f, top, &dfsv1.ExpiryClause{AgeNs: 100})
	}
	b.ReportMetric(float64(cpu()-before)/float64(b.N*files), "cpu-ns/file")
}
