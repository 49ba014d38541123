package web

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"strconv"

	"dfs/client"
	"dfs/gateway/door"
	"dfs/internal/dfs"
	"dfs/internal/quote"
	"dfs/internal/wording"
)

// namesAtATime is how many names a page of a directory has.
const namesAtATime = 200

// browse answers with the page of whatever has a path.
func (q *request) browse(p string) {
	ctx, cancel := door.Quick(q.r.Context())
	defer cancel()
	info, err := q.FS.Peek(ctx, p, false)
	if err != nil && !door.Away(err) {
		if link, none := q.FS.Peek(ctx, p, true); none == nil { // a symbolic link that leads nowhere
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

// directory is the page of one.
type directory struct {
	Crumbs               []crumb
	Entries              []entry
	Rights               rights
	Self                 string // its address
	First, Next          string // addresses of other pages; empty: there is none
	From                 string // the name at which the user wants to begin
	Upload, Mkdir, Usage string // addresses; the first two are empty for a user who only reads
	Done, Alert          string // what has come of a change
	Unlisted             string // why there are no entries
	Command              string
}

// entry is a name in a directory.
type entry struct {
	crumb
	client.Attr
	Kind         string // "directory", "file", "link" or "other"
	Owner, Group string
	Permissions  string
	Download     string
}

// directory answers with a page of a directory's names. alert says why a change has failed.
func (q *request) directory(ctx context.Context, p string, info *client.FileInfo, status int, alert string) {
	query := q.r.URL.Query()
	page := directory{
		Crumbs: q.crumbs("/files", p), Self: q.link("/files", p), Rights: q.rights(&info.Attr),
		From: query.Get("from"), Usage: q.link("/usage", p), Alert: alert, Command: "dfs ls " + quote.Operand(p),
	}
	if !q.ReadOnly {
		page.Upload, page.Mkdir = q.link("/upload", p), q.link("/mkdir", p)
	}
	if n, _ := strconv.ParseInt(query.Get("stored"), 10, 64); n > 0 {
		page.Done = "Stored " + count(n, "file") + "."
	}
	after := query.Get("after")
	var found []*client.FileInfo
	if checkName(page.From) == nil {
		if info, err := q.FS.Peek(ctx, child(p, page.From), true); err == nil {
			found = append(found, info)
		}
	}
	if page.From != "" {
		after = page.From
	}
	err := q.FS.ReadDirFunc(ctx, p, after[:min(len(after), dfs.NameMax)], func(info *client.FileInfo) error {
		if len(found) == namesAtATime {
			page.Next = q.link("/files", p) + "?after=" + url.QueryEscape(found[len(found)-1].Name())
			return fs.SkipAll
		}
		found = append(found, info)
		return nil
	})
	switch {
	case errors.Is(err, client.ErrPermission): // its rights say why, and it may take uploads all the same
		found, page.Unlisted = nil, "You do not have the permission to list this directory."
		if alert == "" && page.Done == "" {
			status = http.StatusForbidden
		}
	case err != nil && alert == "":
		q.fail(p, err)
		return
	case err != nil:
		_, page.Unlisted = q.explain(err)
		found = nil
	}
	if after != "" {
		page.First = q.link("/files", p)
	}
	for _, info := range found {
		page.Entries = append(page.Entries, q.entry(child(p, info.Name()), info))
	}
	q.d.render(q.w, status, "directory", q.frame("files", text(p), page))
}

func (q *request) entry(p string, info *client.FileInfo) entry {
	a, names := info.Attr, q.d.cfg.Names
	e := entry{crumb: crumb{info.Name(), q.link("/files", p)}, Attr: a, Kind: "other", Owner: names.User(a.UID), Group: names.Group(a.GID), Permissions: wording.Permissions(a.Mode)}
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
