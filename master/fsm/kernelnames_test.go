package fsm

import (
	"errors"
	"slices"
	"testing"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A path now leads to a different directory from the one whose name the leader has invalidated. The
// command is refused, reports the directory, and succeeds under the same seq once it lists it.
func TestUnlistedDirectoryUnlinkIsRefused(t *testing.T) {
	m := newMachine(t)
	s, first := m.sender(), m.mkdir("/", "d")
	cmd := inSession(removeCmd("/", "d", dfsv1.RemoveRequest_ANY), s.id, 1)
	cmd.Unnamed = &dfsv1.Directories{}
	m.inView(func(v *View) {
		dirs, err := v.UnlinkedDirs(cmd)
		if !slices.Equal(dirs, []uint64{first}) || err != nil {
			t.Fatalf("the trial gives %v, %v; want %d", dirs, err, first)
		}
		cmd.Unnamed.Inodes = dirs
	})
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_ANY))
	second := m.mkdir("/", "d")
	r := m.apply(cmd)
	if err := ResultError(r); !errors.Is(err, dfserr.ErrBusy) || !slices.Equal(r.GetUnnames(), []uint64{second}) || m.attr("d").GetInode() != second {
		t.Fatalf("%v, because of %v; want %d", err, r.GetUnnames(), second)
	}
	cmd.Unnamed.Inodes = r.GetUnnames()
	m.must(cmd)
}

// A delegation that the session already holds keeps its number, because changes under it may be in
// flight.
func TestGrantsKeepExistingDelegations(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	had := s.mkdirDelegated("had")
	fresh, file := m.mkdir("/", "fresh"), m.mkfile("/", "file")
	m.mkfile("/", "goes")
	cmd := withDelegation(removeCmd("/", "goes", dfsv1.RemoveRequest_FILE))
	cmd.Grants = []uint64{had.GetInode(), fresh, file, 1 << 40}
	r := s.send(cmd)
	if !slices.Equal(r.GetGranted(), []uint64{fresh}) {
		t.Errorf("granted: %v, %v; want %d", r.GetGranted(), ResultError(r), fresh)
	}
	first := s.reserve()
	rights := []*dfsv1.BehindRight{had, {Inode: fresh, Number: r.GetIndex()}}
	wantRefused(t, s.send(changeNamesCmd(0, rights, createChange(had.GetInode(), "x", first), createChange(fresh, "x", first+1))), nil, nil)
}
