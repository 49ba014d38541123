package releasetest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// A release that has storage policies keeps a directory with one. Its files have two replicas and
// the code 2+1, so a chunk with three servers is coded.
const (
	codedDir         = "/coded"
	codedReplication = 2
	codedFragments   = 3
)

// codedFiles are the files in codedDir whose first chunk is coded.
var codedFiles = []string{codedDir + "/one-chunk", codedDir + "/two-chunks", codedDir + "/coded-twice"}

// coded sets the policy with the release's command, because earlier SDKs lack the call.
func (k *keeper) coded(bin string) {
	if exec.Command(bin, "help", "policy").Run() != nil {
		return
	}
	k.must(k.c.Mkdir(k.ctx, codedDir, 0o755))
	masters := strings.Join(k.p.Masters(), ",")
	set := exec.Command(bin, "policy", "set", "--masters", masters, codedDir, "--replication", "2", "--after", "0", "--code", "2+1")
	set.Stderr = os.Stderr
	k.must(set.Run())
	k.file(codedFiles[0], dfs.MiB+4097, client.CreateOptions{})
	k.file(codedFiles[1], 2*dfs.MiB+5000, client.CreateOptions{ChunkSize: 2 * dfs.MiB}) // the second is too small
	k.file(codedFiles[2], 3*dfs.MiB/2, client.CreateOptions{})
	k.file(codedDir+"/removed", dfs.MiB, client.CreateOptions{})
	k.must(awaitCoded(k.ctx, k.c, codedFiles[2], codedDir+"/removed"))
	k.must(k.c.Remove(k.ctx, codedDir+"/removed"))
	k.change(codedFiles[2], func(f *client.File) {
		k.must(f.Truncate(k.ctx, 5*dfs.MiB/4+1))
		_, err := f.Append(k.ctx, []byte("the end"))
		k.must(err)
	})
	k.must(awaitCoded(k.ctx, k.c, codedFiles...))
}

// isCoded reports whether the first chunk of a file in codedDir is coded.
func isCoded(ctx context.Context, c *client.Client, name string) (bool, error) {
	f, err := c.Open(ctx, name)
	if err != nil {
		return false, err
	}
	first, err := f.Locate(ctx, 0, 1)
	return len(first) == 1 && len(first[0].Replicas) == codedFragments, errors.Join(err, f.Close())
}

func awaitCoded(ctx context.Context, c *client.Client, names ...string) error {
	for len(names) > 0 {
		if coded, err := isCoded(ctx, c, names[0]); err != nil {
			return err
		} else if coded {
			names = names[1:]
			continue
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%s is not coded", names[0])
		}
	}
	return nil
}

func (r release) hasCodedFiles() bool { return r.tree[strconv.Quote(codedDir)] != "" }

// checkStripes reads the coded files without each chunkserver in turn, because other reads never
// use the parity fragments.
func (o *opened) checkStripes() {
	o.t.Helper()
	if !o.release.hasCodedFiles() {
		return
	}
	for i := range codedFragments {
		o.must(o.cl.KillChunkserver(o.ctx, i))
		for _, name := range codedFiles {
			coded, err := isCoded(o.ctx, o.c, name)
			o.must(err)
			sum, err := content(o.ctx, o.c, name)
			o.must(err)
			if was := o.release.tree[strconv.Quote(name)]; !coded || !strings.HasSuffix(was, sum) {
				o.t.Errorf("without chunkserver %d, %s has %s, and is coded: %v; it was %s", i, name, sum, coded, was)
			}
		}
		o.must(o.cl.StartChunkserver(o.ctx, i))
	}
}

// checkPolicy checks that the release's policy has applied to a new file, and codes the files again
// that changeAll has written to. They count as open until the release's sessions have ended.
func (o *opened) checkPolicy() {
	o.t.Helper()
	if !o.release.hasCodedFiles() {
		return
	}
	i, err := o.c.Lstat(o.ctx, path.Join(codedDir, "newer"))
	o.must(err)
	if i.Attr.Replication != codedReplication {
		o.t.Errorf("a new file has %d replicas, but the policy says %d", i.Attr.Replication, codedReplication)
	}
	o.must(awaitCoded(o.ctx, o.c, codedFiles...))
}
