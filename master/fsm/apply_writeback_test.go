package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/suite"
	"dfs/master/internal/state/listing"
	dfsv1 "dfs/proto/dfs/v1"
)

// sender is a session that sends requests, each under the next number.
type sender struct {
	*machine
	id, seq uint64
}

func (m *machine) sender() *sender { return &sender{machine: m, id: m.openSession(0)} }

func (s *sender) send(cmd *dfsv1.Command) *dfsv1.Result {
	s.t.Helper()
	s.seq++
	return s.again(cmd)
}

// again sends a command under the number of the last one.
func (s *sender) again(cmd *dfsv1.Command) *dfsv1.Result {
	s.t.Helper()
	return s.apply(inSession(cmd, s.id, s.seq))
}

// mkdirDelegated creates a directory that contains a file f and is delegated to the session.
func (s *sender) mkdirDelegated(name string) *dfsv1.BehindRight {
	s.t.Helper()
	r := s.send(withDelegation(createCmd("/", name, 0o040777)))
	s.mkfile(name, "f")
	return &dfsv1.BehindRight{Inode: r.GetAttr().GetInode(), Number: r.GetNames()}
}

// reserve returns the first of the inode numbers that the session gets.
func (s *sender) reserve() uint64 {
	s.t.Helper()
	return s.send(&dfsv1.Command{Op: &dfsv1.Command_ChangeNames{ChangeNames: &dfsv1.ChangeNamesRequest{Reserve: true}}}).GetReserved()
}

func (m *machine) endSession(id uint64) {
	m.t.Helper()
	m.must(&dfsv1.Command{Op: &dfsv1.Command_EndSession{EndSession: &dfsv1.EndSessionCommand{Session: id}}})
}

// entries returns how many names are in a directory.
func (m *machine) entries(dir uint64) int64 {
	m.t.Helper()
	v := m.view()
	defer v.Close()
	n, err := v.GetInode(dfs.InodeID(dir))
	if err != nil {
		m.t.Fatal(err)
	}
	return n.Entries
}

// withDelegation makes a command request a directory delegation.
func withDelegation(cmd *dfsv1.Command) *dfsv1.Command {
	cmd.Header.Names = true
	return cmd
}

func endNamesCmd(rights ...*dfsv1.BehindRight) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_EndNames{EndNames: &dfsv1.EndNamesCommand{Rights: rights}}}
}

// changeNamesCmd returns a command with a user's write-back changes, made at 1 ns, 2 ns, and so on.
func changeNamesCmd(uid uint32, rights []*dfsv1.BehindRight, changes ...*dfsv1.NameChange) *dfsv1.Command {
	for i, c := range changes {
		c.Caller, c.TimeNs = &dfsv1.Caller{Uid: uid, Gid: uid}, int64(i+1)
	}
	return &dfsv1.Command{Op: &dfsv1.Command_ChangeNames{ChangeNames: &dfsv1.ChangeNamesRequest{Rights: rights, Changes: changes}}}
}

func createChange(dir uint64, name string, inode uint64) *dfsv1.NameChange {
	return &dfsv1.NameChange{
		Inode: inode, Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{Parent: byInode(dir), Name: []byte(name), Mode: 0o644}},
	}
}

func removeChange(dir uint64, name string) *dfsv1.NameChange {
	return &dfsv1.NameChange{Change: &dfsv1.NameChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: byInode(dir), Name: []byte(name)}}}
}

func renameChange(from uint64, name string, to uint64, newName string) *dfsv1.NameChange {
	return &dfsv1.NameChange{Change: &dfsv1.NameChange_Rename{Rename: &dfsv1.RenameRequest{
		OldParent: byInode(from), OldName: []byte(name), NewParent: byInode(to), NewName: []byte(newName),
	}}}
}

func linkChange(home, inode, dir uint64, name string) *dfsv1.NameChange {
	return &dfsv1.NameChange{
		Home: home, Change: &dfsv1.NameChange_Link{Link: &dfsv1.LinkRequest{Target: byInode(inode), Parent: byInode(dir), Name: []byte(name)}},
	}
}

