package master

import (
	"errors"
	"fmt"
	gopath "path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// The files of these tests expire after expiryAge. expiryWait lets two polls pass.
const (
	expiryAge  = time.Minute
	expiryWait = 25 * time.Second
)

func lastingSessions(c *Config) { c.SessionTTL = time.Hour }

func (w *world) check(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) headerOf(c *dfsv1.Caller) *dfsv1.MutationHeader {
	h := w.header()
	h.Caller = c
	return h
}

// place creates closed files, and their directories, for a user.
func (w *world) place(uid uint32, paths ...string) {
	w.t.Helper()
	w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path("/"), Mode: new(uint32(0o777))}))
	for _, p := range paths {
		w.check(w.client.Create(w.ctx(), &dfsv1.CreateRequest{
			Header: w.headerOf(&dfsv1.Caller{Uid: uid}), Parent: path(gopath.Dir(p)), Name: []byte(gopath.Base(p)), Mode: 0o100644, MakeParents: true,
		}))
	}
}

func (w *world) move(from, to string) {
	w.t.Helper()
	w.check(w.client.Rename(w.ctx(), &dfsv1.RenameRequest{
		Header: w.header(), OldParent: path(gopath.Dir(from)), OldName: []byte(gopath.Base(from)),
		NewParent: path(gopath.Dir(to)), NewName: []byte(gopath.Base(to)),
	}))
}

func (w *world) setExpiry(c *dfsv1.Caller, dir string, age time.Duration) {
	w.t.Helper()
	clauses := []*dfsv1.ExpiryClause{{AgeNs: int64(age)}}
	w.check(w.client.SetExpiry(w.ctx(), &dfsv1.SetExpiryRequest{Header: w.headerOf(c), Ref: path(dir), Clauses: clauses, Home: []byte("ann")}))
}

func (w *world) wantThere(there bool, paths ...string) {
	w.t.Helper()
	for _, p := range paths {
		if _, err := w.stat(p); there && err != nil || !there && !errors.Is(err, dfserr.ErrNotExist) {
			w.t.Errorf("%s: %v, but there is to be %v", p, err, there)
		}
	}
}

// wantStopped compares the reasons in the cluster's report with parts of them.
func (w *world) wantStopped(reasons ...string) {
	w.t.Helper()
	r := w.report().GetExpiry()
	has := func(got *dfsv1.ExpiryInfo, want string) bool {
		return strings.Contains(got.GetPaused()+got.GetFailure(), want)
	}
	if int(r.GetStopped()) != len(reasons) || !slices.EqualFunc(r.GetExamples(), reasons, has) {
		w.t.Errorf("stopped: %v, want %q", r, reasons)
	}
}

func TestExpiry(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	inBubble(t, func(t *testing.T, w *world) {
		ann := &dfsv1.Caller{Uid: 1000}
		spared := []string{"/d/frozen", "/d/own/f", "/d/.Trash/f", "/d/.s3-uploads-1000/u/data", "/d/roots/f", "/outside"}
		w.place(1000, "/d/old", "/d/sub/old", "/d/open", "/d/changed", "/late/deep/f", "/single")
		w.place(0, "/d/roots/f")
		w.place(1000, spared[:4]...)
		w.place(1000, "/outside")
		w.check(w.client.Create(w.ctx(), &dfsv1.CreateRequest{Header: w.header(), Parent: path("/d"), Name: []byte("link"), Mode: 0o120777, SymlinkTarget: []byte("/")}))
		w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path("/d/frozen"), Flags: new(uint32(namespace.Immutable))}))
		w.check(w.client.Open(w.ctx(), &dfsv1.OpenRequest{Session: w.session, Caller: ann, Ref: path("/d/open"), Read: true}))
		w.setExpiry(ann, "/d/own", time.Hour)
		time.Sleep(expiryAge + time.Second)
		w.move("/late", "/d/late")
		w.move("/single", "/d/single")
		w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path("/d/changed"), MtimeNs: new(int64(1))}))

		plan, err := w.client.PlanExpiry(w.ctx(), &dfsv1.PlanExpiryRequest{Caller: ann, Ref: path("/d"), Clauses: []*dfsv1.ExpiryClause{{AgeNs: int64(expiryAge)}}})
		var lines []string
		for _, f := range plan.GetFiles() {
			lines = append(lines, fmt.Sprintf("%s:%s", f.GetPath(), f.GetSpared()))
		}
		if want := "frozen:immutable or append-only, old:, open:open, roots/f:no permission, sub/old:"; err != nil || strings.Join(lines, ", ") != want {
			t.Errorf("the plan is %q, %v", lines, err)
		}

		w.setExpiry(ann, "/d", expiryAge)
		time.Sleep(expiryWait)
		young := []string{"/d/late/deep/f", "/d/single", "/d/changed", "/d/open"}
		w.wantThere(false, "/d/old", "/d/sub/old")
		w.wantThere(true, young...)
		w.check(w.client.Close(w.ctx(), &dfsv1.CloseRequest{Session: w.session, Inode: w.mustStat("/d/open").GetInode()}))
		time.Sleep(expiryAge)
		w.wantThere(false, young...)
		w.wantThere(true, append(spared, "/d/link", "/d/sub")...)
		w.wantStopped()
	}, lastingSessions, func(c *Config) { c.AuditLog = log })
	if lines := strings.Join(audited(t, log), "\n"); !strings.Contains(lines, "1000 remove /d/sub/old") || strings.Count(lines, "remove /d/open") != 1 {
		t.Errorf("the audit log has\n%s", lines)
	}
}

