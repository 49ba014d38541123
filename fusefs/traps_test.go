package fusefs

import (
	"context"
	"os"
	"path/filepath"
	"sync"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// Traps stops a worker at exact steps of its requests. A trap is a file in a directory that all
// workers of a mount share, and it springs once. Its name is KIND.STEP.SUFFIX, where KIND is a kind
// of request as in the metrics, with the prefix "stand-in-" if the request names a stand-in. At
// these steps the worker
//
//	read     crashes before it has recorded the request
//	held     never goes on from there
//	begun    crashes after it has recorded the request
//	reply    crashes after it has carried the request out
//	unlock   crashes when it is about to release the locks of the request's handle
//	stalled  never goes on from there
//	unsent   crashes as if it had unsent writes to the request's file
type Traps struct {
	dir    string
	doomed sync.Map // the ids of the requests whose reply is the end
}

// SetTraps makes a mount with these options spring the traps in a directory.
func SetTraps(o *Options, dir string) *Traps {
	t := &Traps{dir: dir}
	o.observer = t
	return t
}

// Spring removes a trap, and reports whether there was one.
func (t *Traps) Spring(name string) bool {
	set, _ := filepath.Glob(filepath.Join(t.dir, name+".*"))
	for _, trap := range set {
		if os.Remove(trap) == nil {
			return true
		}
	}
	return false
}

func (t *Traps) at(step string, s *Server, r fuse.Request) bool {
	kind := opNames[kindOf(r)]
	if _, ok := s.dentries.StandsFor(r.Hdr().Node); ok {
		kind = "stand-in-" + kind
	}
	return dfs.InodeID(r.Hdr().Node) < virtualDir && t.Spring(kind+"."+step)
}

func crash() { os.Exit(2) }
func stall() { select {} }

func (t *Traps) received(s *Server, r fuse.Request) {
	switch {
	case t.at("read", s, r):
		crash()
	case t.at("held", s, r):
		stall()
	}
}

func (t *Traps) admitted(s *Server, r fuse.Request) {
	switch {
	case t.at("begun", s, r):
		crash()
	case t.at("unsent", s, r):
		s.saved.file.Table(statefile.Unsent).Add(uint64(r.Hdr().Node))
		crash()
	case t.at("reply", s, r):
		t.doomed.Store(r.Hdr().ID, true)
	case t.at("unlock", s, r):
		replaceRelease(s, r, crash)
	case t.at("stalled", s, r):
		replaceRelease(s, r, stall)
	}
}

func (t *Traps) replying(id fuse.RequestID) {
	if _, ok := t.doomed.Load(id); ok {
		crash()
	}
}

// replaceRelease makes the handle of a FLUSH or RELEASE call a function instead of releasing locks.
func replaceRelease(s *Server, r fuse.Request, instead func()) {
	var handle fuse.HandleID
	switch r := r.(type) {
	case *fuse.FlushRequest:
		handle = r.Handle
	case *fuse.ReleaseRequest:
		handle = r.Handle
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[handle].file = neverReleased{s.files[handle].file, instead}
}

type neverReleased struct {
	File
	instead func()
}

func (f neverReleased) ReleaseLocks(context.Context, client.LockKind, uint64) error {
	f.instead()
	return nil
}
