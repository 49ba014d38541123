package web

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"strconv"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/wording"
)

// browse renders the page of the file or directory at a path.
func (q *request) browse(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	info, err := q.FS.Peek(ctx, p, false)
	if err != nil && !frontend.IsUnavailable(err) {
		if link, none := q.FS.Peek(ctx, p, true); none == nil { // a symbolic link that cannot be followed
			_, why := q.explain(err)
			q.file(ctx, p, link, "The link cannot be followed. "+why)
			return
		}
	}
	switch {
	case err != nil:
		q.fail(p, err)
	case info.IsDir():
		q.directory(ctx, p, info, http.StatusOK, "")
	default:
		q.file(ctx, p, info, "")
	}
}

// directory is the data of a directory's page.
type directory struct {
	view
	Crumbs               []crumb
	Entries              []entry
	Rights               permissions
	History              history
	Actions              actions
	Limits               []limit
	Expiry               *expiryRule
	Policy               *policyView
	Trash                string // URL, or empty
	Self                 string // URL
	First, Next          string // URLs of other pages, or empty
	Searched             int64  // names scanned before the search paused; 0 if it has not
	Upload, Mkdir, Usage string // URLs; the first two are empty for a read-only user
	Done, Alert          string // outcome of a change
	Unlisted             string // why there are no entries
	Command              string

	Orders                             []orderChoice
	NameHeader, SizeHeader, TimeHeader columnHeader
}

// entry is a directory entry.
type entry struct {
	crumb
	client.Attr
	Kind         string // "directory", "file", "link" or "other"
	Owner, Group string
	Permissions  string
	Download     string
	Sums         *client.Summary // of a directory; nil if it has none
}

// directory renders a page of a directory's entries. alert says why a change has failed.
func (q *request) directory(ctx context.Context, p string, info *client.FileInfo, status int, alert string) {
	query := q.r.URL.Query()
	v, err := parseView(query)
	if err != nil {
		q.fail(p, err)
		return
	}
	self := q.link("/files", p)
	page := directory{
		view: v, Crumbs: q.crumbs("/files", p), Self: self, Rights: q.permissions(&info.Attr), Usage: q.link("/usage", p),
		Alert: alert, History: q.historyOf(ctx, p, info), Command: "dfs ls " + wording.QuoteOperand(p),
		Orders: orderChoices(), NameHeader: v.header(self, "Name", byName), SizeHeader: v.header(self, "Size", "-size"),
		TimeHeader: v.header(self, "Modified", "-time"),
	}
	page.Actions, page.Trash = q.actionsFor(p, info, page.History), q.trashLink()
	if !client.InSnapshot(info.Attr.Inode) {
		page.Expiry, page.Policy = q.expiryOf(ctx, p), q.policyOf(ctx, p, info)
		if page.Limits = q.tightestLimits(ctx, p); !q.ReadOnly {
			page.Upload, page.Mkdir = q.link("/upload", p), q.link("/mkdir", p)
		}
	}
	if page.Done = outcomes[query.Get("done")]; page.Done != "" {
		page.Done += restoreNotes(totalsIn(query))
	}
	if n, _ := strconv.ParseInt(query.Get("stored"), 10, 64); n > 0 {
		page.Done = "Stored " + count(n, "file") + "."
	}
	found, err := q.d.lister.list(ctx, q.FS, p, v)
	switch refused, overLimit := errors.AsType[userError](err); {
	case err == nil:
		for _, e := range found.entries {
			row := q.entry(child(p, e.name), e.name, e.attr)
			row.Sums = e.sums
			page.Entries = append(page.Entries, row)
		}
		if page.Searched = found.searched; found.next.name != "" {
			page.Next = v.link(self, found.next)
		}
	case errors.Is(err, client.ErrPermission): // still show the page: its permissions explain why, and uploads may work
		page.Unlisted = "You do not have permission to list this directory."
		if alert == "" && page.Done == "" {
			status = http.StatusForbidden
		}
	case alert != "":
		_, page.Unlisted = q.explain(err)
	case overLimit: // the page's form offers another order
		status, page.Unlisted = refused.status, refused.why
	default:
		q.fail(p, err)
		return
	}
	if v.after.name != "" {
		page.First = v.link(self, sortKey{})
	}
	q.d.render(q.w, status, "directory", q.frame("files", text(p), page))
}

func (q *request) entry(p, name string, a client.Attr) entry {
	names := q.d.cfg.Names
	e := entry{
		crumb: crumb{name, q.link("/files", p)}, Attr: a, Kind: "other", Owner: names.User(a.UID),
		Group: names.Group(a.GID), Permissions: wording.Permissions(a.Mode),
	}
	if a.ACL != "" || a.DefaultACL != "" {
		e.Permissions += "+"
	}
	switch a.Mode.Type() {
	case 0:
		e.Kind, e.Download = "file", q.link("/download", p)
	case fs.ModeDir:
		e.Kind = "directory"
	case fs.ModeSymlink:
		e.Kind = "link"
	}
	return e
}