// A confined caller has a trash too. A file stays while its trash cannot be used.
func TestExpiryUsesTheTrash(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const current = "/user/ann/.Trash/Current"
		w.check(w.client.SetSettings(w.ctx(), &dfsv1.SetSettingsRequest{Values: []*dfsv1.SetSettingsRequest_Value{{Name: "trash_interval", Value: "24h"}}}))
		w.place(1000, "/d/sub/f")
		w.setExpiry(&dfsv1.Caller{Uid: 1000, Within: []byte("/d")}, "/d", expiryAge)
		time.Sleep(expiryAge + expiryWait)
		w.wantThere(true, "/d/sub/f")
		w.wantStopped("cannot use the trash")

		w.place(1000, "/user/ann/profile", "/d/sub/g")
		time.Sleep(expiryWait)
		w.wantThere(false, "/d/sub/f")
		first := w.mustStat(current + "/d/sub/f")
		w.check(w.client.Open(w.ctx(), &dfsv1.OpenRequest{Session: w.session, Caller: &dfsv1.Caller{}, Ref: path(current + "/d/sub/f"), Read: true}))
		w.wantStopped()

		w.place(1000, "/d/sub/f")
		time.Sleep(expiryAge + expiryWait)
		w.wantThere(false, "/d/sub/f", "/d/sub/g")
		dir, err := w.client.Summary(w.ctx(), &dfsv1.SummaryRequest{Caller: &dfsv1.Caller{}, Ref: path(current)})
		if sub := w.mustStat(current + "/d/sub"); err != nil || dir.GetFiles() != 3 || sub.GetMode()&0o777 != 0o700 || sub.GetUid() != 1000 ||
			w.mustStat(current+"/d/sub/f").GetInode() != first.GetInode() {
			t.Errorf("the trash has %v, %v, in %v", dir, err, sub)
		}

		w.place(1000, "/d/kept")
		w.move("/d", current+"/removed")
		time.Sleep(expiryAge + expiryWait)
		w.wantThere(true, current+"/removed/kept")
		w.wantStopped()
	}, lastingSessions)
}

