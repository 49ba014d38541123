package csi

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"dfs/client"
	"dfs/internal/namespace"
)

// store keeps volumes and snapshots in one directory of a cluster. Each of its operations can be
// repeated, also after an interruption at any step.
type store struct {
	c      *client.Client // acts as root
	root   string
	member string // the name in the login, for advice
}

// protection has the flags that forbid renaming or removing an inode.
const protection = client.Immutable | client.AppendOnly

// The prefixes of the temporary names beside a volume's data.
const (
	incomingPrefix  = "incoming-"  // a tree that one attempt is preparing
	discardedPrefix = "discarded-" // such a tree while it is being removed
)

func (s *store) dir(volume string) string  { return path.Join(s.root, volumesDir, volume) }
func (s *store) data(volume string) string { return path.Join(s.dir(volume), dataDir) }

func (s *store) handle(volume, snapshot string) handle {
	return handle{s.c.ClusterID().String(), rootHash(s.root), volume, snapshot}
}

func (s *store) newTokenAdvice() string {
	return fmt.Sprintf("give the driver a new token from 'dfs admin token client %s --root --path %s --provisioner'",
		cmp.Or(s.member, "NAME"), cmp.Or(s.root, "DIR"))
}

// ownVolume returns the name in the id of a dynamic volume of this cluster and directory.
func (s *store) ownVolume(id string) (string, error) {
	h, ok := parseVolumeID(id)
	switch {
	case !ok:
		return "", notFound("the driver has not created a volume %.200q; it does not resize, snapshot or clone static volumes", id)
	case h.cluster != s.c.ClusterID().String():
		return "", notFound("volume %s is unknown: %s", id, otherCluster(h.cluster, s.c.ClusterID()))
	}
	return h.volume, h.checkRoot(s.root)
}

// exists reports whether a volume has its data.
func (s *store) exists(ctx context.Context, volume string) (bool, error) {
	_, err := s.c.Lstat(ctx, s.data(volume))
	return err == nil, ignoreMissing(err)
}

// open returns the record of a volume that exists, and corrects its quota. The size is raised to
// what the quota allows. It is 0 if the volume has neither record nor quota. If only the data is
// missing, open returns the record with NotFound.
func (s *store) open(ctx context.Context, volume string) (volumeRecord, error) {
	info, err := s.c.Lstat(ctx, s.data(volume))
	if ignoreMissing(err) != nil {
		return volumeRecord{}, err
	}
	missing := err != nil
	r, err := s.recordOf(ctx, volume) // only now, because it appears together with the data
	switch {
	case err != nil:
		return r, err
	case missing:
		return r, missingVolume(s.data(volume))
	case !info.IsDir():
		return r, failedPrecondition("%s is not a directory: an administrator must put the volume's directory back", s.data(volume))
	}
	fitted, err := s.fitQuota(ctx, volume, s.data(volume), r)
	if err == nil && r.Name != "" && fitted.Replication != r.Replication {
		err = s.commitRecord(ctx, &client.Batch{}, fitted)
	}
	return fitted, err
}

func missingVolume(dir string) error {
	return notFound("the volume's directory %s does not exist: it was deleted, or the masters were restored from an older backup; "+
		"restore it with 'dfs undelete', or delete the claim and create a new one", dir)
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
	if failed := errors.Join(s.dropCloneSnapshot(ctx, o.recipe.Volume, o.name), s.tidy(ctx, o.name)); failed != nil {
		return 0, unavailable("%v; cannot remove the unfinished volume: %v", plain(s.explain(err)), failed)
	}
	if size, again := s.existing(ctx, o); !isNotFound(again) { // another controller was faster
		return size, again
	}
	return 0, err
}

// existing returns the size of the ordered volume, if it exists and matches.
func (s *store) existing(ctx context.Context, o order) (int64, error) {
	r, err := s.open(ctx, o.name)
	if err != nil {
		return 0, err
	}
	if r.Name == "" || r.recipe != o.recipe || !o.size.has(r.Size) {
		return 0, alreadyExists("volume %s exists with another size, source or parameters (%d bytes, %+v): choose another name", o.name, r.Size, r.recipe)
	}
	return r.Size, s.setFlags(ctx, r)
}

// setFlags completes the creation of a volume whose source has a protected top directory.
func (s *store) setFlags(ctx context.Context, r volumeRecord) error {
	if r.Flags == 0 {
		return nil
	}
	if err := s.c.SetFlags(ctx, s.data(r.Name), r.Flags); err != nil {
		return err
	}
	r.Flags = 0
	return s.commitRecord(ctx, &client.Batch{}, r)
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
	r := volumeRecord{recipe: o.recipe, Name: o.name, Size: size, Replication: from.record.Replication, Kubernetes: o.kubernetes}
	if from.volume != "" {
		r.Flags, err = s.copy(ctx, r, from, incoming, progress)
	} else {
		err = s.c.Mkdir(ctx, incoming, 0o700)
	}
	if err != nil {
		return 0, err
	}
	if err = s.publish(ctx, r, incoming, from.top(o.recipe)); errors.Is(err, client.ErrNotExist) {
		err = aborted("another controller has taken over the creation of volume %s", o.name)
	}
	return size, err
}

