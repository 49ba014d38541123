package csi

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
)

// store keeps volumes and snapshots in one directory of a cluster. Each of its operations can be
// repeated, also after an interruption at any step.
type store struct {
	c    *client.Client // acts as root
	root string
}

// recordName is the extended attribute of a volume's directory that has its volumeRecord.
const recordName = "trusted.dfs.csi"

// The prefixes of the temporary names beside a volume's data.
const (
	incomingPrefix  = "incoming-"  // a tree that one attempt is preparing
	discardedPrefix = "discarded-" // such a tree while it is being removed
)

func (s *store) dir(volume string) string  { return path.Join(s.root, volumesDir, volume) }
func (s *store) data(volume string) string { return path.Join(s.dir(volume), dataDir) }

func (s *store) handle(volume, snapshot string) handle {
	return handle{s.c.ClusterID().String(), volume, snapshot}
}

func newTokenAdvice(root string) string {
	return fmt.Sprintf("give the driver a new token from 'dfs admin token client NAME --root --path %s --provisioner'", root)
}

// ownVolume returns the name in the id of a dynamic volume of this cluster.
func (s *store) ownVolume(id string) (string, error) {
	h, ok := parseVolumeID(id)
	switch {
	case !ok:
		return "", notFound("the driver has not created a volume %.200q; it does not resize, snapshot or clone static volumes", id)
	case h != s.handle(h.volume, ""):
		return "", notFound("volume %s is unknown: %s", id, otherCluster(h.cluster, s.c.ClusterID()))
	}
	return h.volume, nil
}

// sizeOf returns the size of a volume in bytes, or 0 if an administrator has cleared its quota.
func (s *store) sizeOf(ctx context.Context, volume string) (int64, error) {
	info, err := s.c.Lstat(ctx, s.data(volume))
	switch {
	case errors.Is(err, client.ErrNotExist):
		return 0, missingVolume(s.data(volume))
	case err != nil:
		return 0, err
	case !info.IsDir():
		return 0, failedPrecondition("%s is not a directory: an administrator must put the volume's directory back", s.data(volume))
	}
	quotas, err := s.c.Admin().QuotasAbove(ctx, s.dir(volume))
	if err != nil || len(quotas) == 0 || quotas[0].Path != s.dir(volume) {
		return 0, err
	}
	return max(0, quotas[0].SpaceLimit) / dfs.DefaultReplication, nil
}

func missingVolume(dir string) error {
	return notFound("the volume's directory %s does not exist: it was deleted, or the masters were restored from an older backup; "+
		"restore the directory, or delete the claim and create a new one", dir)
}

func (s *store) setSize(ctx context.Context, volume string, size int64) error {
	return s.c.Admin().SetQuota(ctx, s.dir(volume), client.QuotaChange{Space: new(size * dfs.DefaultReplication)})
}

// create returns the size of the volume that it has created, or that already matches the order.
// Unless it returns Unavailable, a failure leaves nothing behind.
func (s *store) create(ctx context.Context, o order, progress func(client.RestoreTotals)) (int64, error) {
	size, err := s.existing(ctx, o)
	if !isNotFound(err) {
		return size, err
	}
	if size, err = s.build(ctx, o, progress); err == nil || inDoubt(err) {
		return size, err
	}
	if failed := errors.Join(s.dropCloneSnapshot(ctx, o), s.tidy(ctx, o.name)); failed != nil {
		return 0, unavailable("%v; cannot remove the unfinished volume: %v", plain(s.explain(err)), failed)
	}
	if size, again := s.existing(ctx, o); !isNotFound(again) { // another controller was faster
		return size, again
	}
	return 0, err
}

// existing returns the size of the ordered volume, if it exists and matches.
func (s *store) existing(ctx context.Context, o order) (int64, error) {
	size, err := s.sizeOf(ctx, o.name)
	if err != nil {
		return 0, err
	}
	text, err := s.c.Getxattr(ctx, s.dir(o.name), recordName)
	if err != nil && !errors.Is(err, client.ErrNoAttr) {
		return 0, err
	}
	var record volumeRecord
	if json.Unmarshal(text, &record) != nil || record != o.record || size > 0 && !o.size.has(size) {
		return 0, alreadyExists("volume %s exists with another size, source or parameters (%d bytes, %s): choose another name", o.name, size, text)
	}
	return size, nil
}