func writeChange(home, inode uint64, data string) *dfsv1.NameChange {
	return &dfsv1.NameChange{Home: home, Change: &dfsv1.NameChange_Write{Write: &dfsv1.WriteInlineRequest{Inode: inode, Data: []byte(data)}}}
}

func chmodChange(home, inode uint64, mode uint32) *dfsv1.NameChange {
	return &dfsv1.NameChange{Home: home, Change: &dfsv1.NameChange_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: byInode(inode), Mode: &mode}}}
}

func byInode(id uint64) *dfsv1.Ref  { return &dfsv1.Ref{Inode: id} }
func byPath(path string) *dfsv1.Ref { return &dfsv1.Ref{Path: []byte(path)} }

// wantRefused checks the outcome of each change; nil means that it was applied.
func wantRefused(t *testing.T, r *dfsv1.Result, want ...error) {
	t.Helper()
	if err := ResultError(r); err != nil {
		t.Fatal(err)
	}
	got := make([]string, len(want))
	for _, c := range r.GetRefused() {
		got[c.GetAt()] = c.GetErrorReason()
	}
	for i, err := range want {
		reason := ""
		if err != nil {
			reason = dfserr.Reason(err)
		}
		if got[i] != reason {
			t.Errorf("change %d: %q, want %q", i, got[i], reason)
		}
	}
}

func TestDirectoryDelegationIsGranted(t *testing.T) {
	m := newMachine(t)
	s, d := m.sender(), m.mkdir("/", "d")
	create := func(name string, mode uint32) *dfsv1.Command {
		cmd := createCmd("", name, mode)
		cmd.GetCreate().Parent = byInode(d)
		return cmd
	}
	remove := removeCmd("", "f", dfsv1.RemoveRequest_FILE)
	remove.GetRemove().Parent = byInode(d)
	right := func(path string) (by dfs.SessionID, at dfs.Index) {
		m.inView(func(v *View) {
			_, n, err := v.Resolve(permission.Root(), namespace.Ref{Path: []byte(path)})
			if err != nil {
				t.Fatal(err)
			}
			by, at = n.DelegatedTo, n.DelegationIndex
		})
		return by, at
	}
	number := uint64(0) // number of the delegation on d
	for _, c := range []struct {
		what string
		cmd  *dfsv1.Command
		on   string // the directory that the command gets a delegation on; empty: none
	}{
		{"a command that does not ask", create("f", 0o644), ""},
		{"a new file", withDelegation(create("g", 0o644)), "/d"},
		{"a command that fails", withDelegation(create("g", 0o644)), ""},
		{"a new directory", withDelegation(create("sub", 0o040755)), "/d/sub"},
		{"a removal", withDelegation(remove), "/d"},
	} {
		r, want := s.send(c.cmd), uint64(0)
		if c.on != "" {
			want = m.index
			if by, at := right(c.on); by != dfs.SessionID(s.id) || uint64(at) != want {
				t.Errorf("%s: right %d of session %d on %s", c.what, at, by, c.on)
			}
		}
		if c.on == "/d" {
			number = want
		}
		if _, at := right("/d"); r.GetNames() != want || uint64(at) != number {
			t.Errorf("%s: got right %d, want %d; that on /d is %d, want %d", c.what, r.GetNames(), want, at, number)
		}
	}
	m.restart()
	if _, at := right("/d"); uint64(at) != number {
		t.Errorf("after a restart the right is %d, want %d", at, number)
	}
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_TREE))
	remove.GetRemove().Name = []byte("g")
	if r := s.send(remove); ResultError(r) != nil || r.GetNames() != 0 {
		t.Errorf("a removal in a directory that has been removed: %v", r)
	}
}

