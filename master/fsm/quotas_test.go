package fsm

import (
	"errors"
	"strings"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

func quotaCmd(dir uint64, names, space int64) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Quota{Quota: &dfsv1.QuotaCommand{Inode: dir, Limits: &dfsv1.QuotaLimits{Names: &names, Space: &space}}}}
}

// team is a machine with the directory "/team", which is exactly at both its limits. It has the
// file "/team/sub/f" of 1,000 bytes. "/outside" is a file of one byte.
type team struct {
	*machine
	dir, file uint64
}

func newTeam(t *testing.T) team {
	m := team{machine: newMachine(t)}
	m.dir = m.mkdir("/", "team")
	m.mkdir("/team", "sub")
	m.file = m.mkfile("/team/sub", "f")
	m.must(truncateCmd(m.file, 1000, 0))
	m.must(truncateCmd(m.mkfile("/", "outside"), 1, 0))
	m.must(quotaCmd(m.dir, 3, 3000))
	return m
}

func TestWhatAQuotaRefuses(t *testing.T) {
	setReplication := func(n uint32) *dfsv1.Command {
		return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: pathRef("/team/sub/f"), Replication: &n}}}
	}
	commit := func(m team, rename *dfsv1.RenameRequest) *dfsv1.Command {
		k := m.addChunk(m.file, 0, 0)
		return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
			Inode: m.file, Length: 5000, Chunk: k.GetChunk(), Version: k.GetVersion(), Modified: true, Rename: rename,
		}}}
	}
	for name, c := range map[string]struct {
		cmd  func(m team) *dfsv1.Command
		want error
	}{
		"create":              {func(team) *dfsv1.Command { return createCmd("/team/sub", "g", 0o100644) }, dfserr.ErrNameQuota},
		"link into it":        {func(team) *dfsv1.Command { return hardLinkCmd("/outside", "/team", "g") }, dfserr.ErrNameQuota},
		"move into it":        {func(team) *dfsv1.Command { return moveCmd("/", "outside", "/team", "g") }, dfserr.ErrNameQuota},
		"replace by smaller":  {func(team) *dfsv1.Command { return moveCmd("/", "outside", "/team/sub", "f") }, nil},
		"move within it":      {func(team) *dfsv1.Command { return moveCmd("/team/sub", "f", "/team", "g") }, nil},
		"move out of it":      {func(team) *dfsv1.Command { return moveCmd("/team", "sub", "/", "sub") }, nil},
		"grow":                {func(m team) *dfsv1.Command { return truncateCmd(m.file, 1001, 0) }, dfserr.ErrSpaceQuota},
		"shrink":              {func(m team) *dfsv1.Command { return truncateCmd(m.file, 999, 0) }, nil},
		"more replicas":       {func(team) *dfsv1.Command { return setReplication(4) }, dfserr.ErrSpaceQuota},
		"fewer replicas":      {func(team) *dfsv1.Command { return setReplication(2) }, nil},
		"a chunk in a hole":   {func(m team) *dfsv1.Command { return addChunkCmd(m.file, 0, 0, 1, 2, 3) }, nil},
		"a chunk at the end":  {func(m team) *dfsv1.Command { return addChunkCmd(m.file, 1, 0, 1, 2, 3) }, dfserr.ErrSpaceQuota},
		"a written length":    {func(m team) *dfsv1.Command { return commit(m, nil) }, nil},
		"a length and a move": {func(m team) *dfsv1.Command { return commit(m, moveCmd("/team/sub", "f", "/team", "g").GetRename()) }, nil},
		"shrink what was written": {func(m team) *dfsv1.Command {
			m.addChunk(m.file, 0, 0)
			return truncateCmd(m.file, 4000, 5000)
		}, nil},
		"a length that overflows the space": {func(m team) *dfsv1.Command {
			m.must(truncateCmd(m.file, 0, 0))
			m.must(setReplication(dfs.MaxReplication))
			return truncateCmd(m.file, dfs.MaxFileLength, 0)
		}, dfserr.ErrSpaceQuota},
		"write inline": {func(m team) *dfsv1.Command {
			return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_WriteInline{WriteInline: &dfsv1.WriteInlineRequest{Inode: m.file, Append: true, Data: []byte{1}}}}
		}, dfserr.ErrSpaceQuota},
		"a removal that charges it with a linked file": {func(m team) *dfsv1.Command {
			m.must(quotaCmd(m.dir, -1, -1))
			m.must(hardLinkCmd("/outside", "/team", "g"))
			m.must(quotaCmd(m.dir, 4, 3000))
			return removeCmd("/", "outside", dfsv1.RemoveRequest_FILE)
		}, nil},
		"a chunk of a removed file": {func(m team) *dfsv1.Command {
			m.must(removeCmd("/team/sub", "f", dfsv1.RemoveRequest_FILE))
			m.must(removeCmd("/team", "sub", dfsv1.RemoveRequest_DIRECTORY))
			return addChunkCmd(m.file, 1, 0, 1, 2, 3)
		}, dfserr.ErrSpaceQuota},
		"a chunk in a removed tree": {func(m team) *dfsv1.Command {
			m.must(removeCmd("/team", "sub", dfsv1.RemoveRequest_TREE))
			return addChunkCmd(m.file, 1, 0, 1, 2, 3)
		}, dfserr.ErrSpaceQuota},
		"a chunk of a file that never had a name": {func(m team) *dfsv1.Command {
			cmd := createCmd("/team/sub", "", 0o100644)
			cmd.GetCreate().Unnamed = true
			return addChunkCmd(m.must(cmd).GetAttr().GetInode(), 0, 0, 1, 2, 3)
		}, dfserr.ErrSpaceQuota},
		"a limit below the use": {func(m team) *dfsv1.Command { return quotaCmd(m.dir, 1, 0) }, nil},
		"a limit of no names":   {func(m team) *dfsv1.Command { return quotaCmd(m.dir, 0, 0) }, dfserr.ErrInvalid},
		"a negative limit":      {func(m team) *dfsv1.Command { return quotaCmd(m.dir, 1, -2) }, dfserr.ErrInvalid},
		"a limit on a file":     {func(m team) *dfsv1.Command { return quotaCmd(m.file, 1, 1) }, dfserr.ErrNotDir},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTeam(t)
			cmd := c.cmd(m)
			before := m.sumsOf("/team")
			if err := ResultError(m.apply(cmd)); !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if after := m.sumsOf("/team"); c.want != nil && after != before {
				t.Fatalf("the refused command has changed the sums from %+v to %+v", before, after)
			}
		})
	}
}

