package masters

import (
	"cmp"
	"sync"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/method"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// Permits holds the permits of a client that may act only for some users. The leader returns a
// permit with every inode that it describes, and accepts an inode number only together with its
// permit (docs/design/security.md). Permits of inodes pinned by Keep stay until Drop.
// The others age out in two generations. Cached attributes also carry their permits.
type Permits struct {
	m *Conn

	mu     sync.Mutex
	kept   map[dfs.InodeID]*keptPermit // guarded by mu
	latest map[dfs.InodeID]uint64      // guarded by mu: the current generation
	before map[dfs.InodeID]uint64      // guarded by mu: the previous generation
	table  *statefile.Table            // guarded by mu: has a record for each of kept; nil without a state file
}

type keptPermit struct {
	permit uint64 // 0 if not known yet, because the file's creation is uncommitted
	users  int
	record statefile.Record
}

// latestPermits is the size at which a new generation starts.
const latestPermits = 1 << 16

func newPermits(m *Conn) *Permits {
	return &Permits{m: m, kept: map[dfs.InodeID]*keptPermit{}, latest: map[dfs.InodeID]uint64{}}
}

// needed reports whether the client needs permits now.
func (p *Permits) needed() bool { return p.m.login.users().Limited() }

// Keep pins an inode's permit until a matching call of Drop.
func (p *Permits) Keep(inode dfs.InodeID) {
	if !p.needed() {
		return
	}
	permit := p.of(inode)
	p.mu.Lock()
	defer p.mu.Unlock()
	k := p.kept[inode]
	if k == nil {
		k = &keptPermit{permit: cmp.Or(p.knownLocked(inode), permit)} // it may have arrived just now
		k.record = p.table.Add(uint64(inode), k.permit)
		p.kept[inode] = k
	}
	k.users++
}

// Restore records the pinned permits in a state file from now on. It calls Keep for each of inodes,
// with the permit that an earlier process has saved, and drops the other saved permits.
func (p *Permits) Restore(state *statefile.File, inodes []dfs.InodeID) {
	if !p.needed() {
		inodes = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.table = state.Table(statefile.Permits)
	for _, inode := range inodes {
		if p.kept[inode] == nil {
			p.kept[inode] = &keptPermit{permit: p.knownLocked(inode)}
		}
		p.kept[inode].users++
	}
	for _, r := range p.table.Records() {
		k := p.kept[dfs.InodeID(r.Key())]
		if k == nil {
			p.table.Remove(r)
			continue
		}
		k.permit, k.record = cmp.Or(k.permit, r.Get(0)), r
		r.Set(0, k.permit)
	}
	for inode, k := range p.kept {
		if k.record.IsZero() {
			k.record = p.table.Add(uint64(inode), k.permit)
		}
	}
}

// Drop undoes one Keep.
func (p *Permits) Drop(inode dfs.InodeID) {
	if !p.needed() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if k := p.kept[inode]; k != nil {
		if k.users--; k.users == 0 {
			delete(p.kept, inode)
			p.table.Remove(k.record)
			p.learnLocked(inode, k.permit) // still needed after a cache hit, or to report the close
		}
	}
}

// of returns the permit for an inode, or 0 if it is unknown.
func (p *Permits) of(inode dfs.InodeID) uint64 {
	p.mu.Lock()
	permit := p.knownLocked(inode)
	p.mu.Unlock()
	if permit == 0 && p.m.cache != nil {
		permit = p.m.cache.Permit(inode)
	}
	return permit
}

// knownLocked looks up a permit without consulting the cache.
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
		k.record.Set(0, permit)
		return
	}
	if len(p.latest) >= latestPermits {
		p.latest, p.before = make(map[dfs.InodeID]uint64, latestPermits), p.latest
	}
	p.latest[inode] = permit
}

// learn stores the permits in a reply.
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
	case *dfsv1.CloseSessionReply:
		for _, l := range r.GetLocks() {
			p.learnLocked(dfs.InodeID(l.GetInode()), l.GetPermit())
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

// attach adds the missing permits to a request.
func (p *Permits) attach(req any) {
	method.Inodes(req, func(inode uint64, permit *uint64) {
		if *permit == 0 && dfs.InodeID(inode) != dfs.RootInode {
			*permit = p.of(dfs.InodeID(inode))
		}
	})
}

// attachOpen adds the permits of announced handles to a keep-alive message.
func (p *Permits) attachOpen(r *dfsv1.KeepAliveRequest) {
	if p.needed() {
		r.OpenPermits = make([]uint64, len(r.GetOpenInodes()))
		p.attach(r)
	}
}

// AttachToChange adds permits to a write-back change, which is sent later.
func (p *Permits) AttachToChange(change *dfsv1.NameChange) {
	if p.needed() {
		p.attach(claim.Change(change))
	}
}
