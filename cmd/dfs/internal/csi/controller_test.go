package csi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/codes"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

func inMemory(t *testing.T, test func(r *rig)) {
	bubble.Test(t, func(t *testing.T) { test(newRig(t, false)) })
}

var largeFile = bytes.Repeat([]byte("large file "), 2000)

// fill gives a volume what a careless copy would lose or follow.
func (r *rig) fill(volume string) {
	r.t.Helper()
	dir := dataOf(volume)
	r.must(r.admin.Mkdir(r.ctx, dir+"/d", 0o750))
	r.must(r.admin.WriteFile(r.ctx, dir+"/d/large", largeFile, 0o640))
	r.must(r.admin.Link(r.ctx, dir+"/d/large", dir+"/link"))
	r.must(r.admin.Symlink(r.ctx, "../..", dir+"/up"))
	r.must(r.admin.Chown(r.ctx, dir+"/d", 7, 8))
	r.must(r.admin.Chtimes(r.ctx, dir+"/d", time.Unix(1e9, 0), time.Unix(1e9, 0)))
}

func (r *rig) expectFilled(when, volume string) {
	r.t.Helper()
	dir := dataOf(volume)
	content, err1 := r.admin.ReadFile(r.ctx, dir+"/link")
	file, err2 := r.admin.Lstat(r.ctx, dir+"/d/large")
	sub, err3 := r.admin.Lstat(r.ctx, dir+"/d")
	target, err4 := r.admin.Readlink(r.ctx, dir+"/up")
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		r.t.Fatalf("%s, %s is incomplete: %v", when, volume, err)
	}
	if !bytes.Equal(content, largeFile) || file.Attr.Nlink != 2 || sub.Attr.UID != 7 || sub.ModTime().Unix() != 1e9 || target != "../.." {
		r.t.Fatalf("%s, %s differs from its source: %+v, %+v", when, volume, file.Attr, sub.Attr)
	}
}

// step is a call, and the layout after it.
type step struct {
	name   string
	call   call
	layout string
	filled string // a volume that must be complete whenever it exists
}

// lifeSteps takes volumes through every call, and leaves nothing.
func (r *rig) lifeSteps() []step {
	return []step{
		{"create", create(volumeRequest("a", "")), "a[data]", ""},
		{"snapshot", snapshot(r.id("a"), "s"), "a[data @s] @s", ""},
		{"clone", create(volumeRequest("c", r.id("a"))), "a[data @s] c[data] @s", "c"},
		{"expand", expand(r.id("c"), 2*testSize, 0), "a[data @s] c[data] @s", ""},
		{"delete", remove(r.id("c")), "a[data @s] @s", ""},
		{"delete with a snapshot", remove(r.id("a")), "a[@s] @s", ""},
		{"restore", create(volumeRequest("b", r.id("a", "s"))), "a[@s] b[data] @s", "b"},
		{"delete the snapshot", removeSnapshot(r.id("a", "s")), "b[data]", ""},
		{"delete the last", remove(r.id("b")), "", ""},
	}
}

// live runs lifeSteps. Before each step it calls disturb, after which repeating the call must
// succeed.
func (r *rig) live(how string, disturb func(step)) {
	r.t.Helper()
	for _, s := range r.lifeSteps() {
		when := s.name + ", " + how
		disturb(s)
		if s.filled != "" && second(r.admin.Lstat(r.ctx, dataOf(s.filled))) == nil {
			r.expectFilled(when, s.filled)
			r.expectSize(s.filled, testSize)
		}
		for range 2 {
			if err := s.call(r.ctx, r.ctl); err != nil {
				r.t.Fatalf("%s: %v", when, err)
			}
			r.expectLayout("after "+when, s.layout)
		}
		switch {
		case s.name == "create":
			r.expectSize("a", testSize)
			r.fill("a")
		case s.name == "expand":
			r.expectSize("c", 2*testSize)
		case s.filled != "":
			r.expectFilled(when, s.filled)
		}
	}
}

func TestConcurrentCalls(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.live("twice at once", func(s step) {
			var wg sync.WaitGroup
			for range 2 {
				wg.Go(func() { r.expect(s.name, s.call(r.ctx, r.ctl), codes.OK, "") })
			}
			wg.Wait()
		})
	})
}

