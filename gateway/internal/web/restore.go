package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/onclient/trashcan"
)

// maxConcurrentRestores bounds the restores from snapshots. They may copy files through the
// gateway, with buffers that the Scheduler does not count.
const maxConcurrentRestores = 2

// restorable is an entry of a snapshot or of the user's trash.
type restorable struct {
	Snapshot string // its name; empty for the trash

	path, origin string // without symbolic links above them
	info         *client.FileInfo
	trashed      *trashed // nil for a snapshot
}

// MadeByTrash reports whether the entry is one of the trash's own directories.
func (r restorable) MadeByTrash() bool { return r.trashed != nil && r.trashed.maker == byTrash }

// MaybeByTrash reports whether the entry is not known to be one that the user has deleted.
func (r restorable) MaybeByTrash() bool { return r.trashed != nil && r.trashed.maker != byUser }

// restoreForm is the data of the page that restores an entry.
type restoreForm struct {
	form
	restorable
	To       destination
	Exposure exposure // the zero value for a snapshot
	Blocked  string   // why it cannot go there
	Merges   bool     // a snapshot's directory goes into one that exists
	Confirm  string   // the URL to which the form is posted
	Proposal string   // the value of the input field for another path
	Warnings restoreWarnings
	Done     string // the outcome, if the restore has finished with warnings
	Result   string // the URL of the directory that it has changed
}

// maxRestoreWarnings bounds the warnings on a page.
const maxRestoreWarnings = 50

// restoreWarnings has what a restore from a snapshot has reported about single paths.
type restoreWarnings struct {
	Lines []string
	More  int64 // the number of those that did not fit
}

func (w *restoreWarnings) add(path, what string) {
	if len(w.Lines) == maxRestoreWarnings {
		w.More++
		return
	}
	w.Lines = append(w.Lines, text(path)+": "+what+".")
}

func (q *request) restore(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	from, err := q.restorableAt(ctx, p)
	if err != nil {
		q.fail(p, err)
		return
	}
	page := restoreForm{form: q.formAbout(ctx, "/restore", p, from.info), restorable: from}
	to := cmp.Or(q.r.URL.Query().Get("to"), from.origin)
	if page.Confirm = page.Action + "?to=" + url.QueryEscape(to); text(to) == to {
		page.Proposal = to
	}
	if page.To, err = q.restoreTarget(ctx, to, from); err == nil && from.trashed != nil {
		page.Exposure, err = q.exposureIn(ctx, path.Dir(page.To.Path), from.trashed)
	}
	if err != nil {
		page.status, page.Blocked = q.explain(err)
	} else if page.Merges = from.Snapshot != "" && from.info.IsDir() && page.To.old != nil && page.To.old.IsDir(); page.Merges {
		page.To.Replace = fingerprint(page.To.old)
	}
	if q.r.Method == http.MethodPost && err == nil {
		var totals client.RestoreTotals
		if from.Snapshot == "" {
			err = q.restoreFromTrash(ctx, from, page.To, page.Exposure)
		} else {
			totals, err = q.restoreFromSnapshot(from, page.To, page.Merges, &page.Warnings)
		}
		dir := page.To.Path
		if !from.info.IsDir() {
			dir = path.Dir(dir)
		}
		switch {
		case err != nil:
			q.alert(&page.form, "restored", err)
		case len(page.Warnings.Lines) > 0: // A redirect cannot carry them; see outcomes.
			page.Done, page.Result = outcomes["restored"]+restoreNotes(totals), q.link("/files", dir)
		default:
			q.done(dir, fmt.Sprintf("restored&kept=%d&incomplete=%d", totals.Kept, totals.Incomplete))
			return
		}
	}
	q.d.render(q.w, page.status, "restore", q.frame("files", "Restore "+text(p), page))
}

// totalsIn returns the totals that the redirect after a restore has put into a URL.
func totalsIn(query url.Values) (totals client.RestoreTotals) {
	totals.Kept, _ = strconv.ParseInt(query.Get("kept"), 10, 64) // a missing one is 0
	totals.Incomplete, _ = strconv.ParseInt(query.Get("incomplete"), 10, 64)
	return totals
}

// restoreNotes returns the sentences that follow the message about a finished restore.
func restoreNotes(totals client.RestoreTotals) (notes string) {
	if n := totals.Kept; n > 0 {
		notes += " It kept " + count(n, "existing file") + "."
	}
	if n := totals.Incomplete; n > 0 {
		notes += " Only root could restore the owner, group or attributes of " + count(n, "file") + "."
	}
	return notes
}

