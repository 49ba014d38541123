package web

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"time"

	"dfs/client"
	"dfs/internal/quote"
)

// chunksPerPage is how many chunks a file's page has: as many as can be asked about in the time of
// a page when no chunkserver answers.
const chunksPerPage = 20

// file is the page of a file, or of something else that is no directory.
type file struct {
	entry
	Crumbs         []crumb
	What           string // of what is no regular file
	Preview        string // its address
	Rights         permissions
	Unread         string // why its content is not to be had
	Rows           []chunkRow
	Short          int64  // of the rows, those with too few replicas
	First, Last    int64  // the indexes that the page is about
	Previous, Next string // addresses of other pages; empty: there is none
	Get, Info      string // commands
}

// chunkRow is a chunk in a table.
type chunkRow struct {
	client.ChunkInfo
	Places []replicaCell
	Lack   *tag // nil: it has all its replicas
}

// replicaCell is a replica.
type replicaCell struct {
	crumb
	tag
}

// file answers with the page of one. unread is why a symbolic link cannot be followed.
func (q *request) file(ctx context.Context, p string, info *client.FileInfo, unread string) {
	page := file{
		entry: q.entry(p, info.Name(), info.Attr), Crumbs: q.crumbs("/files", p), Rights: q.permissions(&info.Attr), Unread: unread,
		Preview: q.link("/preview", p), Get: "dfs get " + quote.Operand(p) + " .", Info: "dfs fileinfo " + quote.Operand(p),
	}
	page.What = map[fs.FileMode]string{
		fs.ModeSymlink: "a symbolic link", fs.ModeNamedPipe: "a named pipe", fs.ModeSocket: "a socket",
		fs.ModeDevice: "a block device", fs.ModeDevice | fs.ModeCharDevice: "a character device",
	}[info.Type()]
	if info.Mode().IsRegular() {
		if err := q.locate(ctx, p, &page); errors.Is(err, client.ErrPermission) {
			page.Download, page.Unread = "", "You do not have the permission to read this file."
		} else if err != nil {
			_, page.Unread = q.explain(err)
		}
	}
	q.d.render(q.w, http.StatusOK, "file", q.frame("files", text(p), page))
}

// locate finds out where the chunks are that a request asks for.
func (q *request) locate(ctx context.Context, p string, page *file) error {
	// The master tells the gateway about the chunks of a file that any of its users may read.
	// Whether this one may, it says when the file is opened.
	f, err := q.FS.Open(ctx, p)
	if err != nil {
		return err
	}
	defer closeQuietly(f)
	if page.Chunks == 0 {
		return nil
	}
	first, _ := strconv.ParseInt(q.r.URL.Query().Get("chunk"), 10, 64) // what is no number is the beginning
	page.First = max(0, min(first, page.Chunks-1))
	page.Last = min(page.First+chunksPerPage, page.Chunks) - 1
	if page.First > 0 {
		page.Previous = fmt.Sprintf("%s?chunk=%d", page.Link, max(0, page.First-chunksPerPage))
	}
	if page.Last < page.Chunks-1 {
		page.Next = fmt.Sprintf("%s?chunk=%d", page.Link, page.Last+1)
	}
	chunks, err := f.Chunks(ctx, page.First, chunksPerPage)
	if err != nil {
		return err
	}
	s := q.d.monitor.last.Load()
	for _, k := range chunks {
		row := q.chunkRow(k, s)
		if page.Rows = append(page.Rows, row); row.Lack != nil {
			page.Short++
		}
	}
	return nil
}

func (q *request) chunkRow(k client.ChunkInfo, s *snapshot) chunkRow {
	row, good := chunkRow{ChunkInfo: k}, 0
	for _, r := range k.Replicas {
		state := tag{"bad", r.State}
		switch r.State {
		case client.ReplicaValid, client.ReplicaUnwritten:
			state.Mood, good = "ok", good+1
		case client.ReplicaCopying, client.ReplicaStale:
			state.Mood = "warn"
		}
		name := r.Addr
		if name == "" { // the master has not heard of it since it started
			name = r.Server.String()
		}
		row.Places = append(row.Places, replicaCell{crumb{name, q.serverLink(r.Server)}, state})
	}
	if !s.Stale() {
		for _, c := range s.Report.Moves.Copies {
			to := slices.IndexFunc(s.Report.Servers, func(s client.ServerReport) bool { return s.Server == c.Target })
			if c.Chunk == k.Chunk && to >= 0 && !slices.ContainsFunc(k.Replicas, func(r client.ReplicaInfo) bool { return r.Server == c.Target }) {
				row.Places = append(row.Places, replicaCell{crumb{s.Report.Servers[to].Addr, q.serverLink(c.Target)}, tag{"warn", client.ReplicaCopying}})
			}
		}
	}
	switch {
	case good == 0:
		row.Lack = &tag{"bad", "no good replica"}
	case good < k.Replication:
		row.Lack = &tag{"warn", fmt.Sprintf("%d of %d replicas", good, k.Replication)}
	}
	return row
}

// closeQuietly closes a file on whose closing nothing depends, and does not keep an answer waiting for
// masters that are away.
func closeQuietly(f *client.File) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = f.WithContext(ctx).Close()
}
