package web

import (
	"context"
	"errors"
	"net/http"
	"path"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/onclient/trashcan"
)

// deleteForm is the data of the page that deletes an entry, or moves it into the trash.
type deleteForm struct {
	form
	IsDir   bool
	ToTrash bool
	Kept    time.Duration // how long the trash keeps an entry at least
	NoTrash string        // why the entry cannot go into the trash, or empty
}

func (q *request) delete(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	info, err := q.changeable(ctx, p)
	var page deleteForm
	if err == nil {
		page.Kept, page.NoTrash, err = q.trashFor(ctx, p)
	}
	if err != nil {
		q.fail(p, err)
		return
	}
	page.form, page.IsDir = q.formAbout(ctx, "/delete", p, info), info.IsDir()
	page.ToTrash = page.NoTrash == "" && !q.r.URL.Query().Has("forever")
	if q.r.Method == http.MethodPost {
		// The form says what the user has agreed to, so a trash that has been turned off since does
		// not turn a move into a deletion.
		outcome, done := "trashed", "deleted"
		switch err = q.parseFormAbout(info); {
		case err != nil:
		case q.r.PostForm.Get("how") == "forever":
			outcome, page.ToTrash, err = "deleted", false, q.deleteForGood(ctx, p, info)
		case page.NoTrash != "":
			done, err = "moved to the trash", userError{http.StatusConflict, page.NoTrash}
		default:
			done, err = "moved to the trash", q.moveToTrash(p)
		}
		if err == nil {
			q.done(path.Dir(p), outcome)
			return
		}
		q.alert(&page.form, done, err)
	}
	q.d.render(q.w, page.status, "delete", q.frame("files", "Delete "+text(p), page))
}

// trashFor returns the trash's interval, or why an entry cannot go into the trash.
func (q *request) trashFor(ctx context.Context, p string) (interval time.Duration, why string, err error) {
	if interval, err = q.FS.Admin().TrashInterval(ctx); err != nil || interval == 0 {
		return 0, "The cluster's trash is off.", err
	}
	resolved, err := trashcan.RealParents(ctx, q.FS, p)
	switch root := q.trashRoot(); {
	case !within(root, q.Path):
		why = trashOutOfReach
	case within(resolved, root):
		why = "It is part of your trash."
	case within(root, resolved):
		why = "It contains your trash."
	}
	return interval, why, err
}

func (q *request) moveToTrash(p string) error {
	ctx, cancel := context.WithTimeout(q.r.Context(), treeTimeout) // The whole tree is checked.
	defer cancel()
	can := trashcan.Can{FS: q.FS, Root: q.trashRoot(), UID: q.User.UID, Names: q.d.cfg.Names, Now: time.Now}
	to, err := can.Put(ctx, p)
	if refusal, ok := errors.AsType[trashcan.Refusal](err); ok {
		return userError{http.StatusConflict, sentence(string(refusal))}
	}
	if err == nil && to == "" { // a symbolic link above it has been redirected into the trash
		return errChanged
	}
	return err
}

// deleteForGood deletes an entry if it is as the form has described it. For a directory that covers
// only its own entries, and not those further down.
func (q *request) deleteForGood(ctx context.Context, p string, info *client.FileInfo) error {
	if q.r.PostForm.Get("seen") != fingerprint(info) {
		return errChanged
	}
	if !info.IsDir() {
		var b client.Batch
		b.If(client.Unchanged(p, info))
		b.Remove(p)
		return q.FS.Commit(ctx, &b)
	}
	ctx, cancel := context.WithTimeout(q.r.Context(), treeTimeout)
	defer cancel()
	if err := q.FS.RemoveAll(ctx, p); err != nil {
		return partial{err}
	}
	return nil
}
