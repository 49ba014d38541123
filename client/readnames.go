package client

import (
	"context"
	"time"

	"dfs/client/internal/ahead"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// skimFrom is the number of entries whose attributes a directory's first listing fetches.
	skimFrom = 512
	// fillTimeout bounds how long the other files of a page may delay a lookup.
	fillTimeout = 3 * time.Second
)

// ReadNames is ReadDir for a caller that needs no attributes, and is much faster for a cached or a
// large directory. It calls each with every entry's name, inode and the type bits of its st_mode.
// It returns the directory's parent, and whether no name follows.
func (i Inodes) ReadNames(
	ctx context.Context, who Caller, dir InodeID, after []byte, limit int, each func(name string, inode InodeID, typ uint32),
) (parent InodeID, end bool, err error) {
	if parent, end, ok := i.c.cachedNames(who, dir, string(after), limit, each); ok {
		return parent, end, nil
	}
	if limit <= skimFrom || InSnapshot(dir) || !i.c.skims.Allowed(dir, string(after)) {
		page, err := i.readDir(ctx, who, dir, after, limit, true)
		page.eachName(each)
		return page.Parent, page.End, err
	}
	if len(after) == 0 {
		page, err := i.readDir(ctx, who, dir, nil, skimFrom, true)
		if page.eachName(each); page.End || len(page.Entries) == 0 {
			return page.Parent, page.End, err
		}
		after, limit = []byte(page.Entries[len(page.Entries)-1].name), limit-len(page.Entries)
	}
	return i.skim(ctx, who, dir, after, limit, each)
}

func (p *DirPage) eachName(each func(string, InodeID, uint32)) {
	for _, e := range p.Entries {
		each(e.name, e.Attr.Inode, StatMode(e.Attr.Mode)&namespace.TypeMask)
	}
}

// skim lists a page for which the leader reads and leases no inodes. It caches nothing.
func (i Inodes) skim(
	ctx context.Context, who Caller, dir InodeID, after []byte, limit int, each func(string, InodeID, uint32),
) (parent InodeID, end bool, err error) {
	session, _ := i.c.lease()
	reply, err := i.askForPage(ctx, who, dir, &dfsv1.ReadDirRequest{After: after, Limit: uint32(limit), Session: session, NamesOnly: true})
	if err != nil {
		return 0, false, err
	}
	e := reply.GetEntries()
	name, rest := "", string(e.GetNames())
	for k, size := range e.GetNameBytes() {
		name, rest = rest[:size], rest[size:]
		each(name, dfs.InodeID(e.GetInode()[k]), at(e.GetMode(), k)&namespace.TypeMask)
	}
	if i.c.cfg.CacheNames {
		i.c.skims.Add(dir, ahead.SkimmedPage{After: string(after), Last: name, Count: len(e.GetInode())})
	}
	return dfs.InodeID(reply.GetParent()), reply.GetEnd(), nil
}

// fillSkimmed fetches the attributes of the skimmed page that has a name, and reports whether it
// has.
func (i Inodes) fillSkimmed(ctx context.Context, who Caller, dir InodeID, name []byte) bool {
	p, ok := i.c.skims.Take(dir, string(name))
	if !ok || !i.c.may(who, dir, permission.Read|permission.Exec) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	_, err := i.list(ctx, who, dir, []byte(p.After), p.Count, true)
	return err == nil
}
