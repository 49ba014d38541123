package fusefs_test

import (
	"context"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// wrapped passes every call on, but hides the types of a backend and of its files.
type wrapped struct{ fusefs.Backend }

type wrappedFile struct{ fusefs.File }

func (b wrapped) Open(ctx context.Context, who client.Caller, inode dfs.InodeID, read, write, appends bool) (fusefs.File, fusefs.Attr, error) {
	f, a, err := b.Backend.Open(ctx, who, inode, read, write, appends)
	return wrappedFile{f}, a, err
}

func (b wrapped) Create(
	ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte, node client.NewNode, exclusive, truncate bool,
) (fusefs.File, fusefs.Attr, error) {
	f, a, err := b.Backend.Create(ctx, who, parent, name, node, exclusive, truncate)
	return wrappedFile{f}, a, err
}

// A test that wrapped the backend turned off the mount's protection against lost writes.
func TestWrappedBackendReportsLostWrites(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	cluster, err := start(roleCluster, t.TempDir(), "30s", "crashable")
	must(t, err)
	t.Cleanup(cluster.kill)
	mount, _ := mountOf(t, cluster.said, "wrapped")
	b := &blackout{&scene{T: t, mount: mount, here: mount}, cluster, mount + "/f"}
	b.must(errors.Join(os.WriteFile(b.file, syncedText, 0o666), fusefs.Flush(b.file)))

	created := b.overwrites(mount + "/new")
	end := b.shell(`exec 3<>f; printf %9000s lost >&3; dd if=f iflag=direct count=8 of=/dev/null status=none; pause`)
	b.failPower()
	for range 3 { // The kernel may cache the new length.
		_, err := created.Stat()
		b.must(err)
		b.want("a read beyond the end", reads(created), unix.EIO)
	}
	b.want("a read while the writer runs", b.reopenAndRead(), unix.EIO)
	end()
	b.wantText(b.file, syncedText)
	b.want("flush", fusefs.Flush(b.file), unix.EIO)
}
