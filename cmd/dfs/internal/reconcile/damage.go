package reconcile

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/async"
)

// A lost chunk is in no diff. This file asks the leaders for such chunks.

// missing is the problem of a chunk of which no part can be read.
const missing = "missing"

// Damage is one name of a live file that has a chunk without a good replica.
type Damage struct {
	Path  string // relative
	Inode client.InodeID
}

var errReturning = errors.New("a chunkserver has not reported its chunks yet; repeat the command")

// FindDamage returns the unreadable files below d. It waits for chunkservers that are starting,
// whose chunks would all look lost.
func (d Dir) FindDamage(ctx context.Context) ([]Damage, error) {
	for pause := time.Second; ; pause *= 2 {
		all, err := d.check(ctx)
		if !errors.Is(err, errReturning) || pause > time.Minute || async.Sleep(ctx, pause) != nil {
			return all, cli.Explain(d.Shown, err)
		}
	}
}

// check runs fsck once. After a power failure, a live server can have a chunk that the leader still
// misses, so check tries such chunks. A read that fails is slow, and ends those tries.
func (d Dir) check(ctx context.Context) (all []Damage, _ error) {
	_, about, err := d.Client.Snapshots(d.Pin(ctx), d.Path) // for the path without symbolic links
	if err != nil {
		return nil, err
	}
	tries := true
	_, err = d.Client.Admin().Fsck(d.Pin(ctx), d.Path, client.FsckOptions{}, func(f client.Finding) error {
		path, below := strings.CutPrefix(f.Path, strings.TrimSuffix(about.Path, "/")+"/")
		switch {
		case !below:
			return errors.New("the directory has just been moved; repeat the command")
		case f.Live > 0, len(all) > 0 && all[len(all)-1].Path == path:
			return nil
		case hasServer(f, "returning"):
			return errReturning
		case tries && f.Problem == missing && f.Code == (client.Code{}) && hasServer(f, "live"):
			if tries = d.canRead(ctx, f); tries {
				return nil
			}
		}
		all = append(all, Damage{path, f.Inode})
		return nil
	})
	return all, err
}

// hasServer reports whether one of a lost chunk's servers is in a state.
func hasServer(f client.Finding, state string) bool {
	return f.Left != nil && slices.ContainsFunc(f.Left.Replicas, func(r client.Remnant) bool { return r.State == state })
}

// canRead reports whether the last byte of a chunk can be read.
func (d Dir) canRead(ctx context.Context, f client.Finding) bool {
	file, a, err := d.Client.Inodes().OpenFile(ctx, client.Caller{}, f.Inode, true, false)
	if err != nil {
		return false
	}
	defer file.Close()
	_, err = file.ReadAt(make([]byte, 1), min(a.Size, (f.Index+1)*a.ChunkSize)-1)
	return err == nil && a.Size > f.Index*a.ChunkSize
}

// isDamaged reports whether the live inode of a file of the copy is unreadable. a may be nil.
func (w *walk) isDamaged(a *client.Attr) bool {
	return a != nil && w.damaged[w.inodes.LiveInode(a.Inode)]
}

// loss is what the source's leader knows of a file's worst chunk.
type loss int

const (
	noLoss    loss = iota // or the leader does not answer
	suspected             // it has no good replica, but a read may succeed
	certain
)

func (w *walk) lossAtSource(ctx context.Context, e *entry) (worst loss) {
	if e.from.Chunks == 0 {
		return noLoss
	}
	_, _ = w.Source.Client.Admin().Fsck(rootedAt(ctx, e.dir.from), "/"+e.name, client.FsckOptions{}, func(f client.Finding) error {
		switch {
		case f.Live > 0:
		case f.Problem != missing, hasServer(f, "away"), hasServer(f, "returning"):
			worst = max(worst, suspected)
		default:
			worst = certain
		}
		return nil
	})
	return worst
}