// publish gives a complete tree the owner and mode that top names, and makes it the volume's data.
func (s *store) publish(ctx context.Context, r volumeRecord, incoming string, top recipe) error {
	if r.Flags != 0 {
		if err := s.c.SetFlags(ctx, incoming, 0); err != nil {
			return err
		}
	}
	if top.UID != unset || top.GID != unset {
		if err := s.c.Chown(ctx, incoming, top.UID, top.GID); err != nil {
			return err
		}
	}
	var b client.Batch
	if top.Mode != unset {
		if err := s.c.SetACL(ctx, incoming, nil); err != nil { // the source's ACL would override the mode
			return err
		}
		b.Chmod(incoming, namespace.FileMode(namespace.TypeDir|uint32(top.Mode)))
	}
	if err := s.setSize(ctx, r.Name, r.Size, r.Replication); err != nil { // only now, because the source may have exceeded its quota
		return err
	}
	r, err := s.fitQuota(ctx, r.Name, incoming, r)
	if err != nil {
		return err
	}
	b.If(client.Absent(s.data(r.Name)))
	b.Rename(incoming, s.data(r.Name))
	if err := s.commitRecord(ctx, &b, r); err != nil {
		return err
	}
	return s.setFlags(ctx, r)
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
		err = s.discardAttempts(ctx, volume)
	}
	if err != nil {
		return err
	}
	return s.disinherit(ctx, s.dir(volume))
}

// disinherit undoes what a default ACL above has done to a volume's outer directory, so that it
// does not reach the volume's files. It removes the default ACL last, so that it can be repeated.
func (s *store) disinherit(ctx context.Context, dir string) error {
	info, err := s.c.Lstat(ctx, dir)
	if err != nil || info.Attr.DefaultACL == "" {
		return err
	}
	if err := s.c.SetACL(ctx, dir, nil); err != nil {
		return err
	}
	if err := s.c.Chmod(ctx, dir, 0o755); err != nil {
		return err
	}
	return s.c.SetDefaultACL(ctx, dir, nil)
}

// discardAttempts removes the unfinished trees of a volume. It renames each first, because a large
// removal can take several commands, and its attempt must not publish what is left.
func (s *store) discardAttempts(ctx context.Context, volume string) error {
	entries, err := s.c.ReadDir(ctx, s.dir(volume))
	for _, e := range entries {
		name := path.Join(s.dir(volume), e.Name())
		if id, ok := strings.CutPrefix(e.Name(), incomingPrefix); ok {
			discarded := path.Join(s.dir(volume), discardedPrefix+id)
			if err := s.unprotect(ctx, name, e); err != nil {
				return err
			}
			if err := ignoreMissing(s.c.Rename(ctx, name, discarded)); err != nil {
				return err
			}
			name = discarded
		} else if !strings.HasPrefix(e.Name(), discardedPrefix) {
			continue
		}
		if err := s.removeCopy(ctx, name); err != nil {
			return err
		}
	}
	return ignoreMissing(err)
}

// removeCopy removes an unfinished tree, even if it has got protected files from its source.
func (s *store) removeCopy(ctx context.Context, tree string) error {
	if err := s.c.RemoveAll(ctx, tree); !errors.Is(err, client.ErrPermission) {
		return err
	}
	if err := s.c.Walk(ctx, tree, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return ignoreMissing(err)
		}
		return s.unprotect(ctx, name, e.(*client.FileInfo))
	}); err != nil {
		return err
	}
	return s.c.RemoveAll(ctx, tree)
}

func (s *store) unprotect(ctx context.Context, name string, info *client.FileInfo) error {
	if info.Attr.Flags&protection == 0 {
		return nil
	}
	return ignoreMissing(s.c.SetFlags(ctx, name, 0))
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

// delete removes only files that the record proves to be the volume's.
func (s *store) delete(ctx context.Context, volume string) error {
	exists, err := s.exists(ctx, volume)
	if err != nil {
		return err
	}
	r, err := s.recordOf(ctx, volume)
	switch {
	case err != nil:
		return err
	case r.Name != "":
		err = s.c.RemoveAll(ctx, s.data(volume))
	case exists:
		err = failedPrecondition("%s lacks the attribute %s, so it may not be the volume's directory: an administrator must remove it or move it away",
			s.dir(volume), recordName)
	}
	if err != nil {
		return err
	}
	return s.removeRemains(ctx, volume, r)
}

// removeRemains deletes the temporary snapshots that involve a missing volume, and then calls tidy.
func (s *store) removeRemains(ctx context.Context, volume string, r volumeRecord) error {
	if err := s.dropCloneSnapshot(ctx, r.Volume, volume); err != nil {
		return err
	}
	if err := s.dropUnusedCloneSnapshots(ctx, volume); err != nil {
		return err
	}
	return s.tidy(ctx, volume)
}

// expand returns the new size. It never shrinks a volume.
func (s *store) expand(ctx context.Context, volume string, want sizeRange) (int64, error) {
	r, err := s.open(ctx, volume)
	switch {
	case err != nil:
		return 0, err
	case r.Size > 0 && want.has(r.Size): // an interrupted call may have set only the quota
	case r.Size > want.least:
		return 0, outOfRange("the volume has %d bytes, and cannot shrink: copy its files into a smaller one", r.Size)
	default:
		r.Size = want.choose(maxSize)
	}
	if err := s.setSize(ctx, volume, r.Size, r.Replication); err != nil || r.Name == "" {
		return r.Size, err
	}
	return r.Size, s.commitRecord(ctx, &client.Batch{}, r)
}
