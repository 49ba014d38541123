package csi

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
)

// in puts the controller into a Kubernetes cluster in which objects with the given names are due
// for deletion, and holder still needs its data.
func (r *rig) in(cluster, holder string, due ...string) {
	created := map[string]time.Time{}
	for _, name := range due {
		created[name] = time.Now()
	}
	r.ctl.kubernetes = func(context.Context) (string, error) { return cluster, nil }
	r.ctl.volumeHolders = func(context.Context, string) (string, map[string]time.Time, error) { return holder, created, nil }
	r.ctl.snapshotHolders = r.ctl.volumeHolders
}

func TestVolumeInUseIsNotDeleted(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.in("prod", "original")
		r.expect("a copied handle", remove(r.id("a"))(r.ctx, r.ctl), codes.FailedPrecondition, "original")
		r.ctl.volumeHolders = func(context.Context, string) (string, map[string]time.Time, error) {
			return "", nil, errors.New("no answer")
		}
		r.expect("without an API server", remove(r.id("a"))(r.ctx, r.ctl), codes.Unavailable, "no answer")
		r.expectLayout("after both", "a[data]")
		r.in("prod", "")
		r.do(remove(r.id("a")))
		r.expectLayout("at last", "")
	})
}

func TestSnapshotInUseIsNotDeleted(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")), snapshot(r.id("a"), "s"))
		r.in("prod", "original")
		r.expect("a copied handle", removeSnapshot(r.id("a", "s"))(r.ctx, r.ctl), codes.FailedPrecondition, "original")
		r.expectLayout("after that", "a[data @s] @s")
	})
}

// A copy deleted the data if it was in another Kubernetes cluster, or had outlived the original.
func TestCopiedHandleDeletesNothing(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.in("prod", "")
		r.do(create(volumeRequest("pvc-1", "")), snapshot(r.id("pvc-1"), "snapshot-2"), expand(r.id("pvc-1"), 2*testSize, 0))
		for original, deletion := range map[string]call{"pvc-1": remove(r.id("pvc-1")), "snapcontent-2": removeSnapshot(r.id("pvc-1", "snapshot-2"))} {
			r.in("prod", "", "copy")
			r.expect("a copy of "+original, deletion(r.ctx, r.ctl), codes.FailedPrecondition, "only a copy")
			r.in("test", "", original)
			r.expect(original+" in another cluster", deletion(r.ctx, r.ctl), codes.FailedPrecondition, "another Kubernetes cluster")
			r.ctl.kubernetes = func(context.Context) (string, error) { return "", errors.New("no answer") }
			r.expect(original+" in an unknown cluster", deletion(r.ctx, r.ctl), codes.Unavailable, "no answer")
		}
		r.expect("a new volume in an unknown cluster", create(volumeRequest("pvc-3", ""))(r.ctx, r.ctl), codes.Unavailable, "no answer")
		r.expectLayout("after the copies", "pvc-1[data @snapshot-2] @snapshot-2")

		r.in("prod", "", "copy", "pvc-1", "snapcontent-2")
		r.do(remove(r.id("pvc-1")), removeSnapshot(r.id("pvc-1", "snapshot-2")))
		r.expectLayout("after the originals", "")
	})
}

func TestCopyGoesOnceItsDataIsGone(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.in("prod", "")
		r.do(create(volumeRequest("pvc-1", "")), snapshot(r.id("pvc-1"), "snapshot-2"))
		r.must(errors.Join(r.admin.RemoveAll(r.ctx, dataOf("pvc-1")), r.admin.DeleteSnapshot(r.ctx, r.ctl.store.dir("pvc-1"), "snapshot-2")))
		r.in("test", "", "copy")
		r.do(remove(r.id("pvc-1")), removeSnapshot(r.id("pvc-1", "snapshot-2")))
		r.expectLayout("at last", "")
	})
}

// Release 0.8.0 has recorded no Kubernetes cluster.
func TestEarlierVolumesAreDeleted(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("pvc-1", "")), snapshot(r.id("pvc-1"), "snapshot-2"))
		r.in("prod", "", "copy")
		r.expect("a copy", remove(r.id("pvc-1"))(r.ctx, r.ctl), codes.FailedPrecondition, "only a copy")
		r.in("prod", "", "pvc-1", "snapcontent-2")
		r.do(remove(r.id("pvc-1")), removeSnapshot(r.id("pvc-1", "snapshot-2")))
		r.expectLayout("at last", "")
	})
}

// For such data, a copy with the original's name passed for the original in any cluster.
func TestLaterObjectDeletesNoEarlierVolume(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("pvc-1", "")), snapshot(r.id("pvc-1"), "snapshot-2"))
		later := time.Now().Add(objectDelay + time.Minute)
		for original, deletion := range map[string]call{"pvc-1": remove(r.id("pvc-1")), "snapcontent-2": removeSnapshot(r.id("pvc-1", "snapshot-2"))} {
			r.ctl.volumeHolders = func(context.Context, string) (string, map[string]time.Time, error) {
				return "", map[string]time.Time{original: later}, nil
			}
			r.ctl.snapshotHolders = r.ctl.volumeHolders
			r.expect(original, deletion(r.ctx, r.ctl), codes.FailedPrecondition, "only a copy")
		}
		r.expectLayout("after the copies", "pvc-1[data @snapshot-2] @snapshot-2")
	})
}