// hook is a FaultFunc that counts the calls about files, and asks at for each one's fault.
type hook struct {
	calls atomic.Int64
	at    atomic.Pointer[func(n int64, method string) rpc.Fault]
}

func (h *hook) set(at func(n int64, method string) rpc.Fault) {
	h.calls.Store(0)
	h.at.Store(&at)
}

func (h *hook) fault(_ context.Context, _, method string) rpc.Fault {
	at := h.at.Load()
	if at == nil || !strings.HasPrefix(method, "/dfs.v1.Master/") || strings.HasSuffix(method, "Session") {
		return rpc.Fault{}
	}
	return (*at)(h.calls.Add(1), path.Base(method))
}

// everyCall runs a round for n = 1, 2, ..., until no operation has made n calls to the leader.
func everyCall(t *testing.T, round func(n int64) (reached bool)) {
	n := int64(1)
	for stride := int64(suite.Scale(t, 13, 1)); round(n); n += stride {
	}
	if n < 20 {
		t.Errorf("the hook has seen only %d calls", n)
	}
}

func TestControllerKilledAtEveryStep(t *testing.T) {
	inMemory(t, func(r *rig) {
		everyCall(r.t, func(n int64) (reached bool) {
			r.live(fmt.Sprint("killed before call ", n), func(s step) {
				var h hook
				c := r.newController(h.fault)
				ctx, kill := context.WithCancel(r.ctx)
				defer kill()
				h.set(func(i int64, _ string) rpc.Fault {
					if i == n {
						c.stop()
						kill()
					}
					return rpc.Fault{DropRequest: i >= n}
				})
				_ = s.call(ctx, c)
				reached = reached || h.calls.Load() >= n
				_ = c.close()
			})
			return reached
		})
	})
}

// During an upgrade, a controller may continue after its successor has repeated the call.
func TestControllerOvertakenAtEveryStep(t *testing.T) {
	suite.Later(t)
	inMemory(t, func(r *rig) {
		var h hook
		slow := r.newController(h.fault)
		defer slow.close()
		everyCall(r.t, func(n int64) (reached bool) {
			r.live(fmt.Sprint("overtaken before call ", n), func(s step) {
				h.set(func(i int64, _ string) rpc.Fault {
					if i == n {
						_ = s.call(r.ctx, r.ctl)
					}
					return rpc.Fault{}
				})
				_ = s.call(r.ctx, slow)
				reached = reached || h.calls.Load() >= n
				h.at.Store(nil)
			})
			return reached
		})
	})
}

// The first controller must not publish the tree that a second one has only begun.
func TestLateControllerPublishesNoPartialTree(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		r.do(snapshot(r.id("a"), "s"))
		var first, next hook
		old, successor := r.newController(first.fault), r.newController(next.fault)
		defer old.close()
		restore := create(volumeRequest("b", r.id("a", "s")))
		next.set(func(_ int64, method string) rpc.Fault {
			if method == "AdoptChunks" {
				successor.stop()
			}
			return rpc.Fault{}
		})
		first.set(func(_ int64, method string) rpc.Fault {
			if method == "SetQuota" {
				_ = restore(r.ctx, successor)
			}
			return rpc.Fault{}
		})
		r.expect("the old controller", restore(r.ctx, old), codes.Aborted, "taken over")
		successor.close()
		r.expectLayout("after both attempts", "a[data @s] @s")
		r.do(restore)
		r.expectFilled("at last", "b")
	})
}

