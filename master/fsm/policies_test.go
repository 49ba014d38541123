package fsm

import (
	"errors"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

func policyCmd(dir uint64, p *dfsv1.StoragePolicy) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Policy{Policy: &dfsv1.PolicyCommand{Directory: dir, Policy: p}}}
}

func (m *machine) classOf(c *dfsv1.ChunkConfig) (class string) {
	m.inView(func(v *View) {
		r, _, _ := v.Chunk(dfs.ChunkID(c.GetChunk()))
		class = r.Class
	})
	return class
}

func TestPolicyAppliesToNewData(t *testing.T) {
	m := newMachine(t)
	team, fast := m.mkdir("/", "team"), m.mkdir("/team", "fast")
	m.must(quotaCmd(team, -1, 1<<40))
	old, outside := m.mkfile("/team/fast", "old"), m.mkfile("/team", "outside")
	if m.fsm.MayHavePolicies() {
		t.Error("a cluster without policies looks for them")
	}
	m.must(policyCmd(fast, &dfsv1.StoragePolicy{Class: "ssd", Replication: 2}))
	m.restart()
	m.must(policyCmd(m.mkdir("/team/fast", "plain"), &dfsv1.StoragePolicy{}))
	for name, c := range map[string]struct {
		dir         string
		adjust      func(*dfsv1.CreateRequest)
		class       string
		replication uint32
	}{
		"in the directory": {"/team/fast", func(*dfsv1.CreateRequest) {}, "ssd", 2},
		"with parents":     {"/team/fast/a/b", func(r *dfsv1.CreateRequest) { r.MakeParents = true }, "ssd", 2},
		"with a factor":    {"/team/fast", func(r *dfsv1.CreateRequest) { r.Replication = 3 }, "ssd", 3},
		"unnamed":          {"/team/fast", func(r *dfsv1.CreateRequest) { r.Name, r.Unnamed, r.Open = nil, true, true }, "ssd", 2},
		"a nearer policy":  {"/team/fast/plain", func(*dfsv1.CreateRequest) {}, "", 3},
		"above":            {"/team", func(*dfsv1.CreateRequest) {}, "", 3},
	} {
		cmd := createCmd(c.dir, name, 0o100644)
		r := cmd.GetCreate()
		cmd.Placement, r.WantChunk, r.Header = []uint64{1, 2}, true, cmd.GetHeader()
		c.adjust(r)
		var predicted string
		m.inView(func(v *View) { predicted = v.PolicyForCreate(r).GetClass() })
		res := m.must(cmd)
		first, second := m.classOf(res.GetChunks()[0]), m.classOf(m.addChunk(res.GetAttr().GetInode(), 1, 0))
		if got := res.GetAttr().GetReplication(); predicted != c.class || first != c.class || second != c.class || got != c.replication {
			t.Errorf("%s: classes %q (predicted), %q and %q, replication %d", name, predicted, first, second, got)
		}
	}
	m.must(hardLinkCmd("/team/outside", "/team/fast", "link"))
	if a, b := m.addChunk(old, 0, 0), m.addChunk(outside, 0, 0); m.classOf(a) != "ssd" || a.GetReplication() != 3 || m.classOf(b) != "" {
		t.Errorf("an older file gets %q and %d replicas, and a link into the directory %q", m.classOf(a), a.GetReplication(), m.classOf(b))
	}
	m.checkSums()
}

func TestPolicyGoesWithItsDirectory(t *testing.T) {
	m := newMachine(t)
	dir, p := m.mkdir("/", "d"), &dfsv1.StoragePolicy{Class: "ssd"}
	if err := ResultError(m.apply(policyCmd(m.mkfile("/d", "f"), p))); !errors.Is(err, dfserr.ErrNotDir) {
		t.Errorf("a file's policy: %v", err)
	}
	m.must(policyCmd(dir, p))
	m.must(removeCmd("/", "d", dfsv1.RemoveRequest_TREE))
	if err := ResultError(m.apply(policyCmd(dir, p))); !errors.Is(err, dfserr.ErrNotExist) {
		t.Errorf("a removed directory's policy: %v", err)
	}
	m.reclaimAll()
	m.checkSums()
	m.inView(func(v *View) {
		if v.hasPolicies() {
			t.Error("the policy's mark remains")
		}
	})
}

func TestPoliciesNeedTheirLevel(t *testing.T) {
	m := newOldMachine(t)
	m.must(levelCmd(levelPolicies - 1))
	chunk := m.addChunk(m.mkfile("/", "f"), 0, 0)
	class := &dfsv1.Command{Op: &dfsv1.Command_Class{Class: &dfsv1.ClassCommand{Chunk: chunk.GetChunk(), Class: "hdd"}}}
	for _, cmd := range []*dfsv1.Command{policyCmd(1, &dfsv1.StoragePolicy{}), class} {
		if err := ResultError(m.apply(cmd)); !errors.Is(err, dfserr.ErrUnsupported) {
			t.Errorf("%v: %v", cmd, err)
		}
	}
	m.must(levelCmd(levelPolicies))
	if m.must(class); m.classOf(chunk) != "hdd" {
		t.Errorf("the chunk's class is %q", m.classOf(chunk))
	}
}
