package losses

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// rig is a Service on a state machine without Raft. It implements Term.
type rig struct {
	*fsm.FSM
	t   *testing.T
	s   *Service
	now time.Time
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, now: time.Unix(1e9, 0)}
	db, err := kv.Open(t.TempDir(), kv.Options{})
	r.must(err)
	t.Cleanup(func() { r.must(db.Close()) })
	r.FSM = fsm.New(db, fsm.Config{CacheBytes: dfs.MiB, OnFail: r.must})
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: 1}}})
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: fsm.Level}}})
	r.newTerm()
	return r
}

func (r *rig) Now() time.Time                                  { return r.now }
func (r *rig) Read(context.Context, uint64) (*fsm.View, error) { return r.View() }

func (r *rig) Propose(_ context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	cmd.TimeNs = r.now.UnixNano()
	data, err := fsm.Encode(cmd)
	r.must(err)
	res := r.Apply(&raft.Log{Index: uint64(r.Applied()) + 1, Type: raft.LogCommand, Data: data}).(*dfsv1.Result)
	return res, fsm.ResultError(res)
}

func (r *rig) must(err error) {
	if err != nil {
		r.t.Helper()
		r.t.Fatal(err)
	}
}

func (r *rig) newTerm() {
	var err error
	r.s, err = New(r, hclog.NewNullLogger())
	r.must(err)
	r.Watch(r.s.Changed)
}

func (r *rig) apply(cmd *dfsv1.Command) *dfsv1.Result {
	cmd.Header = &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}}
	res, err := r.Propose(r.t.Context(), cmd)
	r.must(err)
	return res
}

func refOf(p string) *dfsv1.Ref    { return &dfsv1.Ref{Path: []byte(p)} }
func parentOf(p string) *dfsv1.Ref { return refOf(path.Dir(p)) }
func nameOf(p string) []byte       { return []byte(path.Base(p)) }

func (r *rig) create(p string, mode uint32) uint64 {
	return r.apply(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Parent: parentOf(p), Name: nameOf(p), Mode: mode}}}).GetAttr().GetInode()
}

func (r *rig) mkdir(p string) { r.create(p, 0o040755) }

func (r *rig) remove(p string) {
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Remove{Remove: &dfsv1.RemoveRequest{Parent: parentOf(p), Name: nameOf(p)}}})
}

// lose creates a file of 9,000 bytes that is then cut to 8,000. cut shortens it further.
func (r *rig) lose(p string) (inode uint64, cut func(length int64)) {
	inode = r.create(p, 0o100644)
	c := r.apply(&dfsv1.Command{Placement: []uint64{1}, Op: &dfsv1.Command_AddChunk{AddChunk: &dfsv1.AddChunkRequest{Inode: inode}}}).GetChunks()[0]
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
		Inode: inode, Length: 9000, Chunk: c.GetChunk(), Version: c.GetVersion(), Modified: true, Closing: true,
	}}})
	cut = func(length int64) {
		c = r.apply(&dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
			Chunk: c.GetChunk(), ExpectVersion: c.GetVersion(), Replicas: []uint64{1}, Survivor: &dfsv1.SurvivingLog{Exists: true, Seq: 1, Length: length},
		}}}).GetChunks()[0]
	}
	cut(8000)
	return inode, cut
}

func (r *rig) list(p string) (paths []string, pages int) {
	for req := (&dfsv1.ListLossesRequest{Caller: &dfsv1.Caller{}, Ref: refOf(p)}); pages == 0 || req.After != nil; pages++ {
		reply, err := r.s.ListLosses(r.t.Context(), req)
		if r.must(err); proto.Size(reply) > pageBudget+4096 {
			r.t.Errorf("a page has %d bytes", proto.Size(reply))
		}
		for _, l := range reply.GetLosses() {
			paths = append(paths, string(l.GetPath()))
		}
		req.After = reply.GetNext()
	}
	return paths, pages
}

func (r *rig) clear(p string) int64 {
	reply, err := r.s.ClearLosses(r.t.Context(), &dfsv1.ClearLossesRequest{Caller: &dfsv1.Caller{}, Ref: refOf(p)})
	r.must(err)
	return reply.GetFiles()
}

func (r *rig) count() int64 {
	n, err := r.s.Count()
	r.must(err)
	return n
}

// want checks the number of all listed files, and the names at or below a path.
func (r *rig) want(count int64, p string, paths ...string) {
	r.t.Helper()
	if got, _ := r.list(p); r.count() != count || !slices.Equal(got, paths) {
		r.t.Errorf("%d files are listed, and %s has %q; want %d and %q", r.count(), p, got, count, paths)
	}
}

