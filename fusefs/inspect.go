package fusefs

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
)

// Only a reply can lower the kernel's length of a file or change its permissions. To get a request
// whose outcome it can see, the mount gives the file a random name in the virtual directory, which
// works for one lookup, and lets the guard call stat on it.

// lookTimeout bounds a refresh's first lookup. If the virtual directory is not cached, that needs
// the lock of the root directory, whose holder may wait for the refresh.
const lookTimeout = 250 * time.Millisecond

// inspections are the names that the guard is about to look up.
type inspections struct {
	dir    string // the mount point
	device uint64
	warn   sync.Once

	mu    sync.Mutex
	names map[string]inspection // guarded by mu
}

type inspection struct {
	offer    func() wire.Attr
	onlyLook bool
}

func (k kernelFile) Inspect(ctx context.Context, offer func() wire.Attr, onlyLook bool) (v kcache.View, err error) {
	in, name := &k.inspections, rand.Text()
	in.mu.Lock()
	in.names[name] = inspection{offer, onlyLook}
	in.mu.Unlock()
	defer func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		delete(in.names, name)
	}()
	timeout := deadlockTimeout
	if onlyLook {
		timeout = lookTimeout
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	v.Length, v.CtimeNS, err = k.notifier.Inspect(bounded, in.dir, in.device, virtualName+"/"+name)
	switch {
	case err != nil && bounded.Err() != nil:
		return v, kcache.ErrBlocked
	case err != nil:
		in.warn.Do(func() {
			k.log.Warn("the guard cannot reach the mount point; open files may show other clients' truncations late", "dir", in.dir, "error", err)
		})
		return v, kcache.ErrCannotInspect
	case !onlyLook:
		err = k.drain(ctx, k.inode)
	}
	return v, err
}

// answerInspection replies to a LOOKUP in the virtual directory, if it is the guard's.
func (s *Server) answerInspection(r *fuse.LookupRequest) bool {
	in := &s.inspections
	in.mu.Lock()
	defer in.mu.Unlock() // Inspect must not return while its offer runs.
	i, ok := in.names[r.Name]
	if !ok {
		return false
	}
	delete(in.names, r.Name)
	a := Attr(i.offer())
	if i.onlyLook {
		s.voidReplies(a.Inode)
	}
	s.attrs.Ref(a.Inode)
	s.present(&a)
	out := wire.NewReply(wire.EntrySize)
	out.Entry(a.raw(), 0, 0)
	s.sendReference(&r.Header, a.Inode, out)
	return true
}