// build prepares a tree under a name that only this attempt uses. So if another controller has
// discarded the tree and begun its own, the final rename fails, and cannot publish an incomplete
// one.
func (s *store) build(ctx context.Context, o order, progress func(client.RestoreTotals)) (int64, error) {
	from, err := s.sourceOf(ctx, o)
	if err != nil {
		return 0, err
	}
	size := o.size.choose(max(from.size, defaultSize))
	if size < from.size {
		return 0, outOfRange("the source has a size of %d bytes: request at least as much", from.size)
	}
	if err := s.makeDir(ctx, o.name); err != nil {
		return 0, err
	}
	incoming := path.Join(s.dir(o.name), incomingPrefix+rand.Text())
	var b client.Batch
	if from.volume != "" {
		err = s.copy(ctx, o, from, incoming, progress)
	} else if err = s.c.Mkdir(ctx, incoming, 0o700); err == nil {
		err = s.c.Chown(ctx, incoming, int(o.record.UID), int(o.record.GID))
		b.Chmod(incoming, namespace.FileMode(namespace.TypeDir|o.record.Mode))
	}
	if err != nil {
		return 0, err
	}
	if err := s.setSize(ctx, o.name, size); err != nil { // only now, because the source may have exceeded its quota
		return 0, err
	}
	text, err := json.Marshal(o.record)
	if err != nil {
		return 0, err
	}
	b.If(client.Absent(s.data(o.name)))
	b.Setxattr(s.dir(o.name), recordName, text)
	b.Rename(incoming, s.data(o.name))
	if err = s.c.Commit(ctx, &b); errors.Is(err, client.ErrNotExist) {
		err = aborted("another controller has taken over the creation of volume %s", o.name)
	}
	return size, err
}

// makeLayout creates the driver's own directories, which only root may enter. They can vanish again
// when the masters are restored.
func (s *store) makeLayout(ctx context.Context) error {
	if err := s.c.MkdirAll(ctx, path.Join(s.root, volumesDir), 0o700); err != nil {
		return err
	}
	return s.c.MkdirAll(ctx, path.Join(s.root, snapshotsDir), 0o700)
}

// makeDir creates a volume's outer directory, or clears it of earlier attempts. The directory is
// open to all users, because a pod passes it on the way into a snapshot.
func (s *store) makeDir(ctx context.Context, volume string) error {
	err := s.c.Mkdir(ctx, s.dir(volume), 0o755)
	if errors.Is(err, client.ErrNotExist) {
		if err = s.makeLayout(ctx); err == nil {
			err = s.c.Mkdir(ctx, s.dir(volume), 0o755)
		}
	}
	if errors.Is(err, client.ErrExist) {
		return s.discardAttempts(ctx, volume)
	}
	return err
}

// discardAttempts removes the unfinished trees of a volume. It renames each first, because a large
// removal can take several commands, and its attempt must not publish what is left.
func (s *store) discardAttempts(ctx context.Context, volume string) error {
	entries, err := s.c.ReadDir(ctx, s.dir(volume))
	for _, e := range entries {
		name := path.Join(s.dir(volume), e.Name())
		if id, ok := strings.CutPrefix(e.Name(), incomingPrefix); ok {
			discarded := path.Join(s.dir(volume), discardedPrefix+id)
			if err := ignoreMissing(s.c.Rename(ctx, name, discarded)); err != nil {
				return err
			}
			name = discarded
		} else if !strings.HasPrefix(e.Name(), discardedPrefix) {
			continue
		}
		if err := s.c.RemoveAll(ctx, name); err != nil {
			return err
		}
	}
	return ignoreMissing(err)
}

// tidy removes what is left of a volume that does not exist.
func (s *store) tidy(ctx context.Context, volume string) error {
	if err := s.discardAttempts(ctx, volume); err != nil {
		return err
	}
	return s.removeIfUnused(ctx, volume)
}

// removeIfUnused removes a volume's outer directory, unless it has entries or snapshots.
func (s *store) removeIfUnused(ctx context.Context, volume string) error {
	if err := s.c.Rmdir(ctx, s.dir(volume)); !errors.Is(err, client.ErrNotEmpty) {
		return ignoreMissing(err)
	}
	return nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, client.ErrNotExist) {
		return nil
	}
	return err
}

func (s *store) delete(ctx context.Context, volume string) error {
	if err := s.c.RemoveAll(ctx, s.data(volume)); err != nil {
		return err
	}
	return s.tidy(ctx, volume)
}

// expand returns the new size. It never shrinks a volume.
func (s *store) expand(ctx context.Context, volume string, want sizeRange) (int64, error) {
	size, err := s.sizeOf(ctx, volume)
	switch {
	case err != nil:
		return 0, err
	case size > 0 && want.has(size):
		return size, nil
	case size > want.least:
		return 0, outOfRange("the volume has %d bytes, and cannot shrink: copy its files into a smaller one", size)
	}
	size = want.choose(maxSize)
	return size, s.setSize(ctx, volume, size)
}