// TestCommandsMeetDelegatedDirectory sends commands that read a delegated directory.
func TestCommandsMeetDelegatedDirectory(t *testing.T) {
	m := newMachine(t)
	m.mkfile("/", "beside")
	holder, other := m.sender(), m.sender()
	mode := uint32(0o600)
	commands := func(dir string, right *dfsv1.BehindRight) map[string]*dfsv1.Command {
		return map[string]*dfsv1.Command{
			"create":      createCmd(dir, "new", 0o644),
			"remove":      removeCmd(dir, "f", dfsv1.RemoveRequest_FILE),
			"remove tree": removeCmd("/", dir, dfsv1.RemoveRequest_TREE),
			"rename": {Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{
				OldParent: byPath(dir), OldName: []byte("f"), NewName: []byte(dir + "f"),
			}}},
			"link":           {Op: &dfsv1.Command_Link{Link: &dfsv1.LinkRequest{Target: byPath("beside"), Parent: byPath(dir), Name: []byte("l")}}},
			"set attributes": {Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: byPath(dir + "/f"), Mode: &mode}}},
			"change names":   changeNamesCmd(0, []*dfsv1.BehindRight{right}, removeChange(right.GetInode(), "f")),
		}
	}
	for what := range commands("", nil) {
		t.Run(what, func(t *testing.T) {
			own := "own " + what
			if err := ResultError(holder.send(commands(own, holder.mkdirDelegated(own))[what])); err != nil {
				t.Errorf("of the holder: %v", err)
			}

			gone, left := m.sender(), "left "+what
			right := gone.mkdirDelegated(left)
			m.endSession(gone.id)
			if err := ResultError(other.send(commands(left, right)[what])); err != nil {
				t.Errorf("when the holder's session has ended: %v", err)
			}

			right = holder.mkdirDelegated(what)
			if err := ResultError(other.send(createCmd("/", "beside "+what, 0o644))); err != nil {
				t.Errorf("beside the directory: %v", err)
			}
			hash := m.db.Hash()
			r := other.send(commands(what, right)[what])
			wantResult(t, r, dfserr.ErrNamesHeld)
			if m.db.Hash() != hash {
				t.Error("the state has changed")
			}
			if len(r.GetHeld()) != 1 || !proto.Equal(r.GetHeld()[0], right) {
				t.Errorf("held: %v, want %v", r.GetHeld(), right)
			}
			m.must(endNamesCmd(right))
			if err := ResultError(other.again(commands(what, right)[what])); err != nil {
				t.Errorf("the same request after the end of the right: %v", err)
			}
		})
	}
	m.inView(func(v *View) { checkState(t, v) })
}

// TestViewsMeetDelegatedDirectory reads a delegated directory through views.
func TestViewsMeetDelegatedDirectory(t *testing.T) {
	m := newMachine(t)
	holder, other := m.sender(), m.sender()
	right := holder.mkdirDelegated("d")
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetXattr{SetXattr: &dfsv1.SetXattrRequest{Ref: byPath("d/f"), Name: []byte("user.x")}}})
	root := &dfsv1.Caller{}
	list := func(path string, namesOnly bool) func(v *View) error {
		return func(v *View) error {
			_, err := listing.ReadDir(v.Records(), CallerOf(root), RefOf(byPath(path)), nil, 0, namesOnly)
			return err
		}
	}
	looks := []struct {
		what string
		free bool // it does not read the directory
		look func(v *View) error
	}{
		{"its attributes", false, func(v *View) error { _, err := v.LookupPath(root, byPath("d")); return err }},
		{"a name that is not in it", false, func(v *View) error { _, err := v.LookupPath(root, byPath("d/new")); return err }},
		{"open", false, func(v *View) error {
			_, _, err := v.Open(&dfsv1.OpenRequest{Caller: root, Ref: byPath("d/f"), Read: true, Write: false})
			return err
		}},
		{"xattr", false, func(v *View) error { _, err := v.GetXattr(root, byPath("d/f"), []byte("user.x")); return err }},
		{"xattrs", false, func(v *View) error { _, err := v.ListXattr(root, byPath("d/f")); return err }},
		{"list", false, list("d", true)},
		{"list its parent", false, list("/", false)},
		{"list the names in its parent", true, list("/", true)},
	}
	check := func(who string, held bool, guard func(v *View)) {
		t.Helper()
		for _, l := range looks {
			m.inView(func(v *View) {
				guard(v)
				err, refused := l.look(v), held && !l.free
				if errors.Is(err, dfserr.ErrNamesHeld) != refused || len(v.Conflicts()) > 0 != refused || refused && !proto.Equal(v.Conflicts()[0], right) {
					t.Errorf("%s, %s: %v, held %v", who, l.what, err, v.Conflicts())
				}
			})
		}
	}
	as := func(id uint64) func(v *View) { return func(v *View) { v.CheckDelegationsFor(dfs.SessionID(id)) } }
	check("no guard", false, func(*View) {})
	check("the holder", false, as(holder.id))
	check("another session", true, as(other.id))
	check("who does not tell", true, as(0))
	m.endSession(holder.id)
	check("another session after the end of the holder's", false, as(other.id))
}

