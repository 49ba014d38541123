package testcluster

import (
	"errors"
	"os"
	"testing"

	"dfs/client"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// insider makes raw calls to a master, as a machine that may act for all users but root. It holds a
// delegation on a directory of its own.
type insider struct {
	*guarded
	master  dfsv1.MasterClient
	session uint64
	seq     uint64
	dir     *dfsv1.Attr
	right   uint64
	numbers uint64 // the first of those reserved
}

func newInsider(t *testing.T) *insider {
	g := newGuarded(t)
	g.must(g.root.Mkdir(t.Context(), "/closed", 0o700))
	g.must(g.root.WriteFile(t.Context(), "/closed/f", []byte("everybody could read it"), 0o666))
	in := &insider{guarded: g}
	_, in.master, in.session = g.raw("ws1")
	h := in.header()
	h.Names = true
	made, err := in.master.Create(t.Context(), &dfsv1.CreateRequest{Header: h, Parent: &dfsv1.Ref{}, Name: []byte("own"), Mode: 0o040755, Exclusive: true})
	g.must(err)
	in.dir, in.right = made.GetAttr(), made.GetNames()
	in.numbers = in.change(nil).GetReserved()
	if in.right == 0 || in.numbers == 0 {
		t.Fatalf("right %d, numbers from %d", in.right, in.numbers)
	}
	return in
}

func (in *insider) header() *dfsv1.MutationHeader {
	in.seq++
	return &dfsv1.MutationHeader{Session: in.session, Seq: in.seq, Caller: &dfsv1.Caller{Uid: ann.UID}}
}

func (in *insider) change(changes []*dfsv1.NameChange) *dfsv1.ChangeNamesReply {
	in.t.Helper()
	reply, err := in.master.ChangeNames(in.t.Context(), &dfsv1.ChangeNamesRequest{
		Header: in.header(), Rights: []*dfsv1.BehindRight{{Inode: in.dir.GetInode(), Number: in.right}}, Changes: changes, Reserve: changes == nil,
	})
	in.must(err)
	return reply
}

func (in *insider) creates(name string, inode uint64) *dfsv1.NameChange {
	parent := &dfsv1.Ref{Inode: in.dir.GetInode(), Permit: in.dir.GetPermit()}
	return &dfsv1.NameChange{
		Caller: &dfsv1.Caller{Uid: ann.UID}, Inode: inode, Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{Parent: parent, Name: []byte(name), Mode: 0o100600}},
	}
}

// TestPermitsOfRefusedChanges: a client that reports a create gets a permit only if it really
// created the file.
func TestPermitsOfRefusedChanges(t *testing.T) {
	in := newInsider(t)
	info, err := in.root.Stat(t.Context(), "/closed/f")
	in.must(err)
	secret := uint64(info.Sys().(*client.Attr).Inode)
	reply := in.change([]*dfsv1.NameChange{in.creates("guess", secret), in.creates("mine", in.numbers)})
	if len(reply.GetRefused()) != 1 || len(reply.GetPermits()) != 2 {
		t.Fatalf("%v", reply)
	}
	for i, inode := range []uint64{secret, in.numbers} {
		_, err := in.master.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Inode: inode, Permit: reply.GetPermits()[i]}})
		if i == 0 && !errors.Is(err, dfserr.ErrStaleInode) || i == 1 && err != nil {
			t.Errorf("file %d with the permit of the answer: %v", i, err)
		}
	}
}

// TestChangesThatFollow: if one request creates a file and records its length, the second change is
// authorized as the same caller, although the file does not exist yet when the request is checked.
func TestChangesThatFollow(t *testing.T) {
	in := newInsider(t)
	reply := in.change([]*dfsv1.NameChange{in.creates("mine", in.numbers), {
		Caller: &dfsv1.Caller{}, Home: in.dir.GetInode(), Change: &dfsv1.NameChange_Commit{Commit: &dfsv1.CommitLengthRequest{
			Inode: in.numbers, Rename: &dfsv1.RenameRequest{OldParent: &dfsv1.Ref{Path: []byte("closed")}, OldName: []byte("f"), NewParent: &dfsv1.Ref{}, NewName: []byte("taken")},
		}},
	}})
	if len(reply.GetRefused()) != 1 || reply.GetRefused()[0].GetAt() != 1 {
		t.Errorf("refused: %v", reply.GetRefused())
	}
	if _, err := in.root.Stat(t.Context(), "/closed/f"); err != nil {
		t.Errorf("root's file afterwards: %v", err)
	}
}

// TestWriteBackLinks: a write-back link is refused for a file that none of the machine's users may
// write.
func TestWriteBackLinks(t *testing.T) {
	in := newInsider(t)
	in.must(in.root.WriteFile(t.Context(), "/f", []byte("to read"), 0o644))
	found, err := in.master.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte("f")}})
	in.must(err)
	links := func(name string, a *dfsv1.Attr) *dfsv1.NameChange {
		return &dfsv1.NameChange{Caller: &dfsv1.Caller{Uid: ann.UID}, Home: in.dir.GetInode(), Change: &dfsv1.NameChange_Link{Link: &dfsv1.LinkRequest{
			Target: &dfsv1.Ref{Inode: a.GetInode(), Permit: a.GetPermit()}, Parent: &dfsv1.Ref{Inode: in.dir.GetInode(), Permit: in.dir.GetPermit()}, Name: []byte(name),
		}}}
	}
	reply := in.change([]*dfsv1.NameChange{in.creates("mine", in.numbers), links("also mine", &dfsv1.Attr{Inode: in.numbers}), links("root's", found.GetAttr())})
	if len(reply.GetRefused()) != 1 || reply.GetRefused()[0].GetAt() != 2 {
		t.Errorf("refused: %v", reply.GetRefused())
	}
}

