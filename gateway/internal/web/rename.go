package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"path"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// destination is the path that a rename or a restore gives to an entry.
type destination struct {
	Path     string
	Occupant string // describes what is there; empty if the path is free
	// Replace is the occupant's fingerprint, with which a form confirms its replacement. It is
	// empty if the occupant cannot be replaced.
	Replace string

	old *client.FileInfo // the occupant, or nil
}

// destinationOf looks at the path to which source is going. Only a regular file replaces another:
// a link could otherwise replace its own target.
func (q *request) destinationOf(ctx context.Context, to string, source *client.FileInfo) (destination, error) {
	old, err := q.FS.Peek(ctx, to, true)
	if errors.Is(err, client.ErrNotExist) {
		return destination{Path: to}, nil
	} else if err != nil {
		return destination{Path: to}, err
	}
	d := destination{Path: to, Occupant: q.describe(ctx, to, old), old: old}
	if old.Mode().IsRegular() && source.Mode().IsRegular() && old.Attr.Inode != source.Attr.Inode {
		d.Replace = fingerprint(old)
	}
	return d, nil
}

// checkConfirmed returns an error unless the destination is free, or the form confirms the
// replacement of its occupant as that is now.
func (q *request) checkConfirmed(to destination) error {
	switch confirmed := q.r.PostForm.Get("replace"); {
	case to.old == nil, to.Replace != "" && confirmed == to.Replace:
		return nil
	case confirmed != "" && to.Replace != "":
		return userError{http.StatusConflict, "What it would replace has changed since the previous page was shown. Check it again."}
	}
	return client.ErrExist
}

// move renames an entry. It replaces only what the form has confirmed.
func (q *request) move(ctx context.Context, p string, info *client.FileInfo, to destination) error {
	if err := q.checkConfirmed(to); err != nil {
		return err
	}
	if to.old == nil {
		return q.FS.RenameNoReplace(ctx, p, to.Path)
	}
	var b client.Batch
	b.If(client.Unchanged(p, info), client.Unchanged(to.Path, to.old))
	b.Rename(p, to.Path)
	return q.FS.Commit(ctx, &b)
}

// renameForm is the data of the page that renames an entry within its directory.
type renameForm struct {
	form
	Name    string // the value of the input field
	To      destination
	Confirm string // the URL to which the confirmation of a replacement is posted
}

func (q *request) rename(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	info, err := q.changeable(ctx, p)
	if err != nil {
		q.fail(p, err)
		return
	}
	page, name := renameForm{form: q.formAbout(ctx, "/rename", p, info)}, path.Base(p)
	if q.r.Method == http.MethodPost {
		if page.To, err = q.renameAsAsked(ctx, p, info); err == nil {
			q.done(path.Dir(p), "renamed")
			return
		}
		q.alert(&page.form, "renamed", err)
		name = q.r.Form.Get("name")
		page.Confirm = page.Action + "?name=" + url.QueryEscape(name) // a field would not keep every byte
	}
	if text(name) == name {
		page.Name = name
	}
	q.d.render(q.w, page.status, "rename", q.frame("files", "Rename "+text(p), page))
}

func (q *request) renameAsAsked(ctx context.Context, p string, info *client.FileInfo) (destination, error) {
	if err := q.parseFormAbout(info); err != nil {
		return destination{}, err
	}
	name := q.r.Form.Get("name")
	if err := checkName(name); err != nil {
		return destination{}, err
	}
	if name == path.Base(p) {
		return destination{}, badRequest("It has this name already.")
	}
	to, err := q.destinationOf(ctx, child(path.Dir(p), name), info)
	if err != nil {
		return destination{}, err
	}
	return to, q.move(ctx, p, info, to)
}
