package csi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
)

// If a node's mount is lost, its targets stay dead, and the kubelet does not publish them again.
// This file binds the new mount there, so that containers work after their next restart.

// rebindInterval is shorter than the kubelet's first delay before it restarts a container.
const rebindInterval = 5 * time.Second

// subPathsDir is where the kubelet binds the parts of a pod's volumes that containers name as
// subPath.
const subPathsDir = "volume-subpaths"

// keepBound calls rebind until ctx ends.
func (n *node) keepBound(ctx context.Context) {
	tick := time.NewTicker(rebindInterval)
	defer tick.Stop()
	for reported := map[string]error{}; ; {
		failed := n.rebind(ctx)
		for target, err := range failed {
			if reported[target] == nil && ctx.Err() == nil {
				n.log.Warn("cannot bind the new mount at a dead target; if this lasts, delete its pod", "target", target, "error", err)
			}
		}
		reported = failed
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// rebind repairs the dead targets of this driver, and returns the errors by target.
func (n *node) rebind(ctx context.Context) map[string]error {
	table, _ := cli.MountTable() // the next round tries again
	mount, err := n.mount(table)
	if err != nil {
		return nil
	}
	pods, err := filepath.EvalSymlinks(filepath.Join(n.kubeletDir, "pods"))
	if err != nil {
		return nil // the node has no pods
	}
	failed := map[string]error{}
	for _, m := range table {
		// On the live mount, only a subPath can need repair.
		subPath := strings.HasPrefix(m.Dir, pods+"/") && strings.Contains(m.Dir, "/"+subPathsDir+"/")
		if !m.IsCluster() || m.Device == mount.Device && (!subPath || !n.isStale(ctx, m.Dir)) {
			continue
		}
		if top, _ := topMount(table, m.Dir); top != m {
			continue
		}
		id, subPath, ours := n.volumeAt(pods, m.Dir)
		switch {
		case !ours:
			continue
		case subPath:
			err = n.dropSubPath(ctx, m)
		default:
			err = n.rebindTarget(ctx, m, id, mount)
		}
		if err != nil && !errors.Is(err, errNotDead) {
			failed[m.Dir] = err
		}
	}
	return failed
}

// volumeAt returns the id of the volume that the kubelet has recorded for a mount point, if that is
// this driver's. The mount point is a target, or the kubelet's own bind mount for a subPath.
func (n *node) volumeAt(pods, dir string) (id string, subPath, ours bool) {
	const plugin = "kubernetes.io~csi"
	below, inside := strings.CutPrefix(dir, pods+"/")
	var volume string
	switch p := strings.Split(below, "/"); {
	case !inside || len(p) != 5:
		return "", false, false
	case p[1] == "volumes" && p[2] == plugin && p[4] == "mount":
		volume = filepath.Dir(dir)
	case p[1] == subPathsDir: // POD/volume-subpaths/VOLUME/CONTAINER/INDEX
		volume, subPath = filepath.Join(pods, p[0], "volumes", plugin, p[2]), true
	default:
		return "", false, false
	}
	id, ours = n.recordedVolume(volume)
	return id, subPath, ours
}

// recordedVolume returns the id that the kubelet has stored in the directory above a target, and
// whether that is this driver's.
func (n *node) recordedVolume(dir string) (id string, ours bool) {
	var record struct{ DriverName, VolumeHandle string }
	text, err := os.ReadFile(filepath.Join(dir, "vol_data.json"))
	ours = err == nil && json.Unmarshal(text, &record) == nil && record.DriverName == n.driver
	return record.VolumeHandle, ours
}

// pathAttribute has a static volume's path, on the kubelet's directory above the target. The
// kubelet does not store that path, and the mount table follows a rename. A file there would keep
// the kubelet from removing the directory.
const pathAttribute = "trusted.dfs.csi.path"

func (n *node) recordPath(target, dir string) {
	if err := unix.Setxattr(filepath.Dir(target), pathAttribute, []byte(dir), 0); err != nil {
		n.log.Warn("cannot record a static volume's path; if you rename its directory, delete the pod", "target", target, "error", err)
	}
}

// staticOrigin returns the path that was recorded for a target, or else the one that it shows.
func staticOrigin(target cli.Mount) origin {
	dir := make([]byte, unix.PathMax)
	if n, err := unix.Getxattr(filepath.Dir(target.Dir), pathAttribute, dir); err == nil {
		return origin{static: string(dir[:n]), movable: true}
	}
	return origin{static: clusterPath(target)}
}

func (n *node) rebindTarget(ctx context.Context, old cli.Mount, id string, mount cli.Mount) error {
	from := staticOrigin(old)
	masters, _, _ := strings.Cut(old.Source, ":/")
	if h, dynamic := parseVolumeID(id); dynamic {
		from = dynamicOrigin(h)
	} else if !slices.ContainsFunc(strings.Split(masters, ","), mount.Names) { // a static volume's id names no cluster
		return fmt.Errorf("it was bound from %s, but the new mount is of %s", old.Source, mount.Source)
	}
	var err error
	if from.reservation, err = recordedReservation(old.Dir); err != nil {
		return err
	}
	from.renews = true
	b, err := n.prepare(ctx, from, old.Dir, attributesOf(old))
	if err != nil {
		return err
	}
	defer b.Close()
	return n.replaceIfDead(ctx, b, old.Dir)
}

// errNotDead means that a target has no mount, or one that may still serve its containers.
var errNotDead = errors.New("the target has no dead mount")

// replaceIfDead puts a binding in place of a dead one of the same volume.
func (n *node) replaceIfDead(ctx context.Context, b *binding, target string) error {
	return n.ifDead(ctx, target, n.isDead, func(old cli.Mount) error {
		if !b.shows(old) && !b.succeeds(old) {
			return b.checkSame(old)
		}
		err := b.replace(target)
		if err == nil {
			n.log.Info("bound the new mount at a dead target", "target", target)
		}
		return err
	})
}

// dropSubPath unmounts a dead or stale subPath. The kubelet binds it again before it starts the
// container.
func (n *node) dropSubPath(ctx context.Context, m cli.Mount) error {
	unusable := func(ctx context.Context, dir string) bool { return n.isDead(ctx, dir) || n.isStale(ctx, dir) }
	return n.ifDead(ctx, m.Dir, unusable, func(cli.Mount) error { return detach(m.Dir) })
}

func (n *node) isDead(ctx context.Context, target string) bool {
	_, err := n.statfs(ctx, target)
	return fusefs.IsDead(err)
}

// isStale reports whether another client has removed or replaced what a mount point shows. The
// kubelet makes the same call before it starts a container, and gives up if that fails.
func (n *node) isStale(ctx context.Context, target string) bool {
	_, err := ask(ctx, n, target, func() (os.FileInfo, error) { return os.Lstat(target) }, func(os.FileInfo) {})
	return isGone(err)
}

// ifDead runs fn under the target's lock if dead holds for its mount, and otherwise returns
// errNotDead.
func (n *node) ifDead(ctx context.Context, target string, dead func(context.Context, string) bool, fn func(cli.Mount) error) error {
	table, err := cli.MountTable()
	old, _ := topMount(table, target)
	if err != nil || !old.IsCluster() {
		return errors.Join(err, errNotDead)
	}
	if !dead(ctx, target) {
		return errNotDead
	}
	unlock, err := lock(ctx, &n.targets, target)
	if err != nil {
		return err
	}
	defer unlock()
	if table, err = cli.MountTable(); err != nil {
		return err
	}
	if now, _ := topMount(table, target); now.ID != old.ID || now.Device != old.Device { // it was unpublished or replaced meanwhile
		return errNotDead
	}
	return fn(old)
}
