package fsm

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

func (m *machine) read(inode uint64, at int64) {
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Accessed{Accessed: &dfsv1.AccessedRequest{Accesses: []*dfsv1.Access{{Inode: inode, AtNs: at}}}}})
}

// wantAtime checks the access time that a lookup, a stat and a listing show.
func (m *machine) wantAtime(what, path string, want int64) {
	m.t.Helper()
	looked := m.attr(path)
	m.inView(func(v *View) {
		id := dfs.InodeID(looked.GetInode())
		stat, _ := v.Attr(id)
		listed, _ := v.Records().SharedInode(id)
		if looked.GetAtimeNs() != want || stat.GetAtimeNs() != want || listed.Atime != want {
			m.t.Errorf("%s: the access times are %d, %d and %d, want %d", what, looked.GetAtimeNs(), stat.GetAtimeNs(), listed.Atime, want)
		}
	})
}

func TestAccessTimes(t *testing.T) {
	const day = int64(1e18)
	for _, level := range []uint32{levelAccessTimes - 1, levelAccessTimes} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		f, g := m.mkfile("/", "f"), m.mkfile("/", "g")
		setAtime := func(at int64) {
			m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: byInode(f), AtimeNs: &at}}})
		}
		m.read(f, day)
		m.read(g, day+1)
		m.read(f, day-1)
		m.restart()
		m.wantAtime("after reads", "/f", day)
		m.inView(func(v *View) {
			if n, _ := v.inode(dfs.InodeID(f)); (n.Atime == day) != (level < levelAccessTimes) {
				t.Errorf("at level %d, the stored inode has the access time %d", level, n.Atime)
			}
		})
		if got := m.must(chmodCmd("/f")).GetAttr().GetAtimeNs(); got != day {
			t.Errorf("chmod has returned the access time %d", got)
		}
		setAtime(-5)
		m.wantAtime("set back", "/f", -5)
		m.wantAtime("the neighbour", "/g", day+1)
		m.read(f, day+2)
		m.wantAtime("read again", "/f", day+2)
		m.must(removeCmd("/", "f", dfsv1.RemoveRequest_FILE))
		m.must(removeCmd("/", "g", dfsv1.RemoveRequest_FILE))
		m.reclaimAll()
		m.read(g, day+3)
		if n := m.countKeys(schema.KindAccess); n > 0 {
			t.Errorf("%d records of access times have outlived their inodes", n)
		}
	}
}

func TestLinkToACopyCanBeRemovedAfterARead(t *testing.T) {
	m := newMirrored(t)
	m.read(m.attr("/outside/shared").GetInode(), 1e18)
	m.must(removeCmd("/outside", "shared", dfsv1.RemoveRequest_FILE))
}

func TestScanReadsNoAccessTimes(t *testing.T) {
	m := newMachine(t)
	f := m.mkfile("/", "f")
	m.read(f, 1e18)
	m.inView(func(v *View) {
		v.BypassCache()
		before := m.db.RecordsRead()
		if _, err := v.GetInode(dfs.InodeID(f)); err != nil || m.db.RecordsRead() != before+1 {
			t.Errorf("an inode has cost %d records: %v", m.db.RecordsRead()-before, err)
		}
	})
}
