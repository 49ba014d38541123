package chunkconfigs

import (
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A snapshot must not have new bytes under a time that a client has seen with older ones, for
// example before the file was reopened (docs/design/write-path.md).

// DateFiles dates those of the files that are below the directory and may have undated writes. The
// pause must be drained.
func (p *Pause) DateFiles(files []dfs.InodeID) error {
	v, err := p.co.Meta.View()
	if err != nil {
		return err
	}
	defer v.Close()
	var g errgroup.Group
	g.SetLimit(drainParallel)
	for _, id := range files {
		below, err := v.IsBelow(id, p.dir)
		if err != nil {
			return errors.Join(err, g.Wait())
		}
		if below {
			g.Go(func() error { return p.co.dateUnseen(id) })
		}
	}
	return g.Wait()
}

// dateUnseen gives a file a time that no other client has seen with other bytes.
func (co *Coordinator) dateUnseen(inode dfs.InodeID) error {
	done, due := co.watches.beginUnseen(inode)
	if due {
		if err := co.date(inode, false); err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
			return err
		}
	}
	done()
	return nil
}

// beginUnseen reports whether dateUnseen must commit. done marks the time as unseen, unless a
// client may have seen it in between.
func (ws *timeWatches) beginUnseen(inode dfs.InodeID) (done func(), due bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w := ws.files[inode]; ws.unseen[inode] || w != nil && w.inForce() {
		return func() {}, false
	}
	if ws.unseen == nil || len(ws.unseen) >= maxWatches {
		ws.unseen = map[dfs.InodeID]bool{}
	}
	ws.unseen[inode] = false
	return func() {
		ws.mu.Lock()
		defer ws.mu.Unlock()
		if _, ok := ws.unseen[inode]; ok {
			ws.unseen[inode] = true
		}
	}, time.Since(ws.recorded[inode]) >= watchEvery
}

// TimesUnwatched reports that clients can see the times of these files without a watch, because
// they have no writers or no open tail.
func (co *Coordinator) TimesUnwatched(files ...dfs.InodeID) {
	co.watches.mu.Lock()
	defer co.watches.mu.Unlock()
	for _, id := range files {
		delete(co.watches.unseen, id)
	}
}