// TestChangeNames makes changes that depend on one another.
func TestChangeNames(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("d")
	d, rootsFile, first := right.GetInode(), m.attr("d/f").GetInode(), s.reserve()
	r := s.send(changeNamesCmd(5, []*dfsv1.BehindRight{right},
		createChange(d, "a", first+7),
		writeChange(d, first+7, "hello"),
		renameChange(d, "a", d, "b"),
		createChange(d, "a", first+3),
		linkChange(d, first+7, d, "c"),
		removeChange(d, "b"),
		chmodChange(d, first+7, 0o600),
		chmodChange(d, rootsFile, 0o600),
	))
	wantRefused(t, r, nil, nil, nil, nil, nil, nil, nil, dfserr.ErrNotPermitted)
	if a := m.attr("d/a"); a.GetInode() != first+3 || a.GetBtimeNs() != 4 {
		t.Errorf("a: %v", a)
	}
	c := m.attr("d/c")
	if c.GetInode() != first+7 || c.GetUid() != 5 || c.GetMode() != 0o100600 || c.GetNlink() != 1 || c.GetLength() != 5 {
		t.Errorf("c: %v", c)
	}
	if c.GetBtimeNs() != 1 || c.GetMtimeNs() != 2 || c.GetCtimeNs() != 7 || m.attr("d").GetMtimeNs() != 6 {
		t.Errorf("times of c: %v; of its directory: %v", c, m.attr("d"))
	}
	if n := m.entries(d); n != 3 {
		t.Errorf("%d names", n)
	}
	m.inView(func(v *View) { checkState(t, v) })
}

// TestChangesAreRefusedIndividually sends invalid changes, each between two valid ones.
func TestChangesAreRefusedIndividually(t *testing.T) {
	m := newMachine(t)
	s, gone := m.sender(), m.sender()
	good, ended, left, old, silent := s.mkdirDelegated("good"), s.mkdirDelegated("ended"),
		gone.mkdirDelegated("left"), s.mkdirDelegated("old"), s.mkdirDelegated("silent")
	m.must(endNamesCmd(ended))
	m.endSession(gone.id)
	old.Number--
	d, f, first := good.GetInode(), m.attr("good/f"), s.reserve()
	var changes []*dfsv1.NameChange
	var want []error
	add := func(err error, list ...*dfsv1.NameChange) {
		for _, c := range list {
			inode := first + uint64(len(changes))
			changes = append(changes, c, createChange(d, fmt.Sprint(inode), inode))
			want = append(want, err, nil)
		}
	}
	without := []uint64{0, ended.GetInode(), left.GetInode(), old.GetInode(), silent.GetInode()} // the request does not list the last delegation
	for _, dir := range without {
		add(dfserr.ErrBehindLost,
			createChange(dir, "x", first+dfs.InodeSpan-1), removeChange(dir, "f"), renameChange(dir, "f", d, "x"), renameChange(d, "f", dir, "x"),
			linkChange(d, f.GetInode(), dir, "x"), linkChange(dir, f.GetInode(), d, "x"),
			writeChange(dir, f.GetInode(), "x"), chmodChange(dir, f.GetInode(), 0o600))
	}
	add(dfserr.ErrExist, createChange(d, "f", first+dfs.InodeSpan-1), renameChange(d, fmt.Sprint(first), d, "f"))
	add(dfserr.ErrNotExist, removeChange(d, "x"))
	add(dfserr.ErrInvalid, &dfsv1.NameChange{})
	wantRefused(t, s.send(changeNamesCmd(0, []*dfsv1.BehindRight{good, ended, left, old}, changes...)), want...)
	if got := m.attr("good/f"); !proto.Equal(got, f) {
		t.Errorf("the file is %v, was %v", got, f)
	}
	if n := m.entries(d); n != int64(1+len(changes)/2) {
		t.Errorf("%d names after %d changes", n, len(changes))
	}
	for _, dir := range without[1:] {
		if n := m.entries(dir); n != 1 {
			t.Errorf("%d names in directory %d", n, dir)
		}
	}
	m.inView(func(v *View) { checkState(t, v) })
}

