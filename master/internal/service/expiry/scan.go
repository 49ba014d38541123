package expiry

import (
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/internal/trash"
	"dfs/master/fsm"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// A page ends after this many entries, or bytes in the paths of due files.
const (
	pageEntries = 1024
	pageBytes   = 1 << 20
)

// The reasons why a file stays although it is due.
const (
	sparedOpen      = "open"
	sparedProtected = "immutable or append-only"
	sparedDenied    = "no permission"
)

// page is one step of a depth-first scan, on one view. The job and the plan share it. Its position
// is a path, so nothing has to be kept between two pages.
type page struct {
	v        *fsm.View
	who      permission.Caller
	clauses  []*dfsv1.ExpiryClause
	nowNs    int64
	downtime term.Downtime // does not count towards ages

	due            []file // in the order of the scan
	next           string // the path of the last entry that was read; empty if the scan is complete
	closed         int    // directories with entries that the caller may not list or search
	entries, bytes int
}

// file is a regular file that is old enough.
type file struct {
	parent  dfs.InodeID
	dirPath string // of parent, below the rule's directory: empty, or ending in a slash
	movedNs int64  // the latest move of parent or of a directory above it
	name    string
	id      dfs.InodeID
	version dfs.Index
	length  int64
	sinceNs int64
	spared  string
}

// read scans the tree of dir from the entry that follows the relative path after.
func (p *page) read(dir dfs.InodeID, after string) error {
	p.v.BypassCache()
	if m, err := p.v.MirrorAbove(dir); m.Protected() || err != nil {
		return err
	}
	_, movedNs, err := p.v.ExpiryScope(p.who, dir)
	if err != nil {
		return err
	}
	n, err := p.v.GetInode(dir)
	if err == nil {
		err = namespace.Check(p.who, dir, &n, permission.Read)
	}
	if err != nil {
		return err
	}
	return p.directory(dir, &n, "", movedNs, after)
}

// directory scans one directory and what is below it, until the page is full.
func (p *page) directory(dir dfs.InodeID, n *namespace.Inode, path string, movedNs int64, after string) error {
	last, below, _ := strings.Cut(after, "/")
	if last != "" {
		d, ok, err := p.v.Dentry(dir, []byte(last))
		if ok && d.Type == namespace.TypeDir {
			err = p.enter(d.Inode, path, last, movedNs, below)
		}
		if err != nil {
			return err
		}
	}
	for p.next == "" {
		// The iteration ends at each subdirectory, so that only one iterator is open at a time.
		var subdir dfs.InodeID
		var inner error
		err := p.v.Dentries(dir, []byte(last), func(name []byte, d namespace.Dentry) bool {
			switch last = string(name); d.Type {
			case namespace.TypeDir:
				subdir = d.Inode
			case namespace.TypeRegular:
				inner = p.examine(n, file{parent: dir, dirPath: path, movedNs: movedNs, name: last, id: d.Inode})
			}
			if p.entries++; p.entries >= pageEntries || p.bytes >= pageBytes {
				p.next = path + last
			}
			return inner == nil && subdir == 0 && p.next == ""
		})
		if err == nil {
			err = inner
		}
		if err != nil || subdir == 0 || p.next != "" {
			return err
		}
		if err := p.enter(subdir, path, last, movedNs, ""); err != nil {
			return err
		}
	}
	return nil
}

// enter scans a subdirectory, unless the rule does not reach into it.
func (p *page) enter(dir dfs.InodeID, parentPath, name string, movedNs int64, after string) error {
	path := parentPath + name + "/"
	if name == trash.Dir || strings.HasPrefix(name, dfs.UploadsPrefix) || !p.reaches(path) {
		return nil
	}
	if m, err := p.v.MirrorAbove(dir); m.Protected() || err != nil {
		return err
	}
	if own, err := p.v.ExpiryRule(dir); own != nil || err != nil {
		return err
	}
	n, err := p.v.GetInode(dir)
	if err != nil || n.Entries == 0 {
		return err
	}
	if namespace.Check(p.who, dir, &n, permission.Read|permission.Exec) != nil {
		p.closed++
		return nil
	}
	return p.directory(dir, &n, path, max(movedNs, n.MovedAt), after)
}

// reaches reports whether a clause may match a file below a directory's path.
func (p *page) reaches(path string) bool {
	for _, c := range p.clauses {
		if n := min(len(path), len(c.GetPrefix())); !c.GetDisabled() && c.GetAgeNs() > 0 && path[:n] == string(c.GetPrefix()[:n]) {
			return true
		}
	}
	return false
}

// examine adds a file to the page if it is due.
func (p *page) examine(parent *namespace.Inode, f file) error {
	path := f.dirPath + f.name
	ageNs := shortestAge(p.clauses, path, (*dfsv1.ExpiryClause).GetAgeNs)
	if ageNs == 0 {
		return nil
	}
	cutoffNs := p.downtime.Cutoff(time.Duration(ageNs), time.Unix(0, p.nowNs)).UnixNano()
	if f.movedNs > cutoffNs {
		return nil
	}
	n, err := p.v.GetInode(f.id)
	if err != nil || n.Ctime > cutoffNs {
		return err
	}
	f.version, f.length, f.sinceNs = n.Version, n.Length, max(n.Ctime, f.movedNs)
	switch {
	case (n.Flags|parent.Flags)&(namespace.Immutable|namespace.AppendOnly) != 0:
		f.spared = sparedProtected
	case namespace.CheckRemove(p.who, f.parent, parent, &n) != nil:
		f.spared = sparedDenied
	case n.TailOpen:
		f.spared = sparedOpen
	}
	p.due, p.bytes = append(p.due, f), p.bytes+len(path)
	return nil
}

// shortestAge returns the least age of the clauses that match a relative path, or 0 for never.
func shortestAge(clauses []*dfsv1.ExpiryClause, path string, ageOf func(*dfsv1.ExpiryClause) int64) (ageNs int64) {
	for _, c := range clauses {
		prefix, age := c.GetPrefix(), ageOf(c)
		if !c.GetDisabled() && age > 0 && len(path) >= len(prefix) && path[:len(prefix)] == string(prefix) && (ageNs == 0 || age < ageNs) {
			ageNs = age
		}
	}
	return ageNs
}
