package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// A batch rewrites the small files that it touches, and a snapshot keeps a second copy of each. The
// most costly change is a rename that replaces a file in another directory.
func TestBatchUnderASnapshot(t *testing.T) {
	for size, fits := range map[int]bool{dfs.BatchRewrites / dfs.BatchMax / 2: true, dfs.InlineMax: false} {
		m := newMachine(t)
		batch := &dfsv1.BatchRequest{}
		for i := range dfs.BatchMax {
			from, to := fmt.Sprint("/from", i), fmt.Sprint("/to", i)
			for _, dir := range []string{from, to} {
				cmd := createCmd(dir, "f", 0o100644)
				cmd.GetCreate().MakeParents, cmd.GetCreate().Data = true, make([]byte, size)
				m.must(cmd)
			}
			batch.Changes = append(batch.Changes, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Rename{Rename: moveCmd(from, "f", to, "f").GetRename()}})
		}
		m.take(1)
		err := ResultError(m.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Batch{Batch: batch}}))
		if fits && err != nil || !fits && (!errors.Is(err, dfserr.ErrTooBig) || !strings.Contains(err.Error(), "split it")) {
			t.Errorf("files of %d bytes: %v", size, err)
		}
	}
}

// Names and directories count towards the limit that the manual states.
func TestBatchAtTheStatedLimit(t *testing.T) {
	suite.Long(t)
	const perFile, perDir = dfs.BatchRewrites / dfs.BatchMax / 2, 128
	for _, c := range []struct{ nameBytes, depth int }{{dfs.NameMax, 0}, {dfs.NameMax, 1}, {dfs.NameMax, 2}, {3, 2}, {3, 5}} {
		m := newMachine(t)
		batch := &dfsv1.BatchRequest{}
		for i := range dfs.BatchMax {
			name := fmt.Sprintf("%0*d", c.nameBytes, i)
			from, to := "/from"+strings.Repeat(fmt.Sprint("/", i), c.depth), "/to"+strings.Repeat(fmt.Sprint("/", i), c.depth)
			for _, dir := range []string{from, to} {
				cmd := createCmd(dir, name, 0o100644)
				cmd.GetCreate().MakeParents, cmd.GetCreate().Data = true, make([]byte, perFile-2*c.nameBytes-perDir*c.depth)
				m.must(cmd)
			}
			batch.Changes = append(batch.Changes, &dfsv1.BatchChange{Change: &dfsv1.BatchChange_Rename{Rename: moveCmd(from, name, to, name).GetRename()}})
		}
		m.take(1)
		if err := ResultError(m.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Batch{Batch: batch}})); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
