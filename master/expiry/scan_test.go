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
	"dfs/internal/namespace"
	"dfs/internal/suite"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// newTree returns a state with the given number of files in /d, in nested directories of perDir
// files, and their paths below /d. All have the time 1.
func newTree(t testing.TB, files, perDir int) (_ *fsm.FSM, top dfs.InodeID, paths []string) {
	db, err := kv.Open(t.TempDir(), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	f, index := fsm.New(db, fsm.Config{OnFail: func(err error) { t.Error(err) }}), uint64(0)
	apply := func(cmd *dfsv1.Command) *dfsv1.Result {
		cmd.TimeNs = 1
		data, err := fsm.Encode(cmd)
		index++
		res, _ := f.Apply(&raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data}).(*dfsv1.Result)
		if err != nil || res == nil || fsm.ResultError(res) != nil {
			t.Fatal(cmd, res, err)
		}
		return res
	}
	mkdir := func(parent, name string) uint64 {
		create := &dfsv1.CreateRequest{Parent: &dfsv1.Ref{Path: []byte(parent)}, Name: []byte(name), Mode: 0o040755, MakeParents: true}
		return apply(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: create}}).GetAttr().GetInode()
	}
	apply(&dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: 1}}})
	apply(&dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: fsm.Level}}})
	top = dfs.InodeID(mkdir("/", "d"))
	for d := range files / perDir {
		dir, batch := mkdir(fmt.Sprint("/d/", d%7), fmt.Sprint(d)), &dfsv1.BatchRequest{}
		for i := range perDir {
			paths = append(paths, fmt.Sprintf("%d/%d/f%d", d%7, d, i))
			create := &dfsv1.CreateRequest{Parent: &dfsv1.Ref{Inode: dir}, Name: fmt.Append(nil, "f", i), Mode: 0o100644}
			batch.Changes = append(batch.Changes, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Create{Create: create}})
		}
		apply(&dfsv1.Command{Op: &dfsv1.Command_Batch{Batch: batch}})
	}
	return f, top, paths
}

// scanAll returns the due files, and how many entries the scan has read in how many pages.
func scanAll(t testing.TB, f *fsm.FSM, top dfs.InodeID, clause *dfsv1.ExpiryClause) (due []string, entries, pages int) {
	for after := ""; pages == 0 || after != ""; pages++ {
		v, err := f.View()
		if err != nil {
			t.Fatal(err)
		}
		p := page{v: v, who: namespace.Root(), clauses: []*dfsv1.ExpiryClause{clause}, nowNs: 100}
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