func TestReservedInodeNumbers(t *testing.T) {
	m := newMachine(t)
	s, other := m.sender(), m.sender()
	right := s.mkdirDelegated("d")
	used := map[uint64]bool{}
	use := func(first, count uint64) uint64 {
		for id := first; id < first+count; id++ {
			if used[id] {
				t.Fatalf("inode number %d is given twice", id)
			}
			used[id] = true
		}
		return first
	}
	var spans [3]uint64
	var foreign uint64
	for i := range spans {
		spans[i] = use(s.reserve(), dfs.InodeSpan)
		use(m.mkfile("/", fmt.Sprint(i)), 1)
		foreign = use(other.reserve(), dfs.InodeSpan)
	}
	m.restart()
	var changes []*dfsv1.NameChange
	var want []error
	for i, c := range []struct {
		inode uint64
		want  error
	}{
		{0, dfserr.ErrInvalid},
		{right.GetInode(), dfserr.ErrInvalid},
		{foreign, dfserr.ErrInvalid},
		{spans[0], dfserr.ErrInvalid},
		{spans[0] + dfs.InodeSpan - 1, dfserr.ErrInvalid}, // only the latest two count
		{spans[1] - 1, dfserr.ErrInvalid},
		{spans[1], nil},
		{spans[1] + dfs.InodeSpan - 1, nil},
		{spans[1] + dfs.InodeSpan, dfserr.ErrInvalid},
		{spans[2], nil},
		{spans[2], dfserr.ErrExist},
	} {
		changes, want = append(changes, createChange(right.GetInode(), fmt.Sprint(i), c.inode)), append(want, c.want)
	}
	wantRefused(t, s.send(changeNamesCmd(0, []*dfsv1.BehindRight{right}, changes...)), want...)
	m.inView(func(v *View) { checkState(t, v) })
}

func TestTooManyNameChanges(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right, first := s.mkdirDelegated("d"), s.reserve()
	var changes []*dfsv1.NameChange
	for i := range uint64(MaxNameChanges + 1) {
		changes = append(changes, createChange(right.GetInode(), fmt.Sprint(i), first+i))
	}
	rights := []*dfsv1.BehindRight{right}
	wantResult(t, s.send(changeNamesCmd(0, rights, changes...)), dfserr.ErrTooBig)
	if n := m.entries(right.GetInode()); n != 1 {
		t.Errorf("%d names after a request that was refused", n)
	}
	wantRefused(t, s.send(changeNamesCmd(0, rights, changes[:MaxNameChanges]...)), make([]error, MaxNameChanges)...)
	if n := m.entries(right.GetInode()); n != 1+MaxNameChanges {
		t.Errorf("%d names", n)
	}
}

// TestNameChangesAreMadeOnce retries a request after its delegation has ended.
func TestNameChangesAreMadeOnce(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("d")
	cmd := func() *dfsv1.Command {
		c := changeNamesCmd(0, []*dfsv1.BehindRight{right}, removeChange(right.GetInode(), "f"), removeChange(right.GetInode(), "f"))
		c.GetChangeNames().Reserve = true
		return c
	}
	first := s.send(cmd())
	wantRefused(t, first, nil, dfserr.ErrNotExist)
	first.Refused[0].ErrorText = dfserr.ErrNotExist.Error() // the reply cache does not keep the text
	m.must(endNamesCmd(right))
	hash := m.db.Hash()
	if again := s.again(cmd()); !proto.Equal(first, again) || again.GetReserved() == 0 {
		t.Errorf("the repetition was answered with %v, the first was %v", again, first)
	}
	if m.db.Hash() != hash {
		t.Error("the repetition changed the state")
	}
}

