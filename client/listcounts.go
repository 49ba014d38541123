package client

import (
	"cmp"
	"sync"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxListPositions bounds each of the two maps of listCounts.
const maxListPositions = 1024

// listCounts compares listings of several pages with the directory's count of entries, because a
// damaged table can hide names from the master (docs/design/metadata.md#damage). The master cannot
// do that: after it has stopped, its successor would serve the last page of the short listing.
type listCounts struct {
	mu            sync.Mutex
	recent, older map[listPosition]int64 // guarded by mu; the entries up to each position
}

// listPosition is the end of a page in one version of a directory.
type listPosition struct {
	dir, snapshot, version uint64
	name                   string
}

// check counts the entries of the page that follows after. It returns ErrCorrupt if they end a
// listing of an unchanged directory, and the sum is wrong, and ErrInvalid for a malformed page.
func (l *listCounts) check(after string, reply *dfsv1.ReadDirReply) error {
	if err := checkEntries(reply.GetEntries()); err != nil {
		return err
	}
	names, sizes := reply.GetEntries().GetNames(), reply.GetEntries().GetNameBytes()
	if reply.GetTotal() == 0 || after == "" && reply.GetEnd() { // the master checks a single page
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	dir := reply.GetDir()
	at := listPosition{dir.GetInode(), dir.GetSnapshot(), dir.GetVersion(), after}
	before := cmp.Or(l.recent[at], l.older[at])
	switch count := before + int64(len(sizes)); {
	case before == 0 && after != "":
	case !reply.GetEnd() && len(sizes) > 0:
		if l.recent == nil || len(l.recent) >= maxListPositions {
			l.recent, l.older = map[listPosition]int64{}, l.recent
		}
		at.name = string(names[len(names)-int(sizes[len(sizes)-1]):])
		l.recent[at] = count
	case count != reply.GetTotal():
		return dfserr.Errorf(dfserr.ErrCorrupt,
			"the leader has listed %d entries of a directory that has %d, so its metadata is damaged: restart that master", count, reply.GetTotal())
	}
	return nil
}
