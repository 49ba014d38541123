package client

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Summary has the totals of a tree, including its top. A file with several names counts once.
type Summary struct {
	Directories int64
	Files       int64 // everything that is not a directory
	Length      int64 // of the regular files, in bytes, including holes
	Space       int64 // the same, each times its replication
	Quota       Quota // of the top directory itself; its Path is empty
}

// Check returns ErrFileTooLarge if a total does not fit into its field, which then has the largest
// value. Only sparse files reach that.
func (s Summary) Check() error {
	if s.Space == math.MaxInt64 || s.Quota.Space == math.MaxInt64 {
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "cannot count a total of 8 EiB or more, with holes and replicas")
	}
	return nil
}

// summaryReaders is the number of directories that Client.Summary lists concurrently.
const summaryReaders = 16

// Summary returns the totals of a file or of a directory's tree. It follows a final symbolic link,
// but none below it. It uses Sums, and SumByWalk where that is not enough. If a file is being
// written and its chunkservers do not answer, it counts with its last recorded length. If the
// error is that of Summary.Check, the result is still set.
func (c *Client) Summary(ctx context.Context, path string) (Summary, error) {
	s, ok, err := c.Sums(ctx, path)
	if ok || err != nil && !errors.Is(err, ErrNotDir) {
		return s, err
	}
	return c.SumByWalk(ctx, path, SumOptions{Quota: &s.Quota, Readers: summaryReaders})
}

// SummaryOfFile returns the Summary of anything but a directory. The result may fail its Check.
func SummaryOfFile(a *Attr) Summary {
	s := Summary{Quota: quotaOf(nil)}
	s.add(a)
	return s
}

func (s *Summary) add(a *Attr) {
	if a.Mode.IsDir() {
		s.Directories++
		return
	}
	s.Files++
	if a.Mode.IsRegular() {
		s.Length += min(a.Size, math.MaxInt64-s.Length) // a few sparse files can reach the limit
		for range max(1, a.Replication) {
			s.Space += min(a.Size, math.MaxInt64-s.Space)
		}
	}
}

// Sums returns the totals of a directory's tree in one call, whatever its size. If ok is false,
// only Quota is set, and the tree must be walked: it has hard links, the cluster has not counted it
// yet, its sums may have overflowed, or it is above the directory to which the client is
// confined.
func (c *Client) Sums(ctx context.Context, path string) (s Summary, ok bool, err error) {
	r, err := ref(ctx, path, false)
	if err != nil {
		return s, false, pathErr("summary", path, err)
	}
	reply, err := ask(ctx, c, dfsv1.MasterClient.Summary, &dfsv1.SummaryRequest{Caller: c.caller, Ref: r})
	s = Summary{reply.GetDirectories(), reply.GetFiles(), reply.GetLength(), reply.GetSpace(), quotaOf(reply.GetQuota())}
	fits := s.Length >= 0 && s.Length <= math.MaxInt64/dfs.MaxReplication
	return s, reply.GetExact() && fits, pathErr("summary", path, err)
}

// SumOptions are the options of SumByWalk.
type SumOptions struct {
	// Quota is the directory's quota from Sums, for the result. If it is still counting, the result
	// has the walk's totals as its use. Nil means no limits.
	Quota *Quota
	// Readers is the number of directories to list concurrently. Zero means one.
	Readers int
	// Progress, if set, is called for each entry, by one goroutine at a time.
	Progress func()
}

// SumByWalk computes the result of Summary by listing every directory of the tree, so it needs
// read and search permission on all of them. It skips what is removed meanwhile.
func (c *Client) SumByWalk(ctx context.Context, path string, o SumOptions) (Summary, error) {
	top, err := c.Peek(ctx, path, false)
	if err != nil {
		return Summary{}, err
	}
	if !top.IsDir() {
		s := SummaryOfFile(&top.Attr)
		return s, pathErr("summary", path, s.Check())
	}
	w := sumWalk{c: c, progress: o.Progress, total: Summary{Directories: 1, Quota: quotaOf(nil)}, linked: map[dfs.InodeID]bool{}}
	w.group, ctx = errgroup.WithContext(ctx)
	w.group.SetLimit(max(1, o.Readers))
	w.group.Go(func() error { return w.list(ctx, path, top) })
	if err := w.group.Wait(); err != nil {
		return Summary{}, err
	}
	s := w.total
	if o.Quota != nil {
		s.Quota = *o.Quota
	}
	if s.Quota.Counting {
		s.Quota.Names, s.Quota.Space = s.Directories+s.Files, s.Space
	}
	return s, pathErr("summary", path, s.Check())
}

// sumWalk is the state of one SumByWalk.
type sumWalk struct {
	c     *Client
	group *errgroup.Group

	mu       sync.Mutex // guards the fields below
	progress func()
	total    Summary
	linked   map[dfs.InodeID]bool // the counted files that have several names
}

// list counts what is below a directory. It addresses the directory by inode, so that a rename
// cannot redirect it and depth does not matter; path is only for errors.
func (w *sumWalk) list(ctx context.Context, path string, dir *FileInfo) error {
	w.c.masters.Permits.Keep(dir.Attr.Inode)
	defer w.c.masters.Permits.Drop(dir.Attr.Inode)
	var below error
	err := w.c.ReadDirFunc(Below(ctx, "/", dir.Dir()), "/", "", func(entry *FileInfo) error {
		if entry.Attr.Nlink == 0 { // without search permission, a listing has only names
			return ErrPermission
		}
		if w.count(&entry.Attr); !entry.IsDir() {
			return nil
		}
		descend := func() error {
			err := w.list(ctx, strings.TrimRight(path, "/")+"/"+entry.name, entry)
			if dfserr.IsGone(err) {
				return nil
			}
			return err
		}
		if w.group.TryGo(descend) {
			return nil
		}
		if below = descend(); below != nil { // all readers are busy
			return fs.SkipAll
		}
		return nil
	})
	if err != nil {
		return pathErr("summary", path, stripPath(err))
	}
	return below
}

func (w *sumWalk) count(a *Attr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.progress != nil {
		w.progress()
	}
	if w.linked[a.Inode] {
		return
	}
	if a.Nlink > 1 && !a.Mode.IsDir() {
		w.linked[a.Inode] = true
	}
	w.total.add(a)
}