// A link brought a file of any size under a quota, which was charged once the other name was gone.
func TestLinksIntoAQuota(t *testing.T) {
	m := newTeam(t)
	expect := func(cmd *dfsv1.Command, want error) {
		t.Helper()
		if err := ResultError(m.apply(cmd)); !errors.Is(err, want) {
			t.Errorf("%v: got %v, want %v", cmd, err, want)
		}
		m.checkSums()
	}
	m.must(quotaCmd(m.dir, -1, 3005))
	m.must(truncateCmd(m.mkfile("/", "second"), 1, 0))
	expect(hardLinkCmd("/outside", "/team", "a"), nil)
	expect(hardLinkCmd("/second", "/team", "b"), dfserr.ErrSpaceQuota) // the first link has taken the space
	expect(hardLinkCmd("/second", "/", "further"), nil)
	expect(moveCmd("/", "further", "/team", "b"), dfserr.ErrSpaceQuota)
	expect(hardLinkCmd("/outside", "/team/sub", "again"), nil)

	// The file of another quota stays charged there, but must fit.
	crew := m.mkdir("/", "crew")
	m.mkdir("/crew", "sub")
	m.must(quotaCmd(crew, -1, 2999))
	expect(hardLinkCmd("/team/sub/f", "/crew", "f"), dfserr.ErrSpaceQuota)
	m.must(quotaCmd(crew, -1, 3000))
	expect(hardLinkCmd("/team/sub/f", "/crew", "f"), nil)
	m.must(quotaCmd(crew, -1, 0))
	expect(moveCmd("/crew", "f", "/crew/sub", "f"), nil)
	if team, crew := m.sumsOf("/team").Space, m.sumsOf("/crew").Space; team != 3003 || crew != 0 {
		t.Errorf("the directories use %d and %d bytes", team, crew)
	}
}

func TestTrashDirectoriesExceedALimit(t *testing.T) {
	m := newMachine(t)
	m.mkdir("/", "user")
	m.must(quotaCmd(m.mkdir("/user", "ann"), 1, -1))
	for _, c := range []struct {
		cmd  *dfsv1.Command
		want error
	}{
		{createCmd("/user/ann", ".Trash", 0o040700), nil},
		{createCmd("/user/ann/.Trash", "Current", 0o040700), nil},
		{createCmd("/user/ann/.Trash", "file", 0o100600), dfserr.ErrNameQuota},
		{createCmd("/user/ann", ".Trashes", 0o040700), dfserr.ErrNameQuota},
	} {
		if err := ResultError(m.apply(c.cmd)); !errors.Is(err, c.want) {
			t.Errorf("%v: got %v, want %v", c.cmd, err, c.want)
		}
	}
}

