package csi

import (
	"errors"
	"io/fs"
	"path"
	"testing"

	"google.golang.org/grpc/codes"

	"dfs/client"
	"dfs/internal/rpc"
)

func createWith(name, source string, parameters map[string]string) call {
	request := volumeRequest(name, source)
	request.Parameters = parameters
	return create(request)
}

func (r *rig) attr(name string) client.Attr {
	r.t.Helper()
	info, err := r.admin.Lstat(r.ctx, name)
	r.must(err)
	return info.Attr
}

// expectDir checks the owner and mode of a directory, and that it has no ACL.
func (r *rig) expectDir(dir string, uid, gid uint32, mode fs.FileMode) {
	r.t.Helper()
	if a := r.attr(dir); a.UID != uid || a.GID != gid || a.Mode != fs.ModeDir|mode || a.ACL != "" || a.DefaultACL != "" {
		r.t.Errorf("%s has %+v, want %d:%d, %v and no ACL", dir, a, uid, gid, mode)
	}
}

// killAt makes a call to a controller that dies before its first request for which when is true.
func (r *rig) killAt(do call, when func(method string) bool) {
	r.t.Helper()
	var h hook
	c := r.newController(h.fault)
	defer c.close()
	h.set(func(_ int64, method string) rpc.Fault {
		if when(method) {
			c.stop()
		}
		return rpc.Fault{DropRequest: c.life.Err() != nil}
	})
	if do(r.ctx, c) == nil {
		r.t.Fatal("the controller has survived")
	}
}

var strangerACL = []client.ACLEntry{
	{Tag: client.ACLOwner, Perm: 7}, {Tag: client.ACLUser, ID: 99, Perm: 5}, {Tag: client.ACLOwnerGroup}, {Tag: client.ACLOther},
}

func TestOwnerAndModeOfCopies(t *testing.T) {
	inMemory(t, func(r *rig) {
		a := r.id("a")
		r.do(createWith("a", "", map[string]string{"uid": "7", "gid": "8", "mode": "700"}), snapshot(a, "s"))
		r.do(createWith("same", a, nil), createWith("group", a+":s", map[string]string{"gid": "0"}))
		r.expectDir(dataOf("same"), 7, 8, 0o700)
		r.expectDir(dataOf("group"), 7, 0, 0o700)
		open := map[string]string{"mode": "777"}
		r.do(createWith("closed", "", open))
		r.must(r.admin.Chmod(r.ctx, dataOf("closed"), 0o700))
		r.do(snapshot(r.id("closed"), "t"), createWith("restored", r.id("closed", "t"), open), createWith("cloned", r.id("closed"), open))
		r.expectDir(dataOf("restored"), 0, 0, 0o700)
		r.expectDir(dataOf("cloned"), 0, 0, 0o700)
		r.must(r.admin.SetACL(r.ctx, dataOf("a"), strangerACL))
		r.do(createWith("all", a, map[string]string{"uid": "1", "gid": "2", "mode": "2770"}))
		r.expectDir(dataOf("all"), 1, 2, fs.ModeSetgid|0o770)
	})
}

func TestDefaultACLOnTheRoot(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.must(errors.Join(r.admin.SetDefaultACL(r.ctx, testRoot, strangerACL), r.admin.Rmdir(r.ctx, path.Join(testRoot, volumesDir))))
		r.do(createWith("a", "", map[string]string{"gid": "8", "mode": "770"}), createWith("b", "", nil))
		r.expectDir(path.Dir(dataOf("a")), 0, 0, 0o755)
		r.expectDir(dataOf("a"), 0, 8, 0o770)
		r.expectDir(dataOf("b"), 0, 0, 0o777)
	})
}

