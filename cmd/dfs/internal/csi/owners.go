package csi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A request to delete a volume or a snapshot has only the id, which a user may have copied into
// another object, even in another Kubernetes cluster. This file decides whether it is meant.

// holdersFunc describes the Kubernetes objects that have an id. It returns the name of one that
// still needs the data, or else the times of creation of all by name, which are due for deletion.
type holdersFunc func(ctx context.Context, id string) (holder string, due map[string]time.Time, err error)

// objects asks Kubernetes about one kind of object.
type objects struct {
	holders    holdersFunc // nil outside Kubernetes
	kind       string
	handle     string // the name of the field with the id
	retain     string // how to remove only the object
	isOriginal func(name string, h handle) bool
}

func persistentVolumes(holders holdersFunc) objects {
	return objects{
		holders: holders, kind: "PersistentVolume", handle: "volumeHandle",
		retain:     "to remove only the released PersistentVolume, set its reclaim policy to Retain, and then delete it",
		isOriginal: func(name string, h handle) bool { return fileName(name) == h.volume },
	}
}

func snapshotContents(holders holdersFunc) objects {
	return objects{
		holders: holders, kind: "VolumeSnapshotContent", handle: "snapshotHandle",
		retain: "to remove only the deleted VolumeSnapshotContent, set its deletionPolicy to Retain",
		isOriginal: func(name string, h handle) bool { // both names end with the UID of the VolumeSnapshot
			uid, ok := strings.CutPrefix(name, "snapcontent-")
			return ok && strings.HasSuffix(h.snapshot, "-"+uid)
		},
	}
}

// provenance is what the driver has stored about the creation of a volume or a snapshot.
type provenance struct {
	exists     bool
	kubernetes string // the id of the cluster that has created it; "" if that was not recorded
	completed  time.Time
	removal    string // the command with which an administrator deletes it
}

// objectDelay bounds the time from the completion of data to the creation of its object, including
// a sidecar's retries and the difference of the clocks.
const objectDelay = 10 * time.Minute

// isOlderThan reports whether the data has not been made for an object that was created at a time.
// Only the API server sets that time, so it shows a copy even if no cluster was recorded.
func (p provenance) isOlderThan(object time.Time) bool {
	return p.kubernetes == "" && object.Sub(p.completed) > objectDelay
}

// kubernetesID returns the id of the Kubernetes cluster, or "" outside one.
func (c *controller) kubernetesID(ctx context.Context) (string, error) {
	if c.kubernetes == nil {
		return "", nil
	}
	id, err := c.kubernetes(ctx)
	if err != nil {
		return "", unavailable("%v", err)
	}
	return id, nil
}

// checkDeletion returns an error if an object still needs the data, or if the request comes from a
// copy of the object for which that was created. A sidecar that could not store a new object
// deletes the data without one.
func (c *controller) checkDeletion(ctx context.Context, o objects, h handle, data provenance) error {
	if o.holders == nil {
		return nil
	}
	holder, due, err := o.holders(ctx, h.String())
	switch {
	case err != nil:
		return unavailable("cannot check that %s is unused: %v", h, err)
	case holder != "":
		return failedPrecondition("the data stays, because %s %s has the same %s: %s", o.kind, holder, o.handle, o.retain)
	case !data.exists:
		return nil
	}
	advice := fmt.Sprintf("%s; to delete the data too, run '%s' instead", o.retain, data.removal)
	names := slices.Sorted(maps.Keys(due))
	if len(due) > 0 && !slices.ContainsFunc(names, func(name string) bool { return o.isOriginal(name, h) && !data.isOlderThan(due[name]) }) {
		return failedPrecondition("the data stays, because %s %s has only a copy of its %s: %s", o.kind, names[0], o.handle, advice)
	}
	if data.kubernetes == "" {
		return nil
	}
	id, err := c.kubernetesID(ctx)
	if err == nil && id != "" && id != data.kubernetes {
		return failedPrecondition("the data stays, because another Kubernetes cluster has created it: %s", advice)
	}
	return err
}

func (s *store) volumeProvenance(ctx context.Context, volume string) (p provenance, err error) {
	if p.exists, err = s.exists(ctx, volume); err != nil {
		return p, err
	}
	if outer, err := s.c.Lstat(ctx, s.dir(volume)); err == nil {
		p.completed = outer.ModTime() // of the rename of the data
	} else if p.exists {
		return p, err
	}
	r, err := s.recordOf(ctx, volume)
	p.kubernetes, p.removal = r.Kubernetes, "dfs rm -r "+s.data(volume)
	return p, err
}

func (s *store) snapshotProvenance(ctx context.Context, volume, name string) (p provenance, err error) {
	taken, err := s.findSnapshot(ctx, volume, name)
	if isNotFound(err) {
		return p, nil
	} else if err != nil {
		return p, err
	}
	p.exists, p.completed, p.removal = true, taken.Time, fmt.Sprintf("dfs snapshot rm %s %s", s.dir(volume), name)
	r, err := s.readRecord(ctx, name)
	if r.Volume == volume {
		p.kubernetes = r.Kubernetes
	}
	return p, err
}
