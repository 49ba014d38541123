package fscmd

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"dfs/cmd/dfs/internal/shell"
)

// summary holds the totals of a subtree.
type summary struct {
	dirs, files  int64
	length, disk int64 // bytes; bytes with all replicas
}

// summaryReaders is the number of directories that summarize lists concurrently.
const summaryReaders = 16

// summarize adds up everything at and below o, each inode once; links are counted as files and not
// followed.
func summarize(ctx context.Context, sh *shell.Shell, o shell.Operand) (summary, error) {
	c := counter{sh: sh, seen: map[uint64]bool{}}
	g, ctx := errgroup.WithContext(ctx)
	c.group = g
	g.SetLimit(summaryReaders)
	if err := c.visit(ctx, o); err != nil {
		return summary{}, err
	}
	if err := g.Wait(); err != nil {
		return summary{}, err
	}
	return c.total, nil
}

type counter struct {
	sh    *shell.Shell
	group *errgroup.Group

	mu    sync.Mutex // guards total and seen
	total summary
	seen  map[uint64]bool // inodes with several links
}

func (c *counter) visit(ctx context.Context, o shell.Operand) error {
	c.mu.Lock()
	if o.IsDir() {
		c.total.dirs++
	} else if o.Info.Nlink < 2 || !c.seen[uint64(o.Info.Inode)] {
		c.seen[uint64(o.Info.Inode)] = o.Info.Nlink > 1
		c.total.files++
		if o.Info.Mode.IsRegular() {
			c.total.length += o.Info.Size
			c.total.disk += o.Info.Size * int64(o.Info.Replication)
		}
	}
	c.mu.Unlock()
	if !o.IsDir() {
		return nil
	}
	list := func() error {
		items, err := c.sh.List(ctx, o)
		if err != nil {
			return err
		}
		for _, item := range items {
			if err := c.visit(ctx, item); err != nil {
				return err
			}
		}
		return nil
	}
	if !c.group.TryGo(list) {
		return list() // all workers are busy, so descend in this goroutine
	}
	return nil
}