// pruned returns a file's record after a round of pruning.
func (r *rig) pruned(inode uint64) *dfsv1.LossRecord {
	r.must(r.s.prune(r.t.Context()))
	v, err := r.View()
	r.must(err)
	defer v.Close()
	loss, err := v.LossOf(dfs.InodeID(inode))
	r.must(err)
	return loss
}

func TestListFollowsTheNames(t *testing.T) {
	r := newRig(t)
	r.mkdir("/a")
	r.mkdir("/b")
	r.create("/a/whole", 0o100644)
	r.lose("/a/f")
	r.lose("/g")
	r.want(2, "/", "/g", "/a/f")
	r.want(2, "/b")
	r.want(2, "/a/whole")
	r.want(2, "/g", "")
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Link{Link: &dfsv1.LinkRequest{Target: refOf("/a/f"), Parent: refOf("/b"), Name: nameOf("link")}}})
	r.want(2, "/", "/g", "/a/f", "/b/link")
	r.remove("/a/f")
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{
		OldParent: refOf("/"), OldName: nameOf("g"), NewParent: refOf("/a"), NewName: nameOf("moved"),
	}}})
	r.want(2, "/", "/a/moved", "/b/link")
	r.clear("/b")
	r.newTerm()
	r.want(1, "/", "/a/moved")
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Truncate{Truncate: &dfsv1.TruncateRequest{Ref: refOf("/a/moved")}}})
	r.want(0, "/")
}

// A client that has kept its power still needs the record of a cleared or unlinked file.
func TestLifeOfARecord(t *testing.T) {
	r := newRig(t)
	listed, _ := r.lose("/listed")
	cleared, _ := r.lose("/cleared")
	removed, _ := r.lose("/removed")
	r.clear("/cleared")
	r.remove("/removed")
	r.want(1, "/", "/listed")
	if r.now = r.now.Add(retention); r.pruned(cleared) == nil || r.pruned(removed) == nil {
		t.Error("a record is gone too early")
	}
	r.apply(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{Inodes: []uint64{removed}, Limit: 100}}})
	if r.pruned(removed) != nil {
		t.Error("a freed file keeps its record")
	}
	if r.now = r.now.Add(time.Second); r.pruned(cleared) != nil || r.pruned(listed) == nil || len(r.s.watched) != 1 {
		t.Errorf("after the retention, the files %v have records", r.s.watched)
	}
}

func TestNewLossIsListedAgain(t *testing.T) {
	r := newRig(t)
	inode, cut := r.lose("/f")
	r.clear("/")
	before := r.Applied()
	cut(7000)
	for _, acknowledge := range []bool{true, false} { // these commands were delayed
		r.must(r.s.forget(t.Context(), []dfs.InodeID{dfs.InodeID(inode)}, before, acknowledge))
	}
	r.want(1, "/", "/f")
	if loss := r.pruned(inode); loss.GetOldLength() != 8000 || loss.GetLength() != 7000 {
		t.Errorf("the record is %v", loss)
	}
}

func TestPollBeforeAChangeIsVisible(t *testing.T) {
	r := newRig(t)
	r.Watch(func(c fsm.Change) { r.s.Changed(c); r.count() })
	r.lose("/f")
	r.want(1, "/", "/f")
}

func TestLargeDirectory(t *testing.T) {
	r, files := newRig(t), suite.Effort(batchSize+200, 100_000)
	dir := ""
	for range suite.Effort(8, 1) { // long paths fill several pages with few files
		dir += "/" + strings.Repeat("d", 250)
		r.mkdir(dir)
	}
	var want []string
	for i := range files {
		want = append(want, fmt.Sprintf("%s/%06d", dir, i))
		r.lose(want[i])
	}
	timed := func(what string, do func()) {
		began := time.Now()
		do()
		t.Logf("%s with %d files: %v", what, files, time.Since(began))
	}
	timed("a new term", r.newTerm)
	timed("the first poll", func() { r.count() })
	if allocs := testing.AllocsPerRun(100, func() { r.count() }); allocs > batchSize {
		t.Errorf("a poll makes %v allocations", allocs)
	}
	timed("the list", func() {
		if got, pages := r.list("/"); !slices.Equal(got, want) || pages < 3 {
			t.Errorf("%d pages have %d names", pages, len(got))
		}
	})
	timed("clearing", func() {
		if n := r.clear("/"); n != int64(files) {
			t.Errorf("%d files are cleared", n)
		}
	})
	r.want(0, "/")
}
