package emptier

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// machine is a Leader that applies requests directly to a real state machine.
type machine struct {
	*fsm.FSM
	t        *testing.T
	index    uint64
	now      time.Time
	doubt    string // about now
	interval time.Duration
	log      bytes.Buffer
	requests int
	before   func() error // runs between the job's reads and each of its requests
}

func newMachine(t *testing.T) *machine {
	db, err := kv.Open(t.TempDir(), kv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	m := &machine{
		FSM: fsm.New(db, fsm.Config{OnFail: func(err error) { t.Error(err) }}), t: t,
		now: time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC), interval: time.Hour,
	}
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Format{Format: &dfsv1.FormatCommand{ClusterId: 1}}})
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: fsm.Level}}})
	return m
}

func (m *machine) apply(cmd *dfsv1.Command) error {
	cmd.TimeNs = m.now.UnixNano()
	data, err := fsm.Encode(cmd)
	if err != nil {
		return err
	}
	m.index++
	return fsm.ResultError(m.Apply(&raft.Log{Index: m.index, Term: 1, Type: raft.LogCommand, Data: data}).(*dfsv1.Result))
}

func (m *machine) must(cmd *dfsv1.Command) {
	m.t.Helper()
	if err := m.apply(cmd); err != nil {
		m.t.Fatalf("%v: %v", cmd, err)
	}
}

func (m *machine) request(cmd *dfsv1.Command) error {
	if m.requests++; m.before != nil {
		if err := m.before(); err != nil {
			return err
		}
	}
	return m.apply(cmd)
}

func (m *machine) TrashInterval() time.Duration { return m.interval }
func (m *machine) Now() time.Time               { return m.now }
func (m *machine) EndSession(context.Context)   {}

func (m *machine) Rename(_ context.Context, r *dfsv1.RenameRequest) error {
	return m.request(&dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Rename{Rename: r}})
}

func (m *machine) Remove(_ context.Context, r *dfsv1.RemoveRequest) error {
	return m.request(&dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Remove{Remove: r}})
}

func (m *machine) Batch(_ context.Context, r *dfsv1.BatchRequest) error {
	return m.request(&dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Batch{Batch: r}})
}

func (m *machine) emptier() *Emptier { return New(m, hclog.New(&hclog.LoggerOptions{Output: &m.log})) }

func ref(p string) *dfsv1.Ref { return &dfsv1.Ref{Path: []byte(p)} }

func (m *machine) create(p string, mode uint32, target string) {
	m.t.Helper()
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
		Parent: ref(path.Dir(p)), Name: []byte(path.Base(p)), Mode: mode | 0o700, SymlinkTarget: []byte(target), MakeParents: true,
	}}})
}

func (m *machine) files(paths ...string) {
	m.t.Helper()
	for _, p := range paths {
		m.create(p, namespace.TypeRegular, "")
	}
}

func (m *machine) move(from, to string) {
	m.t.Helper()
	m.create(path.Dir(to), namespace.TypeDir, "")
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{
		OldParent: ref(path.Dir(from)), OldName: []byte(path.Base(from)), NewParent: ref(path.Dir(to)), NewName: []byte(path.Base(to)),
	}}})
}

func (m *machine) protect(p string, flags namespace.Flags) {
	m.t.Helper()
	m.must(&dfsv1.Command{Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: ref(p), Flags: (*uint32)(&flags)}}})
}

func (m *machine) exists(p string) bool {
	v, err := m.View()
	if err != nil {
		m.t.Fatal(err)
	}
	defer v.Close()
	_, _, err = v.Resolve(permission.Root(), namespace.Ref{Path: []byte(p), NoFollow: true})
	return err == nil
}

func (m *machine) want(exist bool, paths ...string) {
	m.t.Helper()
	for _, p := range paths {
		if m.exists(p) != exist {
			m.t.Errorf("%s exists: %v, want %v", p, !exist, exist)
		}
	}
}

const (
	annTrash = "/user/ann/.Trash"
	old      = "/260101000000"
)

