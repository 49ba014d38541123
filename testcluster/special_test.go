package testcluster

import (
	"context"
	"fmt"
	"os"
	"syscall"
	"testing"

	"dfs/client"
)

// WriteFile on a fifo, a socket or a device used to succeed and store nothing.
func TestWriteFileOnAFifo(t *testing.T) {
	inMemory(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for _, kind := range []uint32{syscall.S_IFIFO, syscall.S_IFSOCK, syscall.S_IFCHR, syscall.S_IFBLK} {
			name := fmt.Sprintf("/%o", kind)
			_, err := c.Inodes().Make(ctx, client.Caller{}, client.RootInode, []byte(name[1:]), client.NewNode{Mode: kind | 0o666})
			check(t, err)
			check(t, c.Symlink(ctx, name, name+".link"))
			for _, path := range []string{name, name + ".link"} {
				for _, size := range []int{0, 4, 5000} {
					wantErr(t, fmt.Sprint("WriteFile of ", size, " bytes to ", path), c.WriteFile(ctx, path, make([]byte, size), 0o644), client.ErrInvalid)
				}
				wantErr(t, "a batch", commit(ctx, c, func(b *client.Batch) { b.WriteFile(path, []byte("data"), 0o644) }), client.ErrInvalid)
				wantErr(t, "an open to append", second(c.OpenFile(ctx, path, os.O_WRONLY|os.O_APPEND, 0)), client.ErrInvalid)
			}
			wantErr(t, "a batch that moves it there first", commit(ctx, c, func(b *client.Batch) {
				b.Rename(name, "/moved")
				b.WriteFile("/moved", []byte("data"), 0o644)
			}), client.ErrInvalid)
			check(t, second(c.Stat(ctx, name)))
		}
	})
}