func TestBadRequests(t *testing.T) {
	inMemory(t, func(r *rig) {
		a, foreign := r.id("a"), foreignID()
		r.do(create(volumeRequest("a", "")), create(volumeRequest("b", "")), snapshot(a, "s"))
		r.must(r.admin.MkdirAll(r.ctx, testRoot+"/static/data", 0o755))
		with := func(change func(*spec.CreateVolumeRequest)) call {
			request := volumeRequest("new", "")
			change(request)
			return create(request)
		}
		sized := func(name, source string, least, most int64) call {
			request := volumeRequest(name, source)
			request.CapacityRange = &spec.CapacityRange{RequiredBytes: least, LimitBytes: most}
			return create(request)
		}
		parameter := func(name, key, value string) call {
			return with(func(q *spec.CreateVolumeRequest) { q.Name, q.Parameters = name, map[string]string{key: value} })
		}
		type row struct {
			what   string
			call   call
			code   codes.Code
			advice string
		}
		rows := []row{
			{"no name", create(volumeRequest("", "")), codes.InvalidArgument, "no name"},
			{"a block volume", with(func(q *spec.CreateVolumeRequest) {
				q.VolumeCapabilities[0].AccessType = &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}}
			}), codes.InvalidArgument, "set volumeMode to Filesystem"},
			{"a mount option", with(func(q *spec.CreateVolumeRequest) { q.VolumeCapabilities[0] = capability(manyWriters, "ro,suid") }), codes.InvalidArgument, "only ro"},
			{"a negative size", sized("new", "", -1, 0), codes.InvalidArgument, "negative"},
			{"a negative limit", sized("new", "", 1, -1), codes.InvalidArgument, "negative"},
			{"a size above its limit", sized("new", "", 2, 1), codes.InvalidArgument, "limit"},
			{"a size that overflows", sized("new", "", math.MaxInt64/3+1, 0), codes.OutOfRange, "request less"},
			{"an unknown parameter", parameter("new", "owner", "1"), codes.InvalidArgument, "use uid, gid and mode"},
			{"a user's name", parameter("new", "uid", "ann"), codes.InvalidArgument, "numeric"},
			{"the id that means none", parameter("new", "gid", "4294967295"), codes.InvalidArgument, "numeric"},
			{"a mode with a type", parameter("new", "mode", "40755"), codes.InvalidArgument, "octal"},
			{"the same name, other parameters", parameter("a", "uid", "1"), codes.AlreadyExists, "another name"},
			{"the same name, another size", sized("a", "", 2*testSize, 0), codes.AlreadyExists, "another name"},
			{"the same name, a source", create(volumeRequest("b", a)), codes.AlreadyExists, "another name"},
			{"a clone that is too small", sized("new", a, 1, 0), codes.OutOfRange, "at least"},
			{"a restore that is too small", sized("new", a+":s", 0, 1), codes.OutOfRange, "at least"},
			{"a clone of itself", create(volumeRequest("new", r.id("new"))), codes.NotFound, "does not exist"},
			{"a missing snapshot", create(volumeRequest("new", a+":t")), codes.NotFound, "another source"},
			{"a snapshot of another cluster", create(volumeRequest("new", foreign+":s")), codes.NotFound, "addresses of the masters"},
			{"one name for two volumes", snapshot(r.id("b"), "s"), codes.AlreadyExists, "snapshot of volume a"},
			{"deleting that name from the other", removeSnapshot(r.id("b", "s")), codes.OK, ""},
			{"a snapshot without a name", snapshot(a, ""), codes.InvalidArgument, "no name"},
			{"shrinking", expand(a, testSize/2, testSize/2), codes.OutOfRange, "cannot shrink"},
			{"a smaller minimum", expand(a, testSize/2, 0), codes.OK, ""},
			{"expanding to nothing", expand(a, 0, 0), codes.InvalidArgument, "no size"},
			{"expanding too far", expand(a, math.MaxInt64, 0), codes.OutOfRange, "request less"},
			{"deleting no volume", remove(""), codes.InvalidArgument, "no volume id"},
			{"deleting no snapshot", removeSnapshot(""), codes.InvalidArgument, "no snapshot id"},
			{"expanding no volume", expand("", 1, 0), codes.InvalidArgument, "no volume id"},
			{"a snapshot of no volume", snapshot("", "t"), codes.InvalidArgument, "no volume id"},
			{"deleting in another cluster", remove(foreign), codes.FailedPrecondition, "addresses of the masters"},
			{"deleting a snapshot there", removeSnapshot(foreign + ":s"), codes.FailedPrecondition, "addresses of the masters"},
		}
		other := r.elsewhereID()
		for i, c := range []call{
			remove(other), removeSnapshot(other + ":s"), expand(other, 2*testSize, 0), snapshot(other, "t"),
			create(volumeRequest("new", other)), create(volumeRequest("new", other+":s")),
		} {
			rows = append(rows, row{fmt.Sprint("call ", i, " for another directory"), c, codes.FailedPrecondition, "another directory"})
		}
		for _, id := range []string{foreign, r.id("missing"), r.id(""), r.id(".."), r.id("../static"), r.id("b/../a"), r.id("a/"), a + "\n", "a", testRoot + "/static"} {
			rows = append(rows,
				row{"expanding " + id, expand(id, 2*testSize, 0), codes.NotFound, ""},
				row{"a snapshot of " + id, snapshot(id, "t"), codes.NotFound, ""},
				row{"a clone of " + id, create(volumeRequest("new", id)), codes.NotFound, ""})
			if id != foreign {
				rows = append(rows, row{"deleting " + id, remove(id), codes.OK, ""}, row{"deleting a snapshot of " + id, removeSnapshot(id + ":s"), codes.OK, ""})
			}
		}
		for _, row := range append(rows, row{"a snapshot's id as a volume's", remove(a + ":s"), codes.OK, ""}, row{"a path as a snapshot", removeSnapshot(a + ":../s"), codes.OK, ""}) {
			r.expect(row.what, row.call(r.ctx, r.ctl), row.code, row.advice)
			r.expectLayout("after "+row.what, "a[data @s] b[data] @s")
		}
		r.expectSize("a", testSize)
		r.must(second(r.admin.Stat(r.ctx, testRoot+"/static/data")))

		r.do(sized("none", "", 0, 0), sized("most", "", math.MaxInt64/3, 0), sized("limit", "", 0, 5))
		r.expectSize("none", defaultSize)
		r.expectSize("most", math.MaxInt64/3)
		r.expectSize("limit", 5)
		odd := "../" + strings.Repeat("ö", 60)
		request := volumeRequest(odd, "")
		request.Parameters = map[string]string{"uid": "7", "gid": "8", "mode": "2770", kubernetesPrefix + "pvc/name": "x"}
		made, err := r.ctl.CreateVolume(r.ctx, request)
		r.must(err)
		r.do(snapshot(made.GetVolume().GetVolumeId(), odd))
		if info, err := r.admin.Lstat(r.ctx, dataOf(fileName(odd))); err != nil || info.Attr.UID != 7 || info.Attr.GID != 8 || info.Mode() != fs.ModeDir|fs.ModeSetgid|0o770 {
			r.t.Errorf("the volume's directory: %+v, %v", info, err)
		}
	})
}