func TestExpiryPauses(t *testing.T) {
	var ahead atomic.Int64
	inBubble(t, func(t *testing.T, w *world) {
		ann, key := &dfsv1.Caller{Uid: 1000}, w.makeKey(1000, 24*time.Hour)
		w.place(1000, "/given/f", "/keyed/f", "/slow/f")
		w.setExpiry(&dfsv1.Caller{}, "/given", expiryAge)
		w.setExpiry(&dfsv1.Caller{Key: key}, "/keyed", expiryAge)
		w.setExpiry(ann, "/slow", time.Hour)
		w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path("/given"), Uid: new(uint32(1001))}))
		w.check(w.client.RemoveKey(w.ctx(), &dfsv1.RemoveKeyRequest{Caller: ann, Id: key}))
		time.Sleep(expiryAge + expiryWait)
		w.wantStopped("owner has changed", "was removed")

		ahead.Store(int64(2 * time.Hour))
		time.Sleep(expiryWait)
		w.check(w.client.CloseSession(w.ctx(), &dfsv1.CloseSessionRequest{Session: w.session}))
		w.restart(false)
		time.Sleep(expiryWait)
		w.open()
		w.wantThere(true, "/given/f", "/keyed/f", "/slow/f")
		w.wantStopped("owner has changed", "was removed", "clock has jumped")

		for _, dir := range []string{"/given", "/keyed", "/slow"} {
			w.check(w.client.SetExpiry(w.ctx(), &dfsv1.SetExpiryRequest{Header: w.header(), Ref: path(dir), Resume: true}))
		}
		time.Sleep(expiryWait)
		w.wantThere(true, "/given/f", "/keyed/f")
		w.wantThere(false, "/slow/f")
	}, lastingSessions, func(c *Config) { c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } })
}

func TestExpiryRefusals(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.place(1000, "/d/f")
		good, newer := &dfsv1.ExpiryClause{AgeNs: 1e9}, &dfsv1.ExpiryClause{AgeNs: 1e9}
		newer.ProtoReflect().SetUnknown([]byte{0x78, 1})
		for _, c := range []struct {
			dir, home string
			clause    *dfsv1.ExpiryClause
			want      error
		}{
			{"/d", "ann", &dfsv1.ExpiryClause{}, dfserr.ErrInvalid},
			{"/d", "ann", &dfsv1.ExpiryClause{AgeNs: -1e9}, dfserr.ErrInvalid},
			{"/d", "ann", newer, dfserr.ErrUnsupported},
			{"/d", "..", good, dfserr.ErrInvalid},
			{"/d/f", "ann", good, dfserr.ErrNotDir},
		} {
			r := &dfsv1.SetExpiryRequest{Header: w.header(), Ref: path(c.dir), Home: []byte(c.home), Clauses: []*dfsv1.ExpiryClause{c.clause}}
			if _, err := w.client.SetExpiry(w.ctx(), r); !errors.Is(err, c.want) {
				t.Errorf("%v: %v, want %v", r, err, c.want)
			}
		}
		past := &dfsv1.Ref{Inode: w.mustStat("/d").GetInode(), Snapshot: 5}
		_, err := w.client.SetExpiry(w.ctx(), &dfsv1.SetExpiryRequest{Header: w.header(), Ref: past, Home: []byte("ann"), Clauses: []*dfsv1.ExpiryClause{good}})
		wantErr(t, "a directory in a snapshot", err, dfserr.ErrReadOnly)
	})
}

func (w *world) wantExpiryFailure(dir, want string) {
	w.t.Helper()
	r, err := w.client.ListExpiry(w.ctx(), &dfsv1.ListExpiryRequest{Caller: &dfsv1.Caller{}, Ref: path(dir)})
	if err != nil || len(r.GetRules()) != 1 || !strings.HasPrefix(r.GetRules()[0].GetFailure(), want) {
		w.t.Errorf("the rule is %v, %v; want the failure %q", r, err, want)
	}
}

func TestExpiryGoesOnAfterARefusedFile(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const current = "/user/ann/.Trash/Current"
		w.set("trash_interval=24h")
		big, small := []string{"/d/a/deep/big", "/d/b/big", "/d/c/big"}, []string{"/d/b/a", "/d/b/small", "/d/z/small"}
		w.place(1000, slices.Concat(big, small, []string{"/user/ann/profile"})...)
		for i, p := range big {
			w.check(w.client.WriteInline(w.ctx(), &dfsv1.WriteInlineRequest{Header: w.header(), Inode: w.mustStat(p).GetInode(), Data: make([]byte, 1000-100*min(i, 1))}))
		}
		w.check(w.client.SetQuota(w.ctx(), &dfsv1.SetQuotaRequest{Caller: &dfsv1.Caller{}, Ref: path("/user/ann"), Limits: &dfsv1.QuotaLimits{Space: new(int64(100))}}))
		w.setExpiry(&dfsv1.Caller{Uid: 1000}, "/d", expiryAge)
		time.Sleep(expiryAge + expiryWait)
		w.wantThere(true, append(big, current+"/d/b/small")...)
		w.wantThere(false, append(small, current+"/d/a", current+"/d/c")...)
		w.wantStopped("cannot remove 3 files: The DiskSpace quota")
	}, lastingSessions)
}

