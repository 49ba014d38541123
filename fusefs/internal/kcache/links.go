package kcache

import (
	"time"

	"dfs/fusefs/internal/wire"
)

// linkCount follows the number of an open file's names. The kernel subtracts one after an unlink,
// even if a reply has brought the lower number first, and it refuses to link a file that has none.
type linkCount struct {
	links  uint32
	fellAt time.Time
}

func (f *openFile) sawLinks(n uint32) {
	if n < f.links {
		f.fellAt = time.Now()
		f.access.links -= min(f.access.links, f.links-n)
	}
	f.links = n
}

// MayLackLinks reports whether the kernel may take a file that has a name for deleted. A LOOKUP
// then needs a refresh, because link(2) may send no GETATTR.
func (p *Pages) MayLackLinks(a *wire.Attr) (lacks bool) {
	p.ifOpen(a.Inode, func(f *pageFile) {
		f.sawLinks(a.Nlink)
		lacks = f.access.links == 0 && a.Nlink > 0
	})
	return lacks
}

// SpareLink adds a link to the reply to a LOOKUP, if the kernel may still subtract one. The kernel
// must not cache that reply then.
func (p *Pages) SpareLink(a *wire.Attr) (added bool) {
	p.ifOpen(a.Inode, func(f *pageFile) {
		if added = f.mayDropLink(); added {
			a.Nlink++
		}
	})
	return added
}

// mayDropLink reports whether the kernel may still subtract a name that the last number lacks.
func (l *linkCount) mayDropLink() bool {
	return l.links > 0 && !l.fellAt.IsZero() && time.Since(l.fellAt) < applyTimeout
}