// TestListedOnly: a user who may list a directory but not search it gets the names, and no access
// to their inodes.
func TestListedOnly(t *testing.T) {
	in := newInsider(t)
	in.must(in.root.Chmod(t.Context(), "/closed", 0o744))
	for _, namesOnly := range []bool{false, true} {
		who := &dfsv1.Caller{Uid: ann.UID}
		list, err := in.master.ReadDir(t.Context(), &dfsv1.ReadDirRequest{Caller: who, Ref: &dfsv1.Ref{Path: []byte("closed")}, NamesOnly: namesOnly})
		in.must(err)
		e := list.GetEntries()
		if len(e.GetInode()) != 1 {
			t.Fatalf("listed: %v", e)
		}
		ref := &dfsv1.Ref{Inode: e.GetInode()[0]}
		if len(e.GetPermit()) > 0 {
			ref.Permit = e.GetPermit()[0]
		}
		if _, err := in.master.Open(t.Context(), &dfsv1.OpenRequest{Caller: who, Ref: ref, Read: true}); !errors.Is(err, dfserr.ErrStaleInode) {
			t.Errorf("names only %v: opened by what the list says: %v", namesOnly, err)
		}
	}
}

// TestMadeBefore: creating an existing file without opening it gives no access to its data.
func TestMadeBefore(t *testing.T) {
	in := newInsider(t)
	in.must(in.root.WriteFile(t.Context(), "/big", make([]byte, 100_000), 0o600))
	made, err := in.master.Create(t.Context(), &dfsv1.CreateRequest{Header: in.header(), Parent: &dfsv1.Ref{}, Name: []byte("big"), Mode: 0o100644})
	if err != nil {
		return
	}
	for _, c := range made.GetChunks() {
		for _, r := range c.GetReplicas() {
			if len(r.GetPermit()) > 0 {
				t.Errorf("a permit for chunk %x, of a file of root's alone", c.GetChunk())
			}
		}
	}
}

// TestOpenedToRun: an open for neither reading nor writing, which a mount uses for exec, gives
// access to the data if the file is executable.
func TestOpenedToRun(t *testing.T) {
	in := newInsider(t)
	for _, c := range []struct {
		name  string
		bytes int
		mode  os.FileMode
		runs  bool
	}{{"small", 100, 0o600, false}, {"big", 100_000, 0o600, false}, {"script", 100, 0o711, true}, {"program", 100_000, 0o711, true}} {
		in.must(in.root.WriteFile(t.Context(), "/"+c.name, make([]byte, c.bytes), c.mode))
		opened, err := in.master.Open(t.Context(), &dfsv1.OpenRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte(c.name)}, Session: in.session})
		in.must(err)
		told := len(opened.GetInlineData()) > 0
		for _, k := range opened.GetChunks() {
			told = told || len(k.GetReplicas()[0].GetPermit()) > 0
		}
		a := opened.GetAttr()
		_, err = in.master.GetChunks(t.Context(), &dfsv1.GetChunksRequest{Inode: a.GetInode(), Permit: a.GetPermit(), Count: 1, Session: in.session})
		if told != c.runs || (err == nil) != c.runs {
			t.Errorf("%s with mode %o: told of its bytes: %v, and later: %v", c.name, c.mode, told, err)
		}
	}
}

// TestChangesBesideRefusedOnes: a refused directory operation does not affect the others in its
// request, because they have already returned to their programs.
func TestChangesBesideRefusedOnes(t *testing.T) {
	in := newInsider(t)
	in.must(in.root.WriteFile(t.Context(), "/roots", []byte("root's"), 0o644))
	seen, err := in.master.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte("roots")}})
	in.must(err)
	roots := seen.GetAttr()
	write := func(permit uint64) *dfsv1.NameChange {
		return &dfsv1.NameChange{Caller: &dfsv1.Caller{Uid: ann.UID}, Home: in.dir.GetInode(), Change: &dfsv1.NameChange_Write{
			Write: &dfsv1.WriteInlineRequest{Inode: roots.GetInode(), Permit: permit, Data: []byte("ann's")},
		}}
	}
	lost := in.creates("lost", in.numbers+1)
	lost.GetCreate().GetParent().Permit++
	reply := in.change([]*dfsv1.NameChange{write(roots.GetPermit()), write(1), lost, in.creates("mine", in.numbers)})
	if len(reply.GetRefused()) != 3 {
		t.Errorf("refused: %v", reply.GetRefused())
	}
	if _, err := in.root.Stat(t.Context(), "/own/mine"); err != nil {
		t.Error(err)
	}
	if got, err := in.root.ReadFile(t.Context(), "/roots"); err != nil || string(got) != "root's" {
		t.Errorf("root's file: %q, %v", got, err)
	}
}