func TestQuotaMessages(t *testing.T) {
	m := newTeam(t)
	confined := createCmd("/team/sub", "g", 0o100644)
	confined.Header.Caller.Within = []byte("/team/sub")
	for want, cmd := range map[string]*dfsv1.Command{
		"The NameSpace quota (directories and files) of directory /team is exceeded: quota=3 file count=4":          createCmd("/team", "g", 0o040755),
		"The NameSpace quota (directories and files) of a directory outside /team/sub is exceeded":                  confined,
		"The DiskSpace quota of /team is exceeded: quota = 3000 B = 2.93 KB but diskspace consumed = 3072 B = 3 KB": truncateCmd(m.file, 1024, 0),
	} {
		if got := dfserr.Words(ResultError(m.apply(cmd))); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestCreateInAFullDirectoryGetsNoChunk(t *testing.T) {
	m := newTeam(t)
	m.must(quotaCmd(m.dir, -1, 3000))
	cmd := createCmd("/team", "g", 0o100644)
	cmd.GetCreate().WantChunk, cmd.Placement = true, []uint64{1, 2, 3}
	if res := m.must(cmd); !res.GetCreated() || len(res.GetChunks()) > 0 {
		t.Fatalf("got %v", res)
	}
	m.inView(func(v *View) { checkState(t, v) })
}

func TestReopenNeedsADirectoryWithinItsLimit(t *testing.T) {
	m := newTeam(t)
	for _, c := range []struct {
		limit int64
		want  error
	}{{3000, nil}, {2999, dfserr.ErrSpaceQuota}} {
		m.must(quotaCmd(m.dir, -1, c.limit))
		m.inView(func(v *View) {
			if err := v.CheckReopen(dfs.InodeID(m.file), ""); !errors.Is(err, c.want) {
				t.Errorf("with a limit of %d: %v", c.limit, err)
			}
		})
	}
}

func TestTightestQuota(t *testing.T) {
	m := newTeam(t)
	m.must(quotaCmd(m.dir, 100, 4000))
	m.must(quotaCmd(m.attr("/team/sub").GetInode(), 10, 9000))
	for _, c := range []struct {
		path, within string
		want         [4]int64 // the limit on names and their use, and the same for space
	}{
		{"/outside", "", [4]int64{}},
		{"/team", "", [4]int64{100, 3, 4000, 3000}},
		{"/team/sub/f", "", [4]int64{10, 2, 4000, 3000}},
		{"/team/sub", "/team/sub", [4]int64{10, 2, 1000, 0}},
	} {
		m.inView(func(v *View) {
			q, err := v.TightestQuota(permission.Caller{Within: c.within}, RefOf(pathRef(c.path)))
			if got := [4]int64{q.GetLimits().GetNames(), q.GetNames(), q.GetLimits().GetSpace(), q.GetSpace()}; err != nil || got != c.want {
				t.Errorf("%s within %q: got %v (%v), want %v", c.path, c.within, got, err, c.want)
			}
		})
	}
}

// quotaPaths lists the directories that have limits.
func (m *machine) quotaPaths() string {
	var paths []string
	m.inView(func(v *View) {
		if err := v.Quotas(0, func(*dfsv1.Quota) bool { return true }, func(_ dfs.InodeID, q *dfsv1.Quota) bool {
			paths = append(paths, string(q.GetPath()))
			return true
		}); err != nil {
			m.t.Fatal(err)
		}
	})
	return strings.Join(paths, " ")
}

func TestQuotasFollowTheirDirectories(t *testing.T) {
	m := newTeam(t)
	for _, step := range []struct {
		cmd  *dfsv1.Command
		want string
	}{
		{quotaCmd(m.attr("/team/sub").GetInode(), 5, -1), "/team /team/sub"},
		{moveCmd("/", "team", "/", "crew"), "/crew /crew/sub"},
		{quotaCmd(m.dir, -1, -1), "/crew/sub"},
		{removeCmd("/", "crew", dfsv1.RemoveRequest_TREE), ""},
	} {
		if m.must(step.cmd); m.quotaPaths() != step.want {
			t.Fatalf("after %v: %q, want %q", step.cmd, m.quotaPaths(), step.want)
		}
	}
	m.reclaimAll()
	m.checkSums()
}

func TestQuotaIsEnforcedAfterTheFirstCount(t *testing.T) {
	m := newOldMachine(t)
	dir := m.mkdir("/", "team")
	m.must(levelCmd(levelQuotas))
	cmd := quotaCmd(dir, 1, -1)
	cmd.GetQuota().Path = []byte("/team")
	m.must(cmd)
	m.mkfile("/team", "a")
	if got := m.quotaPaths(); got != "/team" {
		t.Fatalf("the quotas are %q", got)
	}
	m.countAll()
	if err := ResultError(m.apply(createCmd("/team", "b", 0o100644))); !errors.Is(err, dfserr.ErrNameQuota) {
		t.Fatalf("got %v", err)
	}
}