func TestLifeOfAFile(t *testing.T) {
	m := newMachine(t)
	m.files(annTrash + "/Current/f")
	after := func(d time.Duration) { m.now = m.now.Add(d); m.emptier().pass(t.Context()) }
	after(29 * time.Minute)
	m.want(true, annTrash+"/Current/f")
	after(time.Minute)
	after(time.Hour - time.Second)
	m.want(true, annTrash+"/261123123000/f")
	m.interval = 0
	after(time.Second)
	m.want(true, annTrash+"/261123123000/f")
	m.interval = time.Hour
	after(0)
	m.want(false, annTrash+"/261123123000", annTrash+"/Current")
}

// A checkpoint that is named by a clock that is behind would expire once the clock is corrected.
func TestDoubtfulTimeNamesNoCheckpoint(t *testing.T) {
	m := newMachine(t)
	m.files(annTrash + "/Current/f")
	right := m.now
	m.now, m.doubt = right.Add(-24*time.Hour), "it has jumped"
	m.emptier().pass(t.Context())
	m.now, m.doubt = right, ""
	m.emptier().pass(t.Context())
	m.want(true, annTrash+"/Current/f")
}

func TestOddTrash(t *testing.T) {
	m := newMachine(t)
	kept := []string{
		"/data" + old + "/f", "/data/.Trash" + old + "/f", annTrash + "/271123120000/f", annTrash + "/notes/f", annTrash + "/250101000000",
		annTrash + old + "/a/immutable", annTrash + old + "/log/sub/f", "/user/held/.Trash" + old + "/f",
	}
	m.files(kept...)
	m.files(annTrash+old+"/a/f", annTrash+old+"/b/f")
	for i := range namespace.MaxTreeNames + 1 {
		m.files(fmt.Sprintf("/user/zoe/.Trash%s/big/%d", old, i))
	}
	for _, link := range []string{"/user/bob/.Trash", "/user/link", annTrash + "/240101000000", annTrash + "/Current", annTrash + old + "/link"} {
		m.create(link, namespace.TypeSymlink, "/data")
	}
	m.protect(annTrash+old+"/a/immutable", namespace.Immutable)
	m.protect(annTrash+old+"/log", namespace.AppendOnly)
	m.protect("/user/held/.Trash", namespace.Immutable)
	e := m.emptier()
	e.pass(t.Context())
	if m.requests > 20 {
		t.Errorf("the pass took %d requests", m.requests)
	}
	m.want(false, annTrash+old+"/a/f", annTrash+old+"/b", annTrash+old+"/link", "/user/zoe/.Trash"+old)
	e.pass(t.Context())
	m.want(true, append(kept, annTrash+"/240101000000", annTrash+"/Current")...)
	for _, text := range []string{"in the future", "symbolic link", "which are kept", "trash is immutable"} {
		if strings.Count(m.log.String(), text) != 1 {
			t.Errorf("the log must say %q once:\n%s", text, &m.log)
		}
	}
}