func TestSnapshotDeletedDuringRestore(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		r.do(snapshot(r.id("a"), "s"))
		var h hook
		c := r.newController(h.fault)
		defer c.close()
		resume := make(chan struct{})
		h.set(func(_ int64, method string) rpc.Fault {
			if method == "AdoptChunks" {
				<-resume
			}
			return rpc.Fault{}
		})
		restore := create(volumeRequest("b", r.id("a", "s")))
		ctx, cancel := context.WithTimeout(r.ctx, time.Second)
		defer cancel()
		r.expect("a long restore", restore(ctx, c), codes.Aborted, "still being copied")
		r.expect("deleting its source", removeSnapshot(r.id("a", "s"))(r.ctx, c), codes.FailedPrecondition, "being copied into b")
		r.must(r.admin.DeleteSnapshot(r.ctx, path.Dir(dataOf("a")), "s"))
		close(resume)
		synctest.Wait()
		r.expect("after an administrator has deleted it", restore(r.ctx, c), codes.NotFound, "another source")
		r.must(removeSnapshot(r.id("a", "s"))(r.ctx, c))
		r.expectLayout("at last", "a[data]")
	})
}

func TestFullVolumes(t *testing.T) {
	inMemory(t, func(r *rig) {
		small := func(name, source string) call {
			request := volumeRequest(name, source)
			request.CapacityRange.RequiredBytes = 1000
			return create(request)
		}
		r.do(small("a", ""))
		r.must(r.ctl.store.setSize(r.ctx, "a", testSize, 0))
		r.fill("a")
		r.must(r.ctl.store.setSize(r.ctx, "a", 1000, 0))
		r.do(snapshot(r.id("a"), "s"), small("b", r.id("a", "s")), small("c", r.id("a"))) // although they do not fit
		r.expectFilled("from a full volume", "b")
		if err := r.admin.WriteFile(r.ctx, dataOf("b")+"/more", largeFile, 0o644); !errors.Is(err, client.ErrQuota) {
			r.t.Errorf("a write to a full volume: %v", err)
		}
		r.do(expand(r.id("b"), testSize, 0), remove(r.id("c")))
		r.must(r.admin.WriteFile(r.ctx, dataOf("b")+"/more", largeFile, 0o644))

		r.must(r.admin.Admin().SetQuota(r.ctx, testRoot, client.QuotaChange{Space: new(int64(10 * len(largeFile)))}))
		r.expect("a clone in a full directory", create(volumeRequest("d", r.id("a")))(r.ctx, r.ctl), codes.ResourceExhausted, "dfs quota set")
		r.expectLayout("after that", "a[data @s] b[data] @s")
		r.must(r.admin.Admin().SetQuota(r.ctx, testRoot, client.QuotaChange{Space: new(int64(3))}))
		r.do(snapshot(r.id("a"), "full"))
	})
}

