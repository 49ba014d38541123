// Package main is a program of another module: it can use only what package client itself exports.
// Its argument is a master's address; it prints what is not as the documentation of client says.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"dfs/client"
)

// holder implements client.Holder.
type holder struct{ forgotten atomic.Int64 }

func (h *holder) Forget(inodes ...client.InodeID) { h.forgotten.Add(int64(len(inodes))) }
func (h *holder) ForgetAll()                      { h.forgotten.Add(1) }

var _ client.Holder = (*holder)(nil)

// known are identifiers as a program would keep them.
type known struct {
	inode   client.InodeID
	changed client.Index
	chunks  map[client.ChunkID]client.Version
	servers map[client.ServerID]string
	cluster client.ClusterID
}

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

func run(ctx context.Context, master string) error {
	var wrong []error
	check := func(what string, ok bool) {
		if !ok {
			wrong = append(wrong, errors.New(what))
		}
	}
	var lost atomic.Bool
	c, err := client.Dial(ctx, client.Config{
		Masters: []string{master}, CacheNames: true,
		Faults: func(_ context.Context, _, method string) client.Fault {
			return client.Fault{DropReply: method == "/dfs.v1.Master/SetAttr" && !lost.Swap(true)}
		},
	})
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the checks are what counts

	for _, path := range []string{"/d", "/d/e"} {
		if err := c.Mkdir(ctx, path, 0o755); err != nil {
			return err
		}
	}
	if err := c.WriteFile(ctx, "/d/f", make([]byte, 10_000), 0o644); err != nil {
		return err
	}
	if err := c.Chmod(ctx, "/d/f", 0o600); err != nil || !lost.Load() {
		return fmt.Errorf("a change whose reply was lost: %w", err)
	}

	bob, err := client.Dial(ctx, client.Config{Masters: []string{master}, Caller: &client.Caller{UID: 1002, GID: 1002}})
	if err != nil {
		return err
	}
	defer bob.Close() //nolint:errcheck // the checks are what counts
	f, err := c.Open(ctx, "/d/f")
	if err != nil {
		return err
	}
	other, err := c.OpenFile(ctx, "/d/f", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if _, err := other.Lock(ctx, client.ExclusiveLock); err != nil {
		return err
	}
	_, missing := c.Stat(ctx, "/none")
	_, denied := bob.Open(ctx, "/d/f")
	_, locked := f.TryLock(ctx, client.SharedLock)
	_, wrote := f.Write([]byte("x"))
	_, below := c.Stat(ctx, "/d/f/x")
	late, cancel := context.WithDeadline(ctx, time.Unix(1, 0))
	defer cancel()
	_, timeout := c.Stat(late, "/d")
	for _, k := range []struct {
		err, is error
		errno   syscall.Errno
		os      func(error) bool
	}{
		{missing, client.ErrNotExist, syscall.ENOENT, os.IsNotExist},
		{c.Mkdir(ctx, "/d", 0o755), client.ErrExist, syscall.EEXIST, os.IsExist},
		{denied, client.ErrPermission, syscall.EACCES, os.IsPermission},
		{bob.Chmod(ctx, "/d", 0o777), client.ErrNotPermitted, syscall.EPERM, os.IsPermission},
		{timeout, context.DeadlineExceeded, syscall.ETIMEDOUT, os.IsTimeout},
		{c.Remove(ctx, "/d"), client.ErrNotEmpty, syscall.ENOTEMPTY, nil},
		{c.Unlink(ctx, "/d/e"), client.ErrIsDir, syscall.EISDIR, nil},
		{below, client.ErrNotDir, syscall.ENOTDIR, nil},
		{locked, client.ErrWouldBlock, syscall.EAGAIN, nil},
		{wrote, client.ErrBadHandle, syscall.EBADF, nil},
		{c.Removexattr(ctx, "/d/f", "user.x"), client.ErrNoAttr, syscall.ENODATA, nil},
		{c.Chmod(ctx, "relative", 0), client.ErrInvalid, syscall.EINVAL, nil},
	} {
		var path *fs.PathError
		check(fmt.Sprintf("%v is no *fs.PathError", k.err), errors.As(k.err, &path))
		check(fmt.Sprintf("%v is not %q", k.err, k.is), errors.Is(k.err, k.is))
		check(fmt.Sprintf("%v is not %q", k.err, k.errno), errors.Is(k.err, k.errno) && !errors.Is(k.err, syscall.EXDEV))
		check(fmt.Sprintf("package os does not know %v", k.err), k.os == nil || k.os(k.err))
	}

	info, err := c.Stat(ctx, "/d/f")
	if err != nil {
		return err
	}
	report, err := c.Admin().ClusterReport(ctx)
	if err != nil {
		return err
	}
	chunks, err := c.Admin().Chunks(ctx, "/d/f")
	if err != nil {
		return err
	}
	k := known{inode: info.Attr.Inode, changed: info.Attr.Version, cluster: report.ClusterID, chunks: map[client.ChunkID]client.Version{}, servers: map[client.ServerID]string{}}
	for _, chunk := range chunks {
		k.chunks[chunk.Chunk] = chunk.Version
	}
	for _, s := range report.Servers {
		k.servers[s.Server] = s.Addr
	}
	check(fmt.Sprintf("identifiers: %+v", k), k.inode != 0 && k.changed != 0 && k.cluster != 0 && len(k.chunks) == 1 && len(k.servers) > 0)

	_, err = client.Dial(ctx, client.Config{Masters: []string{master}, ClusterID: k.cluster + 1})
	check(fmt.Sprintf("another cluster: %v", err), errors.Is(err, client.ErrWrongCluster))

	// A holder of copies hears of changes.
	h, tree := &holder{}, c.Inodes()
	tree.HeldBy(h)
	if _, err := tree.GetAttr(ctx, client.RootInode); err != nil {
		return err
	}
	if _, err := tree.Make(ctx, client.Caller{}, client.RootInode, []byte("made"), client.NewNode{Mode: syscall.S_IFDIR | 0o755}); err != nil {
		return err
	}
	check("the holder heard of no change", h.forgotten.Load() > 0)
	return errors.Join(append(wrong, together(ctx, c))...)
}
