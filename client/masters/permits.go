package masters

import (
	"cmp"
	"sync"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Permits are those of a client that may ask on behalf of some users only. The masters give one
// with whatever they tell of an inode, and take the number of an inode only together with its
// permit (docs/adr/0040-users-and-permits.md). They are kept for all inodes that somebody may ask
// about at any time, and for a while for the others. What is cached has them, too.
type Permits struct {
	m *Conn

	mu     sync.Mutex
	kept   map[dfs.InodeID]*keptPermit // guarded by mu
	latest map[dfs.InodeID]uint64      // guarded by mu: that have come since the others were moved to before
	before map[dfs.InodeID]uint64      // guarded by mu
}

type keptPermit struct {
	permit uint64 // 0: not known yet, of a file that no master knows of yet
	users  int
}

// latestPermits is when latest becomes before.
const latestPermits = 1 << 16

func newPermits(m *Conn) *Permits {
	return &Permits{m: m, kept: map[dfs.InodeID]*keptPermit{}, latest: map[dfs.InodeID]uint64{}}
}

// needed reports whether the client needs permits now.
func (p *Permits) needed() bool { return p.m.login.users().Limited() }

// Keep has the permit for an inode stay until Drop has been called as often.
func (p *Permits) Keep(inode dfs.InodeID) {
	if !p.needed() {
		return
	}
	permit := p.of(inode)
	p.mu.Lock()
	defer p.mu.Unlock()
	k := p.kept[inode]
	if k == nil {
		k = &keptPermit{permit: cmp.Or(p.knownLocked(inode), permit)} // it may have come just now
		p.kept[inode] = k
	}
	k.users++
}

// Drop ends what Keep began.
func (p *Permits) Drop(inode dfs.InodeID) {
	if !p.needed() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if k := p.kept[inode]; k != nil {
		if k.users--; k.users == 0 {
			delete(p.kept, inode)
			p.learnLocked(inode, k.permit) // it may be asked about all the same: by who finds it in the cache, or tells what has just ended
		}
	}
}

// of returns the permit for an inode, 0 when it is not known.
func (p *Permits) of(inode dfs.InodeID) uint64 {
	p.mu.Lock()
	permit := p.knownLocked(inode)
	p.mu.Unlock()
	if permit == 0 && p.m.cache != nil {
		permit = p.m.cache.Permit(inode)
	}
	return permit
}

// knownLocked is of without the cache.
func (p *Permits) knownLocked(inode dfs.InodeID) uint64 {
	if k := p.kept[inode]; k != nil {
		return k.permit
	}
	return cmp.Or(p.latest[inode], p.before[inode])
}

func (p *Permits) learnLocked(inode dfs.InodeID, permit uint64) {
	if permit == 0 {
		return
	}
	if k := p.kept[inode]; k != nil {
		k.permit = permit
		return
	}
	if len(p.latest) >= latestPermits {
		p.latest, p.before = make(map[dfs.InodeID]uint64, latestPermits), p.latest
	}
	p.latest[inode] = permit
}

// learn takes the permits out of a reply.
func (p *Permits) learn(req, reply any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	claim.Attrs(reply, func(a *dfsv1.Attr) { p.learnLocked(dfs.InodeID(a.GetInode()), a.GetPermit()) })
	switch r := reply.(type) {
	case *dfsv1.ReadDirReply:
		inodes, permits := r.GetEntries().GetInode(), r.GetEntries().GetPermit()
		for i := range min(len(inodes), len(permits)) {
			p.learnLocked(dfs.InodeID(inodes[i]), permits[i])
		}
	case *dfsv1.ChangeNamesReply:
		given := r.GetPermits()
		for _, c := range req.(*dfsv1.ChangeNamesRequest).GetChanges() {
			if c.GetCreate() != nil && len(given) > 0 {
				inode, permit := dfs.InodeID(c.GetInode()), given[0]
				given = given[1:]
				p.learnLocked(inode, permit)
				p.m.cache.Permitted(inode, permit)
			}
		}
	}
}

// attach puts permits into a request that has none yet.
func (p *Permits) attach(req any) {
	claim.Inodes(req, func(inode uint64, permit *uint64) {
		if *permit == 0 && dfs.InodeID(inode) != dfs.RootInode {
			*permit = p.of(dfs.InodeID(inode))
		}
	})
}

// announcedPermits is for how many handles permits are announced: a message has no room for more.
const announcedPermits = 1 << 17

// attachOpen puts permits into a keep-alive message.
func (p *Permits) attachOpen(r *dfsv1.KeepAliveRequest) {
	if p.needed() {
		r.OpenPermits = make([]uint64, min(len(r.GetOpenInodes()), announcedPermits))
		p.attach(r)
	}
}

// AttachToChange puts permits into a change that the masters are told of later.
func (p *Permits) AttachToChange(change *dfsv1.NameChange) {
	if p.needed() {
		p.attach(claim.Change(change))
	}
}