func TestDamagedVolumes(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")), create(volumeRequest("b", "")), snapshot(r.id("b"), "s"))
		r.fill("a")

		// The masters are as they were before b.
		r.must(r.admin.DeleteSnapshot(r.ctx, path.Dir(dataOf("b")), "s"))
		r.must(errors.Join(r.admin.RemoveAll(r.ctx, path.Dir(dataOf("b"))), r.admin.RemoveAll(r.ctx, path.Join(testRoot, snapshotsDir))))
		for _, c := range []call{expand(r.id("b"), 2*testSize, 0), snapshot(r.id("b"), "t"), create(volumeRequest("c", r.id("b", "s")))} {
			r.expect("after a restore of the masters", c(r.ctx, r.ctl), codes.NotFound, "older backup")
		}
		r.do(removeSnapshot(r.id("b", "s")), remove(r.id("b")))
		r.expectLayout("after that", "a[data]")

		// A snapshot of the whole directory is not a snapshot of a volume.
		r.must(second(r.admin.CreateSnapshot(r.ctx, testRoot, "s")))
		r.expect("an ancestor's snapshot", create(volumeRequest("c", r.id("a", "s")))(r.ctx, r.ctl), codes.NotFound, "no snapshot")
		r.do(snapshot(r.id("a"), "s"), create(volumeRequest("c", r.id("a", "s"))), removeSnapshot(r.id("a", "s")))

		r.must(errors.Join(r.admin.RemoveAll(r.ctx, dataOf("c")), r.admin.Symlink(r.ctx, dataOf("a"), dataOf("c"))))
		r.expect("a link in place of a volume", snapshot(r.id("c"), "t")(r.ctx, r.ctl), codes.FailedPrecondition, "not a directory")
		r.do(remove(r.id("c")))
		r.expectFilled("after the removal of a link to it", "a")

		r.must(r.admin.SetFlags(r.ctx, dataOf("a")+"/link", client.Immutable))
		r.expect("an immutable file", remove(r.id("a"))(r.ctx, r.ctl), codes.FailedPrecondition, "chattr")
		r.expectLayout("at last", "a[data]")
	})
}

func TestNoMaster(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.must(r.KillMaster(r.ctx))
		for _, c := range []call{snapshot(r.id("a"), "s"), expand(r.id("a"), 2*testSize, 0), removeSnapshot(r.id("a", "s")), remove(r.id("a")), create(volumeRequest("b", ""))} {
			ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
			r.expect("without a master", c(ctx, r.ctl), codes.Unavailable, "dfs admin health")
			cancel()
		}
		late := newController(hclog.NewNullLogger())
		defer late.close()
		connected := make(chan struct{})
		late.connect(func(ctx context.Context) (*store, error) { return openStore(ctx, r.config(r.loginDir, nil), "") },
			func(context.Context, *client.Client) { close(connected) })
		time.Sleep(10 * time.Second)
		r.expect("a new controller", remove(r.id("a"))(r.ctx, late), codes.Unavailable, "check the addresses")
		r.must(r.StartMaster(r.ctx))
		<-connected
		r.must(remove(r.id("a"))(r.ctx, late))
		r.do(create(volumeRequest("b", "")))
		r.expectLayout("after the master's return", "b[data]")
	})
}

