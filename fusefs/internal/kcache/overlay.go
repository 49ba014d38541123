package kcache

import (
	"slices"

	"dfs/internal/dfs"
)

// A page that is read again during a write lacks the write's bytes (writes.go). If a mapping then
// stores to it, its write-back would undo the write. So a write's bytes are copied into all pages
// that pass the mount until its reply.

type overlay struct {
	off  int64
	data []byte
}

// BeginOverlay records a write if its file may be mapped. data must stay valid until end is
// called.
func (p *Pages) BeginOverlay(inode dfs.InodeID, off int64, data []byte) (end func()) {
	if !p.Mappable(inode) {
		return func() {}
	}
	o := &overlay{off, data}
	p.ifOpen(inode, func(f *pageFile) { f.overlays = append(f.overlays, o) })
	return func() {
		p.ifOpen(inode, func(f *pageFile) {
			f.overlays = slices.DeleteFunc(f.overlays, func(other *overlay) bool { return other == o })
		})
	}
}

// Overlay copies the bytes of those writes into pages that begin at an offset.
func (p *Pages) Overlay(inode dfs.InodeID, off int64, pages []byte) {
	p.ifOpen(inode, func(f *pageFile) {
		for _, o := range f.overlays {
			if both := (Span{off, off + int64(len(pages))}).within(Span{o.off, o.off + int64(len(o.data))}); !both.Empty() {
				copy(pages[both.From-off:], o.data[both.From-o.off:])
			}
		}
	})
}
