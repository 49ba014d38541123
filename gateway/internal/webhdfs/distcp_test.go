package webhdfs

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"

	"dfs/client"
	"dfs/internal/rpc"
)

// The requests are those of distcp's modes. Each gets the least quota that the guide promises.
func TestDistcpWithinAQuota(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	const size = 70_000
	data := func(letters string) (all string) {
		for _, c := range letters {
			all += strings.Repeat(string(c), size)
		}
		return all
	}
	create := func(name, letters string) step {
		return send("PUT ./"+name+"?op=CREATE&overwrite=true", data(letters), 201)
	}
	rename := func(from, to string) step { return do("PUT ./"+from+"?op=RENAME&destination=./"+to, 200, "true") }
	has := func(name, letters string) step { return do("GET ./"+name+"?op=OPEN", 200, "="+data(letters)) }
	for dir, c := range map[string]struct {
		quota int // in units of size
		steps []step
	}{
		"/plain":  {2, []step{create("tmp", "a"), rename("tmp", "f"), create("tmp", "b"), rename("tmp", "g"), has("g", "b")}},
		"/atomic": {2, []step{create("wip/f", "ab"), rename("wip", "done"), has("done/f", "ab")}},
		"/append": {2, []step{create("f", "a"), send("POST ./f?op=APPEND", data("b"), 200), has("f", "ab")}},
		"/direct": {3, []step{create("f", "a"), create("g", "b"), create("f", "c"), create("g", "d"), has("g", "d")}},
		"/update": {2, []step{create("f", "a"), create("tmp", "b"), do("DELETE ./f?op=DELETE", 200), rename("tmp", "f"), create("g", "c")}},
		"/diff": {2, []step{
			create("f", "a"), create("g", "b"), do("PUT .?op=CREATESNAPSHOT&user.name=root", 200),
			do("DELETE ./f?op=DELETE", 200), rename("g", "f"), create("h", "c"),
		}},
		"/chunks": {5, []step{
			create("0", "a"), create("1", "b"), create("2", "c"), create("3", "d"),
			do("POST ./0?op=CONCAT&sources=/chunks/1,/chunks/2,/chunks/3", 200), has("0", "abcd"),
			do("GET .?op=GETCONTENTSUMMARY", 200, `"fileCount":1`),
		}},
		"/tight": {5, []step{
			create("0", "a"), create("1", "b"), create("2", "cd"),
			do("POST ./0?op=CONCAT&sources=/tight/1,/tight/2", 403, "DSQuotaExceededException"), has("0", "a"), has("1", "b"),
		}},
		// With -update, distcp also joins the parts of the files that it has skipped.
		"/skipped": {1, []step{
			do("POST ./0?op=CONCAT&sources=./1", 404, "FileNotFoundException"),
			create("0", "a"), do("POST ./0?op=CONCAT&sources=./1", 400),
		}},
	} {
		must(t, g.root.Mkdir(t.Context(), dir, 0o755))
		must(t, g.root.Chown(t.Context(), dir, 1000, 1000))
		g.play(t, dir, do(fmt.Sprint("PUT .?op=SETQUOTA&user.name=root&storagespacequota=", 3*size*c.quota), 200))
		g.play(t, dir, c.steps...)
	}

	// A failure after the first source has gone must not cut its bytes off.
	g.play(t, "/chunks", create("0", "a"), create("1", "b"), create("2", "c"), create("3", "d"))
	must(t, g.root.SetFlags(t.Context(), "/chunks/2", client.Immutable))
	g.play(t, "/chunks", do("POST ./0?op=CONCAT&sources=/chunks/1,/chunks/2,/chunks/3", 403, "before /chunks/2"), has("0", "ab"), has("2", "c"))
}

// New files got their creator's group, so a history server could not read the logs of jobs.
func TestNewFilesGetTheGroupOfTheirDirectory(t *testing.T) {
	t.Parallel()
	g := newRig(t)
	const root = "&user.name=root"
	g.play(t, "", do("PUT /a/b?op=MKDIRS"+root, 200), do("PUT /c/d/f?op=CREATE"+root, 201), do("PUT /e?op=MKDIRS"+root, 200))
	for _, dir := range []string{"/a", "/a/b", "/c", "/c/d", "/e"} {
		g.play(t, dir,
			do("PUT .?op=SETOWNER&group=ops"+root, 200), do("PUT .?op=SETPERMISSION&permission=1777"+root, 200),
			do("PUT ./job?op=MKDIRS", 200), // Ann is not in the group.
			do("PUT ./job?op=SETPERMISSION&permission=770", 200),
			do("PUT ./job?op=MODIFYACLENTRIES&aclspec=user:dave:r-x", 200),
			do("PUT ./job?op=SETPERMISSION&permission=777&user.name=dave", 403),
			do("GET ./job?op=GETFILESTATUS", 200, `"permission":"770"`),
			do("PUT ./job/log?op=CREATE&permission=660", 201), do("GET ./job/log?op=GETFILESTATUS", 200, `"group":"ops"`),
		)
	}
	must(t, g.root.Mkdir(t.Context(), "/old", 0o755))
	g.play(t, "/old",
		do("PUT .?op=MKDIRS"+root, 200), do("PUT .?op=SETPERMISSION&permission=777"+root, 200),
		do("PUT ./f?op=CREATE", 201), do("GET ./f?op=GETFILESTATUS", 200, `"group":"ann"`),
		do("PUT ./f?op=SETOWNER&group=hadoop"+root, 400, "create it there"),
	)
}

// The gateway tried to restore setgid for as long as another client created files, and timed out.
func TestSetgidOfABusyDirectory(t *testing.T) {
	t.Parallel()
	var other atomic.Pointer[client.Client]
	var calls atomic.Int64
	const tooMany = 50
	g := newRig(t, func(c *client.Config) {
		if c.Name != "gateway" {
			return
		}
		c.Faults = func(context.Context, string, string) rpc.Fault {
			if o := other.Load(); o != nil && calls.Add(1) < tooMany {
				_ = o.WriteFile(t.Context(), fmt.Sprint("/d/", calls.Load()), nil, 0o644)
			}
			return rpc.Fault{}
		}
	})
	g.play(t, "/d", do("PUT .?op=MKDIRS&user.name=root", 200), do("PUT .?op=SETOWNER&owner=ann&group=ops&user.name=root", 200))
	other.Store(g.root)
	g.play(t, "/d", do("PUT .?op=SETPERMISSION&permission=770", 200), do("PUT .?op=MODIFYACLENTRIES&aclspec=user:dave:r-x", 200))
	other.Store(nil)
	info, err := g.root.Stat(t.Context(), "/d")
	must(t, err)
	if info.Mode() != fs.ModeDir|fs.ModeSetgid|0o770 || calls.Load() >= tooMany {
		t.Errorf("the mode is %v after %d calls", info.Mode(), calls.Load())
	}
}
