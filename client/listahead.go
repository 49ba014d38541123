package client

import (
	"context"
	"time"

	"dfs/client/internal/ahead"
	"dfs/client/internal/masters"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

// listAheadTimeout bounds how long a speculative listing may delay a lookup.
const listAheadTimeout = 500 * time.Millisecond

// listAhead counts a lookup that has missed the cache. After several in one directory, it fetches a
// page of that directory, and reports that the cache may have the name now.
func (i Inodes) listAhead(ctx context.Context, who Caller, dir InodeID) bool {
	if _, trusted := i.c.tree.Trusted(); !trusted {
		return false
	}
	if InSnapshot(dir) || !i.c.may(who, dir, permission.Read|permission.Exec) {
		return false
	}
	after, due := i.c.misses.Missed(dir, time.Now())
	if !due {
		return false
	}
	page := i.fetchAhead(ctx, who, dir, after)
	i.c.misses.Fetched(dir, page, time.Now())
	return page.Last != ""
}

// fetchAhead makes one attempt to cache a page of a directory.
func (i Inodes) fetchAhead(ctx context.Context, who Caller, dir InodeID, after string) ahead.Page {
	ctx, cancel := context.WithTimeout(ctx, listAheadTimeout)
	defer cancel()
	session, mark := i.c.lease()
	changing := i.c.pending.Changing() // after the mark, which covers later changes
	ready, err := i.c.masters.Await(ctx, masters.Committed, dir)
	if err != nil {
		return ahead.Page{}
	}
	req := &dfsv1.ReadDirRequest{
		Caller: callerMessage(who), Ref: inodeRef(dir), After: []byte(after), Limit: ahead.PageEntries,
		MinIndex: i.c.masters.Seen(), Session: session, Speculative: true,
	}
	var reply *dfsv1.ReadDirReply
	err = ready.Once(ctx, func(ctx context.Context, m dfsv1.MasterClient) (err error) {
		reply, err = m.ReadDir(ctx, req)
		return err
	})
	if err != nil || !reply.GetDirLeased() || i.c.listCounts.check(after, reply) != nil {
		return ahead.Page{}
	}
	entries := reply.GetEntries()
	for at := range min(len(entries.GetLeased()), len(entries.GetInode())) {
		if changing[InodeID(entries.GetInode()[at])] != 0 { // the reply may lack those changes
			entries.Leased[at] = false
		}
	}
	page, err := i.keepPage(mark, after, reply)
	if err != nil || len(page.Entries) == 0 {
		return ahead.Page{}
	}
	return ahead.Page{Last: page.Entries[len(page.Entries)-1].name, End: page.End, Total: reply.GetTotal()}
}