// All names of a file go in one pass, and a name outside the rule sees a new version.
func TestExpiryOfHardLinks(t *testing.T) {
	for interval, links := range map[string]uint32{"0": 1, "24h": 7} {
		inBubble(t, func(t *testing.T, w *world) {
			w.set("trash_interval=" + interval)
			names := []string{"/d/1/a", "/d/1/b", "/d/2/a", "/d/3/a", "/d/4/a", "/d/5/a"}
			w.place(0, "/outside", "/d/1/f", "/d/2/f", "/d/3/f", "/d/4/f", "/d/5/f")
			for _, p := range names {
				w.check(w.client.Link(w.ctx(), &dfsv1.LinkRequest{Header: w.header(), Target: path("/outside"), Parent: path(gopath.Dir(p)), Name: []byte(gopath.Base(p))}))
			}
			before := w.mustStat("/outside")
			time.Sleep(expiryAge)
			w.setExpiry(&dfsv1.Caller{}, "/d", expiryAge)
			time.Sleep(expiryWait)
			w.wantThere(false, names...)
			if after := w.mustStat("/outside"); after.GetNlink() != links || after.GetCtimeNs() != before.GetCtimeNs() || after.GetVersion() <= before.GetVersion() {
				t.Errorf("the file was %v, and is %v", before, after)
			}
			unchanged := &dfsv1.Condition{Kind: dfsv1.Condition_UNCHANGED, Ref: path("/outside"), Inode: before.GetInode(), Version: before.GetVersion()}
			_, err := w.client.Batch(w.ctx(), &dfsv1.BatchRequest{Header: w.header(), Conditions: []*dfsv1.Condition{unchanged}})
			wantErr(t, "a condition on the old version", err, dfserr.ErrConflict)
		}, lastingSessions)
	}
}

func TestExpiryCountsWhatItMayNotDelete(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.place(1000, "/d/f")
		w.place(0, "/d/roots/f", "/d/roots/g", "/d/closed/f")
		w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path("/d/closed"), Mode: new(uint32(0o700))}))
		w.setExpiry(&dfsv1.Caller{Uid: 1000}, "/d", expiryAge)
		time.Sleep(expiryAge + expiryWait)
		w.wantThere(false, "/d/f")
		w.wantExpiryFailure("/d", "its user may not delete 2 old files or list 1 directory")
		w.wantStopped()
	}, lastingSessions)
}

// An upload stayed for good unless its user returned to the bucket.
func TestAbandonedUploadsAreRemoved(t *testing.T) {
	var ahead atomic.Int64
	inBubble(t, func(t *testing.T, w *world) {
		id := func(n int) string { return fmt.Sprintf("/%032x-0", n) }
		const own = "/b/.s3-uploads-1000"
		abandoned, used, open := own+id(1), own+id(2), own+id(3)
		others := []string{own + "/notes", "/b/.s3-uploads-1001" + id(4), "/b" + id(5)}
		for _, dir := range append([]string{abandoned, used, open}, others...) {
			if w.place(1000, dir+"/data"); dir != open {
				w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path(dir), Mode: new(uint32(0o700))}))
			}
		}
		w.check(w.client.CloseSession(w.ctx(), &dfsv1.CloseSessionRequest{Session: w.session}))
		w.check(nil, w.m.Close())
		ahead.Store(int64(8 * 24 * time.Hour))
		w.start()
		w.m.group.Clocks.SetDowntime(nil) // as if it had run for those days
		w.open()
		time.Sleep(7 * time.Minute)
		w.wantThere(true, abandoned)
		w.place(1000, used+"/part-00001")
		time.Sleep(6 * time.Minute)
		w.wantThere(false, abandoned)
		w.wantThere(true, append(others, used, open)...)
	}, func(c *Config) {
		c.SessionTTL, c.uploadSearchEvery = 24*time.Hour, 6*time.Minute
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
}
