package web

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/trash"
)

// The page of the user's trash. trashed.go tells what its entries stand for.

const (
	trashRows = 500 // on the trash's page
	// trashEntries and trashDirs bound what the page reads, as does scanTime.
	trashEntries = 100_000
	trashDirs    = 2000

	trashOutOfReach = "Your sign-in is limited to a directory that excludes your trash."
)

func (q *request) trashRoot() string { return trash.Root(q.d.cfg.Names.User(q.User.UID)) }

// trashLink returns the URL of the trash's page, or "" if the sign-in cannot reach the trash.
func (q *request) trashLink() string {
	if !within(q.trashRoot(), q.Path) {
		return ""
	}
	return q.link("/trash", "")
}

// home returns the user's home directory.
func (q *request) home() string { return path.Dir(q.trashRoot()) }

func isCheckpoint(name string) bool {
	_, dated := trash.CheckpointTime(name)
	return dated || name == trash.Current
}

// inTrash splits a path below a checkpoint of the user's trash, or below Current.
func (q *request) inTrash(p string) (checkpoint, rest string, ok bool) {
	below, ok := strings.CutPrefix(p, q.trashRoot()+"/")
	checkpoint, rest, _ = strings.Cut(below, "/")
	return checkpoint, rest, ok && rest != "" && isCheckpoint(checkpoint)
}

// keptUntil returns the earliest time at which the leader deletes a checkpoint's entries. It is
// empty if the leader deletes nothing.
func keptUntil(checkpoint string, interval time.Duration) string {
	if interval == 0 {
		return ""
	}
	made, dated := trash.CheckpointTime(checkpoint)
	if !dated { // Current has yet to become a checkpoint
		made = time.Now()
	}
	return date(made.Add(interval))
}

// trashPage is the data of the page that lists what the user has deleted.
type trashPage struct {
	Interval time.Duration // 0 if the trash is off
	Rows     []trashRow
	Cut      string // why the list is incomplete
	Browse   string // URL; empty if the user has no trash
}

// trashRow is an entry of the trash. Its Name is the path from which it was removed.
type trashRow struct {
	entry
	Until   string
	Restore string // URL; empty for a read-only user
}

var errLargeTrash = userError{http.StatusOK, "The trash is too large to read, so recent entries may be missing too. Browse it to find them."}

func (q *request) trash(string) {
	root := q.trashRoot()
	if !within(root, q.Path) {
		q.refuse(http.StatusForbidden, trashOutOfReach)
		return
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	var page trashPage
	var checkpoints []*client.FileInfo
	var err error
	if page.Interval, err = q.FS.Admin().TrashInterval(ctx); err == nil {
		checkpoints, err = q.FS.ReadDir(ctx, root)
	}
	if err == nil {
		page.Browse = q.link("/files", root)
	} else if !errors.Is(err, client.ErrNotExist) {
		q.refuse(q.explain(err))
		return
	}
	scan := trashScan{q: q, deadline: time.Now().Add(scanTime)}
	for _, c := range slices.Backward(checkpoints) { // letters sort after digits, so Current comes first
		// The remaining checkpoints have only older entries.
		if err == nil && !scan.dropped && c.IsDir() && isCheckpoint(c.Name()) {
			err = scan.read(ctx, q.checkpoint(c))
			scan.trim()
		}
	}
	if scan.dropped {
		page.Cut = "It shows the newest " + strconv.Itoa(trashRows) + " entries."
	}
	for _, e := range scan.found {
		origin, failed := q.originOf(ctx, e)
		if failed != nil {
			err = failed
			break
		}
		checkpoint, _, _ := q.inTrash(e.path)
		page.Rows = append(page.Rows, trashRow{q.entry(e.path, origin, e.attr), keptUntil(checkpoint, page.Interval), q.restoreLink(e.path)})
	}
	if errors.Is(err, fs.ErrNotExist) && page.Browse != "" {
		page.Cut = "The trash has changed meanwhile. Reload the page."
	} else if err != nil && page.Browse != "" {
		_, page.Cut = q.explain(err)
	}
	q.d.render(q.w, http.StatusOK, "trash", q.frame("files", "Trash", page))
}

// trashScan collects the entries that the user has deleted last.
type trashScan struct {
	q        *request
	deadline time.Time

	entries, dirs int // read so far
	found         []*trashed
	dropped       bool // there are more than trashRows
}

// read adds the entries of a directory, and descends into those that only hold others.
func (s *trashScan) read(ctx context.Context, dir *trashed) error {
	s.dirs++
	return s.q.FS.ReadDirFunc(ctx, dir.path, "", func(info *client.FileInfo) error {
		if s.entries++; s.entries > trashEntries || s.dirs > trashDirs || time.Now().After(s.deadline) {
			return errLargeTrash
		}
		e, err := s.q.trashedIn(ctx, dir, info)
		switch {
		case err != nil:
			return err
		case e.maker == byTrash, e.maker == probablyByTrash:
			return s.read(ctx, e)
		}
		if s.found = append(s.found, e); len(s.found) == 2*trashRows {
			s.trim()
		}
		return nil
	})
}

// trim sorts the entries, the newest first, and keeps one page of them.
func (s *trashScan) trim() {
	slices.SortStableFunc(s.found, func(a, b *trashed) int { return b.attr.Ctime.Compare(a.attr.Ctime) })
	if len(s.found) > trashRows {
		s.found, s.dropped = s.found[:trashRows], true
	}
}