// TestRaces lets a user or an administrator interfere just before each request of a removal in
// parts. Whatever is outside an expired checkpoint from then on must survive.
func TestRaces(t *testing.T) {
	// Each function returns the new path of the directory "d" of the checkpoint.
	races := map[string]func(m *machine, root string) string{
		"directory restored": func(m *machine, root string) string {
			m.move(root+old+"/d", root+"/../d")
			m.create(root+old+"/d", namespace.TypeSymlink, root+"/../d")
			return root + "/../d"
		},
		"checkpoint renamed": func(m *machine, root string) string {
			m.move(root+old, root+"/saved")
			return root + "/saved/d"
		},
		"trash replaced by a link": func(m *machine, root string) string {
			m.move(root, root+"2")
			m.create(root, namespace.TypeSymlink, root+"2")
			return root + "2" + old + "/d"
		},
		"home replaced by a link": func(m *machine, root string) string {
			home := path.Dir(root)
			m.move(home, "/moved"+home)
			m.create(home, namespace.TypeSymlink, "/moved"+home)
			return "/moved" + root + old + "/d"
		},
		"trash moved into a new trash": func(m *machine, root string) string {
			m.move(root, root+"2")
			m.move(root+"2", root+"/Current/t")
			return root + "/Current/t" + old + "/d"
		},
	}
	const requests = 5 // the checkpoint, d, d/sub, the files in d, and the files in the checkpoint
	for name, race := range races {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			for at := 1; at <= requests; at++ {
				root := fmt.Sprintf("/user/u%d/.Trash", at)
				m.files(root+old+"/f", root+old+"/d/f", root+old+"/d/sub/f", root+old+"/d/immutable")
				m.protect(root+old+"/d/immutable", namespace.Immutable)
				var safe []string
				m.requests, m.before = 0, func() error {
					if m.requests == at {
						d := race(m, root)
						for _, p := range []string{d + "/immutable", d + "/f", d + "/sub/f"} {
							if m.exists(p) {
								safe = append(safe, p)
							}
						}
					}
					return nil
				}
				m.emptier().pass(t.Context())
				if len(safe) == 0 {
					t.Fatalf("there was no request %d", at)
				}
				m.want(true, safe...)
				m.move("/user", fmt.Sprintf("/done/%d", at))
			}
		})
	}
}

// TestInterruptedRemoval stops a removal after each of its requests, and lets a new emptier finish.
func TestInterruptedRemoval(t *testing.T) {
	m := newMachine(t)
	dir := annTrash + old
	m.files(dir + "/d/immutable")
	m.protect(dir+"/d/immutable", namespace.Immutable)
	for at := 1; at <= 4; at++ {
		for _, stop := range []func() error{
			func() error { return dfserr.ErrNotLeader },
			func() error { m.interval = 0; return nil },
		} {
			m.files(dir+"/f", dir+"/d/f", dir+"/d/sub/f")
			m.requests, m.before = 0, func() error {
				if m.requests >= at {
					return stop()
				}
				return nil
			}
			m.emptier().pass(t.Context())
			m.want(true, dir+"/f")
			m.before, m.interval = nil, time.Hour
			m.emptier().pass(t.Context())
			m.want(false, dir+"/f", dir+"/d/f", dir+"/d/sub")
		}
	}
}

// The old values of a full batch of small files used to exceed the limit of a transaction.
func TestCheckpointInASnapshot(t *testing.T) {
	m := newMachine(t)
	dir := annTrash + old
	m.files(dir + "/immutable")
	m.protect(dir+"/immutable", namespace.Immutable)
	var files []string
	for i := range dfs.BatchMax + 1 {
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
			Parent: ref(dir), Name: fmt.Append(nil, i), Mode: namespace.TypeRegular, Data: make([]byte, dfs.InlineMax),
		}}})
		files = append(files, fmt.Sprint(dir, "/", i))
	}
	m.must(&dfsv1.Command{Op: &dfsv1.Command_TakeSnapshot{TakeSnapshot: &dfsv1.TakeSnapshotCommand{Directory: 1, Name: []byte("s")}}})
	m.emptier().pass(t.Context())
	if left := slices.DeleteFunc(files, func(p string) bool { return !m.exists(p) }); len(left) > 0 {
		t.Errorf("%d files are left:\n%s", len(left), &m.log)
	}
	m.want(true, dir+"/immutable")
}

func (m *machine) Judge(time.Duration) (time.Time, string) { return m.now, m.doubt }

func TestTrashOfADemotedTree(t *testing.T) {
	m := newMachine(t)
	m.files(annTrash + old + "/f")
	for _, kind := range []dfsv1.MirrorStep_Kind{dfsv1.MirrorStep_DRAIN, dfsv1.MirrorStep_DEMOTE} {
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Mirror{Mirror: &dfsv1.MirrorCommand{Directory: 1, Step: &dfsv1.MirrorStep{Kind: kind}}}})
	}
	if m.emptier().pass(t.Context()); m.requests > 0 || m.log.Len() > 0 {
		t.Errorf("%d requests:\n%s", m.requests, &m.log)
	}
}