func TestEndNamesOfAnotherNumber(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("d")
	file := m.attr("d/f").GetInode()
	write := addChunkCmd(file, 0, 0, 11, 12, 13)
	write.GetAddChunk().Behind = 1
	ofFile := s.send(write).GetIndex()
	hash := m.db.Hash()
	m.must(endNamesCmd(
		&dfsv1.BehindRight{Inode: right.GetInode(), Number: right.GetNumber() + 1}, &dfsv1.BehindRight{Inode: right.GetInode()},
		&dfsv1.BehindRight{Inode: 99, Number: right.GetNumber()}, &dfsv1.BehindRight{Inode: file, Number: ofFile},
	))
	if m.db.Hash() != hash {
		t.Error("the state has changed")
	}
	if m.must(endNamesCmd(right)); m.db.Hash() == hash {
		t.Error("the right is still there")
	}
}

// TestIntents applies a session's intents, before and after the session commits the same changes
// itself.
func TestIntents(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("d")
	d, first := right.GetInode(), s.reserve()
	numbered := func(from uint64, changes ...*dfsv1.NameChange) *dfsv1.Command {
		cmd := changeNamesCmd(0, []*dfsv1.BehindRight{right}, changes...)
		for i, c := range changes {
			c.Number = from + uint64(i)
		}
		return cmd
	}
	// If applied twice, these changes would remove the second file.
	all := func() []*dfsv1.NameChange {
		return []*dfsv1.NameChange{createChange(d, "a", first), removeChange(d, "a"), createChange(d, "a", first+1), writeChange(d, first+1, "x")}
	}
	intents := func(cmd *dfsv1.Command) *dfsv1.Command {
		cmd.GetChangeNames().Intents = true
		return inSession(cmd, s.id, 0)
	}
	wantRefused(t, s.send(numbered(11, all()[:2]...)), nil, nil)
	for range 2 {
		wantRefused(t, m.apply(intents(numbered(11, all()...))), nil, nil, nil, nil)
		if a := m.attr("d/a"); a.GetInode() != first+1 || a.GetLength() != 1 {
			t.Fatalf("a: %v", a)
		}
	}
	m.restart()
	wantRefused(t, s.send(numbered(11, append(all(), createChange(d, "b", first+2))...)), nil, nil, nil, nil, nil)
	if a, b := m.attr("d/a"), m.attr("d/b"); a.GetInode() != first+1 || b.GetInode() != first+2 {
		t.Errorf("a: %v, b: %v", a, b)
	}
	wantResult(t, m.apply(inSession(numbered(20, createChange(d, "c", first+3)), s.id, 0)), dfserr.ErrInvalid) // seq 0 is valid only for intents
	m.endSession(s.id)
	wantResult(t, m.apply(intents(numbered(20, createChange(d, "c", first+3)))), dfserr.ErrUnknownSession)
	m.inView(func(v *View) { checkState(t, v) })
}

// TestWriteBackMkdir creates nested directories. The delegation on each has the number of the
// first.
func TestWriteBackMkdir(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("d")
	d, first := right.GetInode(), s.reserve()
	dir := func(parent, inode uint64) *dfsv1.NameChange {
		c := createChange(parent, "sub", inode)
		c.GetCreate().Mode = 0o040711
		return c
	}
	sub := func(inode uint64) *dfsv1.BehindRight {
		return &dfsv1.BehindRight{Inode: inode, Number: right.GetNumber()}
	}
	wantRefused(t, s.send(changeNamesCmd(5, []*dfsv1.BehindRight{right, sub(first), sub(first + 1)},
		dir(d, first), dir(first, first+1), createChange(first+1, "f", first+2), dir(first+2, first+3), dir(first+1, first+4),
	)), nil, nil, nil, dfserr.ErrBehindLost, nil)
	if a := m.attr("d/sub"); a.GetInode() != first || a.GetUid() != 5 || a.GetMode() != 0o040711 || a.GetNlink() != 3 {
		t.Errorf("d/sub: %v", a)
	}
	m.restart()
	wantRefused(t, s.send(changeNamesCmd(5, []*dfsv1.BehindRight{sub(first + 4)}, createChange(first+4, "g", first+5))), nil)
	if a := m.attr("d/sub/sub/sub/g"); a.GetInode() != first+5 {
		t.Errorf("a file in it: %v", a)
	}
	m.must(endNamesCmd(sub(first + 4)))
	wantRefused(t, s.send(changeNamesCmd(5, []*dfsv1.BehindRight{sub(first + 4)}, createChange(first+4, "h", first+6))), dfserr.ErrBehindLost)
	m.inView(func(v *View) { checkState(t, v) })
}

