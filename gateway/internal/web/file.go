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
	"dfs/internal/wording"
)

// chunksPerPage is the number of chunks on a file's page. That many can be queried within the
// page's timeout even if no chunkserver answers.
const chunksPerPage = 20

// file is the data of the page about a file or any other non-directory.
type file struct {
	entry
	Crumbs         []crumb
	What           string // the type, unless it is a regular file
	Preview        string // URL
	History        history
	Actions        actions
	Rights         permissions
	Unread         string // why the content is unavailable
	Rows           []chunkRow
	Short          int64 // number of under-replicated rows
	Coded          int64 // number of rows that are erasure-coded
	Policy         *policyView
	First, Last    int64  // range of chunk indexes on this page
	Previous, Next string // URLs of adjacent pages, or empty
	Get, Info      string // shell commands
}

// chunkRow is a chunk in a table.
type chunkRow struct {
	client.ChunkInfo
	Places []replicaCell
	Lack   *tag // nil if the chunk is fully replicated
}

// replicaCell is a replica in a chunkRow.
type replicaCell struct {
	crumb
	tag
}

// file renders the page about a file. unread says why a symbolic link cannot be followed.
func (q *request) file(ctx context.Context, p string, info *client.FileInfo, unread string) {
	page := file{
		entry: q.entry(p, info.Name(), info.Attr), Crumbs: q.crumbs("/files", p), Rights: q.permissions(&info.Attr), Unread: unread, History: q.historyOf(ctx, p, info),
		Preview: q.link("/preview", p), Get: "dfs get " + wording.QuoteOperand(p) + " .", Info: "dfs fileinfo " + wording.QuoteOperand(p),
	}
	page.Actions = q.actionsFor(p, info, page.History)
	page.What = map[fs.FileMode]string{
		fs.ModeSymlink: "symbolic link", fs.ModeNamedPipe: "named pipe", fs.ModeSocket: "socket",
		fs.ModeDevice: "block device", fs.ModeDevice | fs.ModeCharDevice: "character device",
	}[info.Type()]
	if info.Mode().IsRegular() {
		page.Policy = q.policyOf(ctx, p, info)
		if err := q.locate(ctx, p, &page); errors.Is(err, client.ErrPermission) {
			page.Download, page.Unread = "", "You do not have permission to read this file."
		} else if err != nil {
			_, page.Unread = q.explain(err)
		}
	}
	q.d.render(q.w, http.StatusOK, "file", q.frame("files", text(p), page))
}

// locate adds the requested chunks and their replicas to page.
func (q *request) locate(ctx context.Context, p string, page *file) error {
	// The master gives the gateway the chunks of any file that one of the gateway's users may read.
	// It checks this user's permission only when the file is opened.
	f, err := q.FS.Open(ctx, p)
	if err != nil {
		return err
	}
	defer closeQuietly(f)
	if page.Chunks == 0 {
		return nil
	}
	first, _ := strconv.ParseInt(q.r.URL.Query().Get("chunk"), 10, 64) // an invalid number means 0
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
		if k.Coded() {
			page.Coded++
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
		if name == "" { // the master has not heard from the chunkserver since it started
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
	case k.Coded() && good < k.Needed():
		row.Lack = &tag{"bad", fmt.Sprintf("%d of %d fragments, and %d are needed", good, k.Wanted(), k.Needed())}
	case k.Coded() && good < k.Wanted():
		row.Lack = &tag{"warn", fmt.Sprintf("%d of %d fragments", good, k.Wanted())}
	case k.Coded():
	case good == 0:
		row.Lack = &tag{"bad", "no valid replica"}
	case good < k.Replication:
		row.Lack = &tag{"warn", fmt.Sprintf("%d of %d replicas", good, k.Replication)}
	}
	return row
}

// closeQuietly closes a file when the outcome does not matter. Its short timeout keeps unavailable
// masters from delaying the response.
func closeQuietly(f *client.File) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = f.WithContext(ctx).Close()
}
