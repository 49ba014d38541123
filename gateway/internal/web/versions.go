package web

import (
	"context"
	"net/http"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/wording"
)

// versions is the data of the page that lists what a path was in each snapshot. The path need not
// exist any more.
type versions struct {
	Hiding   string // the real entries that hide snapshots, if any
	Crumbs   []crumb
	Live     string // URL; empty if the path is gone
	Dirs     bool   // the path is, or was last, a directory
	Rows     []version
	Cut      string // why older versions are missing
	Command  string
	Rules    []client.SnapshotRule // the directory's own schedules
	Retained int64                 // by its own snapshots
}

// version is a row of that page. Its Name is that of the snapshot.
type version struct {
	entry
	Snapshot client.Snapshot
	By       string
	Restore  string // URL; empty for a read-only user
}

func (q *request) versions(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	page := versions{Crumbs: q.crumbs("/files", p), Command: "dfs undelete " + wording.QuoteOperand(p)}
	live, err := q.FS.Peek(ctx, p, true)
	if err == nil {
		page.Live, page.Dirs = q.link("/files", p), live.IsDir()
	}
	for v, err := range q.FS.Versions(ctx, p, time.Time{}) {
		if err != nil && len(page.Rows) == 0 {
			q.fail(p, err)
			return
		}
		if err != nil {
			_, page.Cut = q.explain(err)
			break
		}
		row := version{q.entry(v.Path, v.Snapshot.Name, v.Info.Attr), v.Snapshot, q.d.cfg.Names.User(v.Snapshot.Creator), q.restoreLink(v.Path)}
		if v.Snapshot.Every > 0 {
			row.By = "every " + wording.Interval(v.Snapshot.Every)
		}
		if v.Snapshot.History {
			row.By = "history"
		}
		page.Rows = append(page.Rows, row)
	}
	if hiding, _ := q.FS.Admin().ShadowingEntries(ctx, p); len(hiding) > 0 { // Versions has met any error
		page.Hiding = text(strings.Join(hiding, ", "))
	}
	switch {
	case page.Live == "":
		page.Dirs = len(page.Rows) > 0 && page.Rows[0].Kind == "directory"
	case page.Dirs:
		page.Command = "dfs snapshot ls " + wording.QuoteOperand(p)
		all, about, _ := q.FS.Snapshots(ctx, p) // Versions has met any error
		page.Rules = about.Rules
		for _, s := range all {
			if !s.Inherited {
				page.Retained += s.Retained
			}
		}
	default:
		page.Command = ""
	}
	q.d.render(q.w, http.StatusOK, "versions", q.frame("files", "Snapshots of "+text(p), page))
}

// history is what the page of a file or directory says about snapshots and the trash.
type history struct {
	Versions string // URL of the versions of the live path
	Snapshot string // the name of the snapshot that the page shows, if any
	Command  string // restores that version
	Trashed  bool
	Until    string // the trash keeps it at least until then; empty if it does not expire
	Restore  string // URL; empty for a read-only user
}

func (q *request) historyOf(ctx context.Context, p string, info *client.FileInfo) history {
	if !client.InSnapshot(info.Attr.Inode) {
		h := history{Versions: q.link("/snapshots", p)}
		if checkpoint, _, ok := q.inTrash(p); ok {
			kept, _ := q.FS.Admin().TrashInterval(ctx) // the page is of use without the time
			h.Trashed, h.Until, h.Restore = true, keptUntil(checkpoint, kept), q.restoreLink(p)
		}
		return h
	}
	in, ok, err := q.FS.LocateSnapshot(ctx, p)
	if !ok || err != nil { // the list of snapshots, or a symbolic link into one
		return history{}
	}
	return history{
		Versions: q.link("/snapshots", in.Live()), Snapshot: in.Name, Command: "dfs snapshot restore -f " + wording.QuoteOperand(p), Restore: q.restoreLink(p),
	}
}

// restoreLink returns the URL of the form that restores a path, or "" for a read-only user.
func (q *request) restoreLink(p string) string {
	if q.ReadOnly {
		return ""
	}
	return q.link("/restore", p)
}

// namesSnapshot reports whether a path, which need not exist, leads through a list of snapshots.
func (q *request) namesSnapshot(p string) bool {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	_, ok, err := q.FS.LocateSnapshot(ctx, p)
	return ok && err == nil
}