// TestWriteBackMkdirDepthLimit checks that no delegation is granted where a write-back mkdir could
// exceed the depth limit, because the master cannot refuse it later.
func TestWriteBackMkdirDepthLimit(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	m := newMachine(t)
	s, up := m.sender(), uint64(dfs.RootInode)
	for depth := 1; depth < maxDepth; depth++ {
		cmd := withDelegation(createCmd("", "d", 0o040755))
		cmd.GetCreate().Parent = byInode(up)
		r := s.send(cmd)
		if err := ResultError(r); err != nil {
			t.Fatal(err)
		}
		if up = r.GetAttr().GetInode(); (r.GetNames() != 0) != (depth+dfs.WriteBackDepth < maxDepth) {
			t.Fatalf("%d levels down the right is %d", depth, r.GetNames())
		}
	}
}

// TestContent stores files' initial data, as the leader does from intents.
func TestContent(t *testing.T) {
	m := newMachine(t)
	s := m.sender()
	right := s.mkdirDelegated("d")
	d, first := right.GetInode(), s.reserve()
	data := bytes.Repeat([]byte("12345678"), 1500)
	content := func(inode, chunk, version uint64, data []byte) *dfsv1.Result {
		return m.apply(&dfsv1.Command{
			Placement: []uint64{1, 2, 3}, Op: &dfsv1.Command_Content{Content: &dfsv1.ContentCommand{Inode: inode, Data: data, Chunk: chunk, Version: version}},
		})
	}
	chunked := func(name string, inode uint64) *dfsv1.NameChange {
		c := createChange(d, name, inode)
		c.Placement = []uint64{1, 2, 3}
		return c
	}
	written := writeChange(d, first+2, "x")
	wantRefused(t, s.send(changeNamesCmd(0, []*dfsv1.BehindRight{right},
		createChange(d, "new", first), chunked("with a chunk", first+1), createChange(d, "written", first+2),
		written, chunked("of another version", first+3))), nil, nil, nil, nil, nil)
	chunkOf := func(inode uint64) (id, version uint64) {
		m.inView(func(v *View) {
			chunk, ok, err := v.FileChunk(dfs.InodeID(inode), 0)
			if err != nil || !ok {
				t.Fatal(ok, err)
			}
			r, _, err := v.Chunk(chunk)
			if err != nil {
				t.Fatal(err)
			}
			id, version = uint64(chunk), uint64(r.Version)
		})
		return id, version
	}
	withChunk, itsVersion := chunkOf(first + 1)
	other, otherVersion := chunkOf(first + 3)
	for range 2 { // the second time, the data is already there
		for inode, c := range map[uint64]struct{ chunk, version uint64 }{
			first: {}, first + 1: {withChunk, itsVersion}, first + 2: {}, first + 3: {other, otherVersion + 1},
		} {
			if err := ResultError(content(inode, c.chunk, c.version, data)); err != nil {
				t.Errorf("inode %d: %v", inode-first, err)
			}
		}
	}
	for name, length := range map[string]int64{"new": int64(len(data)), "with a chunk": int64(len(data)), "written": 1, "of another version": 0} {
		if a := m.attr("d/" + name); a.GetLength() != length {
			t.Errorf("%s has %d bytes, want %d", name, a.GetLength(), length)
		}
	}
	if now, _ := chunkOf(first + 1); now == withChunk {
		t.Error("what was sent to the old chunk would still count")
	}
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Truncate{Truncate: &dfsv1.TruncateRequest{Ref: byPath("d/new")}}})
	if content(first, 0, 0, data); m.attr("d/new").GetLength() != 0 {
		t.Error("a file that was emptied has got its first bytes again")
	}
	wantResult(t, content(first+3, other, otherVersion, make([]byte, dfs.SmallMax+1)), dfserr.ErrFileTooLarge)
	m.inView(func(v *View) { checkState(t, v) })
}