func TestUndeletedVolumeKeepsItsSize(t *testing.T) {
	inMemory(t, func(r *rig) {
		a := r.id("a")
		r.do(create(volumeRequest("a", "")), expand(a, 2*testSize, 0))
		r.must(second(r.admin.CreateSnapshot(r.ctx, testRoot, "top")))
		r.do(remove(a))
		r.expect("a deleted volume", snapshot(a, "s")(r.ctx, r.ctl), codes.NotFound, "dfs undelete")
		r.must(second(r.admin.Restore(r.ctx, testRoot+"/.snapshot/top/volumes/a", "", client.RestoreOptions{})))
		r.expect("shrinking", expand(a, 1, 1)(r.ctx, r.ctl), codes.OutOfRange, "cannot shrink")
		r.expectSize("a", 2*testSize)
		r.do(snapshot(a, "s"))
		r.expect("a small restore", create(volumeRequest("b", a+":s"))(r.ctx, r.ctl), codes.OutOfRange, "at least")
	})
}

func TestAbandonedClone(t *testing.T) {
	inMemory(t, func(r *rig) {
		a, k := r.id("a"), r.id("k")
		abandon := func() {
			r.do(create(volumeRequest("a", "")))
			r.fill("a")
			r.killAt(create(volumeRequest("k", a)), func(method string) bool { return method == "AdoptChunks" })
		}
		abandon()
		r.do(remove(k))
		r.expectLayout("without the clone", "a[data]")
		r.do(remove(a))

		abandon()
		r.do(remove(a))
		r.must(second(r.ctl.store.findSnapshot(r.ctx, "a", "clone_k"))) // another controller may be copying it
		r.do(remove(k))
		r.expectLayout("without both", "")

		abandon()
		r.must(r.admin.RemoveAll(r.ctx, path.Dir(dataOf("k"))))
		r.do(remove(a))
		r.expectLayout("after an administrator has removed the clone", "")
	})
}

func TestProtectedSource(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		r.must(errors.Join(r.admin.SetFlags(r.ctx, dataOf("a")+"/link", client.Immutable), r.admin.SetFlags(r.ctx, dataOf("a"), client.AppendOnly)))
		r.do(snapshot(r.id("a"), "s"))
		restore := createWith("b", r.id("a", "s"), map[string]string{"uid": "7"})
		protected := func(string) bool {
			entries, _ := r.admin.ReadDir(r.ctx, path.Dir(dataOf("b")))
			return len(entries) > 0 && entries[0].Attr.Flags != 0
		}
		r.killAt(restore, protected)
		r.do(remove(r.id("b")))
		r.expectLayout("after deleting a protected attempt", "a[data @s] @s")

		r.killAt(restore, func(string) bool { return second(r.admin.Lstat(r.ctx, dataOf("b"))) == nil })
		r.do(restore, create(volumeRequest("c", r.id("a"))))
		for _, volume := range []string{"b", "c"} {
			if top, file := r.attr(dataOf(volume)), r.attr(dataOf(volume)+"/link"); top.Flags != client.AppendOnly || file.Flags != client.Immutable {
				r.t.Errorf("%s has the flags %v and %v", volume, top.Flags, file.Flags)
			}
		}
		r.must(r.admin.SetFlags(r.ctx, dataOf("b"), 0))
		if r.do(restore); r.attr(dataOf("b")).Flags != 0 {
			r.t.Error("a repeated call has set the flags again")
		}
		r.expectLayout("at last", "a[data @s] b[data] c[data] @s")
	})
}

func TestSwappedVolumes(t *testing.T) {
	inMemory(t, func(r *rig) {
		a, dirA, dirB := r.id("a"), path.Dir(dataOf("a")), path.Dir(dataOf("b"))
		r.do(create(volumeRequest("a", "")), create(volumeRequest("b", "")), snapshot(a, "s"))
		r.must(r.admin.Exchange(r.ctx, dirA, dirB))
		for _, c := range []call{
			remove(a), removeSnapshot(a + ":s"), expand(a, 2*testSize, 0), snapshot(a, "t"), create(volumeRequest("a", "")), create(volumeRequest("c", a)),
		} {
			r.expect("after a swap", c(r.ctx, r.ctl), codes.FailedPrecondition, `volume "b"`)
		}
		r.must(errors.Join(r.admin.Exchange(r.ctx, dirA, dirB), r.admin.Removexattr(r.ctx, dirB, recordName)))
		r.expect("a directory without a record", remove(r.id("b"))(r.ctx, r.ctl), codes.FailedPrecondition, "move it away")
		r.expectLayout("at last", "a[data @s] b[data] @s")
	})
}