func TestUnsuitableLogins(t *testing.T) {
	suite.Long(t)
	r := newRig(t, true) // an expelled client waits under a mutex, which would stop virtual time
	refused := func(what, loginDir, root, advice string) {
		r.t.Helper()
		if _, err := openStore(r.ctx, r.config(loginDir, nil), root); err == nil || !strings.Contains(err.Error(), advice) {
			r.t.Errorf("%s: %v, want %q", what, err, advice)
		}
	}
	plain := r.t.TempDir()
	r.logIn(r.admin, client.TokenOptions{Name: "plain"}, "", plain)
	admin, err := r.Login(auth.Admin, "admin", auth.Users{})
	r.must(err)
	refused("no login", r.t.TempDir(), "", "--provisioner")
	refused("a plain client", plain, "", "--path /pool/k8s --provisioner")
	refused("an administrator", admin, "", "with --path")
	refused("a missing directory", r.loginDir, testRoot+"/missing", "dfs mkdir -p /pool/k8s/missing")
	r.ctl.checkLogin()
	r.must(r.ctl.ready())
	r.must(r.admin.Admin().RevokeMember(r.ctx, "client", "k8s"))
	refused("an expelled provisioner", r.loginDir, "", "client k8s --root --path /pool/k8s --provisioner")
	r.expect("a running one", create(volumeRequest("a", ""))(r.ctx, r.ctl), codes.Unauthenticated, "client k8s --root")
	if r.ctl.checkLogin(); r.ctl.ready() == nil {
		t.Error("an expelled controller is ready")
	}
}

func TestCertificateDueForRenewal(t *testing.T) {
	inMemory(t, func(r *rig) {
		text, err := os.ReadFile(filepath.Join(r.clusterDir, "keys", "ca.pem"))
		r.must(err)
		ca, err := auth.ParseCA(text)
		r.must(err)
		login, err := join.Find(r.ctx, r.network(), r.loginDir, r.Masters())
		r.must(err)
		login.Holder, err = ca.Admit(login.Holder.Identity(), time.Now(), time.Minute)
		r.must(errors.Join(err, login.Save(login.Path())))
		c := r.newController(nil)
		defer c.close()
		time.Sleep(2 * time.Minute) // the old certificate expires
		r.must(create(volumeRequest("a", ""))(r.ctx, c))
	})
}

func TestCosts(t *testing.T) {
	suite.NoRace(t)
	inMemory(t, func(r *rig) {
		var h hook
		c := r.newController(h.fault)
		defer c.close()
		index := func() client.Index {
			report, err := r.admin.Admin().ClusterReport(r.ctx)
			r.must(err)
			return report.Index
		}
		measure := func(what string, do call) (calls int64) {
			time.Sleep(time.Minute) // background work ends
			h.set(func(int64, string) rpc.Fault { return rpc.Fault{} })
			before := index()
			r.must(do(r.ctx, c))
			entries := index() - before
			if r.t.Logf("%s: %d Raft entries, %d calls", what, entries, h.calls.Load()); entries == 0 || entries > 10 {
				r.t.Errorf("%s has taken %d Raft entries, want 1 to 10", what, entries)
			}
			return h.calls.Load()
		}
		var deletions []int64
		for _, files := range []int{10, suite.Effort(2000, 100_000)} {
			measure("creating a volume", create(volumeRequest("a", "")))
			for first := 0; first < files; first += client.MaxBatch {
				var b client.Batch
				for i := first; i < min(files, first+client.MaxBatch); i++ {
					b.PutFile(fmt.Sprint(dataOf("a"), "/f", i), nil, 0o644)
				}
				r.must(r.admin.Commit(r.ctx, &b))
			}
			measure(fmt.Sprint("a snapshot of ", files, " files"), snapshot(r.id("a"), "s"))
			r.do(removeSnapshot(r.id("a", "s")))
			deletions = append(deletions, measure(fmt.Sprint("deleting ", files, " files"), remove(r.id("a"))))
		}
		if deletions[0] != deletions[1] {
			r.t.Errorf("deleting a small and a large volume takes %v calls", deletions)
		}

		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		r.do(snapshot(r.id("a"), "s"), remove(r.id("a")))
		o, err := parseOrder(volumeRequest("b", r.id("a", "s")))
		r.must(err)
		var totals client.RestoreTotals
		r.must(second(c.store.create(r.ctx, o, func(t client.RestoreTotals) { totals = t })))
		if totals.Copied != 0 || totals.Adopted != int64(len(largeFile)) {
			r.t.Errorf("restoring a volume right after its deletion: %+v, want no copied bytes", totals)
		}
		r.expectFilled("with adopted chunks", "b")
	})
}