func (q *request) restorableAt(ctx context.Context, p string) (r restorable, err error) {
	if q.ReadOnly {
		return r, errReadOnly
	}
	if r.path, err = trashcan.RealParents(ctx, q.FS, p); err != nil {
		return r, err
	}
	if r.info, err = q.FS.Peek(ctx, r.path, true); err != nil {
		return r, err
	}
	if client.InSnapshot(r.info.Attr.Inode) {
		if in, ok, err := q.FS.LocateSnapshot(ctx, r.path); ok || err != nil {
			r.Snapshot, r.origin = in.Name, in.Live()
			return r, err
		}
	} else if checkpoint, rest, ok := q.inTrash(r.path); ok {
		if r.trashed, err = q.trashedAt(ctx, checkpoint, rest); err == nil {
			r.origin, err = q.originOf(ctx, r.trashed)
		}
		return r, err
	}
	return r, badRequest("This path is neither in a snapshot nor in your trash.")
}

// restoreTarget checks the path to which an entry is restored. It refuses one that a symbolic link
// leads elsewhere, because whoever can replace a directory could otherwise choose the place.
func (q *request) restoreTarget(ctx context.Context, to string, from restorable) (destination, error) {
	unusable := destination{Path: to}
	if !path.IsAbs(to) {
		return unusable, badRequest("The path must begin with a slash.")
	}
	for name := range strings.FieldsFuncSeq(to, func(r rune) bool { return r == '/' }) {
		if err := checkName(name); err != nil {
			return unusable, err
		}
	}
	if to = path.Clean(to); !within(to, q.Path) {
		return unusable, q.errOutside()
	}
	switch resolved, err := trashcan.RealParents(ctx, q.FS, to); {
	case err != nil:
		return unusable, err
	case resolved != to:
		return unusable, userError{http.StatusConflict, "A symbolic link leads this path to “" + text(resolved) + "”. To restore it there, enter that path."}
	}
	return q.destinationOf(ctx, to, from.info)
}

// restoreFromTrash moves an entry back. It creates missing directories as private ones, because
// their old modes are unknown and may have been what protected the entry.
func (q *request) restoreFromTrash(ctx context.Context, from restorable, to destination, x exposure) error {
	err := q.parseFormAbout(from.info)
	if err == nil && x.Missing {
		if err = q.FS.MkdirAll(ctx, x.Dir, 0o700); err == nil { // another user may have been faster
			x, err = q.exposureIn(ctx, x.Dir, from.trashed)
		}
	}
	switch {
	case err != nil:
		return err
	case x.Missing, x.Access != "" && x.Access != q.r.PostForm.Get("access"):
		return userError{http.StatusConflict, "The destination's directory has changed since the previous page was shown. Check it again."}
	}
	if err := q.move(ctx, from.path, from.info, to); err != nil {
		return err
	}
	q.removeEmptied(ctx, from.trashed.dir)
	return nil
}

// restoreFromSnapshot restores as much of an entry as it can. It does not check the source's
// fingerprint, because each gateway numbers the inodes of snapshots by itself.
func (q *request) restoreFromSnapshot(from restorable, to destination, merges bool, warnings *restoreWarnings) (totals client.RestoreTotals, err error) {
	if err := q.parseForm(); err != nil {
		return totals, err
	}
	replace := to.old != nil && q.r.PostForm.Has("replace")
	if replace || !merges {
		if err := q.checkConfirmed(to); err != nil {
			return totals, err
		}
	}
	select {
	case q.d.restores <- struct{}{}:
		defer func() { <-q.d.restores }()
	default:
		return totals, userError{http.StatusTooManyRequests, "The gateway is busy with other restores. Try again in a moment."}
	}
	ctx, cancel := context.WithTimeout(q.r.Context(), treeTimeout)
	defer cancel()
	dst := to.Path
	if dst == from.origin {
		dst = "" // this also restores the missing directories above it
	}
	var skipped error
	o := client.RestoreOptions{Replace: replace, NotRestored: warnings.add}
	o.Reopened = func(path string) {
		warnings.add(path, "more users can read it than before, because it has the snapshot's permissions again")
	}
	o.Failed = func(err error) error {
		if !errors.Is(err, client.ErrPermission) && !errors.Is(err, client.ErrIsDir) || errors.Is(err, client.ErrNoAccess) {
			return err // the other entries would probably fail too
		}
		skipped = cmp.Or(skipped, err)
		return nil
	}
	totals, err = q.FS.Restore(ctx, from.path, dst, o)
	switch {
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		err = userError{http.StatusGatewayTimeout, "The restore has stopped after " + span(treeTimeout) + ". Repeat it to continue with the missing files, or run 'dfs snapshot restore'."}
	case err == nil && skipped != nil:
		status, _ := q.explain(skipped)
		err = userError{status, "The restore has left out at least one entry: " + text(skipped.Error()) + "."}
	}
	if err != nil && from.info.IsDir() {
		err = partial{err}
	}
	return totals, err
}
