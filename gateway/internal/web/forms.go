package web

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/wording"
)

// What the forms that rename, delete and restore have in common. A GET shows the form, a POST makes
// the change, and a refused POST shows the form again with the present state. Each form carries a
// fingerprint of what it has described, so that an old page never acts on another file.

// treeTimeout bounds the deletion or restore of a tree. Repeating the request continues the work.
const treeTimeout = 5 * time.Minute

var (
	errReadOnly = userError{http.StatusForbidden, "You have read-only access."}
	errChanged  = userError{http.StatusConflict, "It has changed since the previous page was shown. Check it again."}
)

// actions are the URLs of the forms that a file's or directory's page offers. They may be empty.
type actions struct{ Rename, Delete string }

func (q *request) actionsFor(p string, info *client.FileInfo, h history) actions {
	inSnapshot := h.Snapshot != "" || client.InSnapshot(info.Attr.Inode) && path.Base(p) == client.SnapshotDirName
	if q.ReadOnly || p == q.Path || inSnapshot {
		return actions{}
	}
	return actions{q.link("/rename", p), q.link("/delete", p)}
}

// form is the data that all forms about an entry show.
type form struct {
	Crumbs       []crumb
	What         string // describes the entry
	Seen         string // its fingerprint
	Action, Back string // URLs
	Alert        string // why the change has failed

	status int
}

func (q *request) formAbout(ctx context.Context, page, p string, info *client.FileInfo) form {
	return form{
		Crumbs: q.crumbs("/files", p), What: q.describe(ctx, p, info), Seen: fingerprint(info),
		Action: q.link(page, p), Back: q.link("/files", p), status: http.StatusOK,
	}
}

// describe says what an entry is, as in "a file of 3 B, modified …".
func (q *request) describe(ctx context.Context, p string, info *client.FileInfo) string {
	switch info.Type() {
	case 0:
		return "a file of " + wording.Size(info.Size()) + ", modified " + date(info.ModTime())
	case fs.ModeSymlink:
		return "a symbolic link to “" + text(info.Attr.Target) + "”"
	case fs.ModeDir:
		if s, exact, _ := q.FS.Sums(ctx, p); exact { // the form works without the totals
			return "a directory with " + wording.Size(s.Length) + " in " + count(s.Files, "file")
		}
		return "a directory"
	}
	return "a special file"
}

// fingerprint identifies an inode and its version. The gateway only ever compares it.
func fingerprint(info *client.FileInfo) string {
	return fmt.Sprintf("%d-%d", info.Attr.Inode, info.Attr.Version)
}

// changeable describes the entry that a form is about, without following a symbolic link.
func (q *request) changeable(ctx context.Context, p string) (*client.FileInfo, error) {
	switch {
	case q.ReadOnly:
		return nil, errReadOnly
	case p == q.Path:
		return nil, badRequest("The top directory cannot be renamed or deleted.")
	}
	info, err := q.FS.Peek(ctx, p, true)
	if err == nil && client.InSnapshot(info.Attr.Inode) {
		return nil, userError{http.StatusForbidden, "A snapshot is read-only."}
	}
	return info, err
}

// parseForm reads a form that holds no file.
func (q *request) parseForm() error {
	q.r.Body = http.MaxBytesReader(q.w, q.r.Body, fieldBytes)
	if q.r.ParseForm() != nil {
		return badRequest("The form is too large or malformed.")
	}
	return nil
}

// parseFormAbout is parseForm, and also checks that the form has described this inode. It may have
// been modified since.
func (q *request) parseFormAbout(info *client.FileInfo) error {
	if err := q.parseForm(); err != nil {
		return err
	}
	if inode, _, _ := strings.Cut(fingerprint(info), "-"); !strings.HasPrefix(q.r.PostForm.Get("seen"), inode+"-") {
		return errChanged
	}
	return nil
}

// partial wraps the error of a change of several steps, of which some may have taken effect.
type partial struct{ error }

func (p partial) Unwrap() error { return p.error }

// explainChange is explain for the error of a change.
func (q *request) explainChange(err error) (status int, why string) {
	if frontend.KeyEnded(q.r.Context()) {
		return http.StatusForbidden, "Your sign-in or its key has expired or was revoked."
	}
	return q.explain(err)
}

// alert puts a failure into a form. done is the past participle of the change.
func (q *request) alert(f *form, done string, err error) {
	what := "It was not " + done + "."
	if _, ok := err.(partial); ok {
		what = "Parts of it may have been " + done + "."
	} else if outcomeUnknown(err) {
		what = "It may not have been " + done + "."
	}
	status, why := q.explainChange(err)
	f.status, f.Alert = status, what+" "+why
}

// done sends the browser to a directory's page, which reports a change. outcome is a key of
// outcomes, which more parameters may follow.
func (q *request) done(dir, outcome string) { q.redirect(q.link("/files", dir) + "?done=" + outcome) }

// outcomes has the messages about finished changes. A URL can only select one, so that no link can
// put its own words on a page.
var outcomes = map[string]string{
	"renamed": "Renamed.", "trashed": "Moved to the trash.", "deleted": "Deleted for good.", "restored": "Restored.", "revoked": "The key is revoked.",
}
