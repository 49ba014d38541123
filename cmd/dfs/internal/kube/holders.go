package kube

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
)

// Kubernetes deletes a volume or a snapshot together with any object that has its id and the policy
// Delete, even if that object is a copy of another. This file finds the other one.

// object has the fields of a PersistentVolume and of a VolumeSnapshotContent that decide that.
type object struct {
	Metadata struct {
		Name, DeletionTimestamp string
		Annotations             map[string]string
	}
	Spec struct {
		CSI                           struct{ VolumeHandle string }
		PersistentVolumeReclaimPolicy string

		Source            struct{ SnapshotHandle string }
		VolumeSnapshotRef struct{ UID string }
		DeletionPolicy    string
	}
	Status struct{ Phase, SnapshotHandle string }
}

// VolumeHolder returns the name of a PersistentVolume that has a volume's id and is not due for
// deletion, or "". It is safe for concurrent use.
func (k *Credentials) VolumeHolder(ctx context.Context, id string) (string, error) {
	return k.find(ctx, "/api/v1/persistentvolumes", func(v object) bool {
		due := v.Status.Phase == "Released" && v.Spec.PersistentVolumeReclaimPolicy == "Delete"
		return v.Spec.CSI.VolumeHandle == id && !due
	})
}

// SnapshotHolder is VolumeHolder for a snapshot's id and the VolumeSnapshotContents.
func (k *Credentials) SnapshotHolder(ctx context.Context, id string) (string, error) {
	return k.find(ctx, "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents", func(c object) bool {
		// A deleted content stays in use for as long as its VolumeSnapshot does.
		_, released := c.Metadata.Annotations["snapshot.storage.kubernetes.io/volumesnapshot-being-deleted"]
		due := c.Metadata.DeletionTimestamp != "" && c.Spec.DeletionPolicy == "Delete" && (released || c.Spec.VolumeSnapshotRef.UID == "")
		return (c.Status.SnapshotHandle == id || c.Spec.Source.SnapshotHandle == id) && !due
	})
}

// find returns the name of the first matching object in a list of the API server, or "".
func (k *Credentials) find(ctx context.Context, list string, matches func(object) bool) (string, error) {
	if k.loginSecret == "" {
		return "", nil
	}
	for next := ""; ; {
		var page struct {
			Metadata struct{ Continue string }
			Items    []object
		}
		if _, err := k.secrets.request(ctx, http.MethodGet, list+"?limit=250&continue="+url.QueryEscape(next), nil, &page); err != nil {
			return "", fmt.Errorf("cannot list the %s: %w", path.Base(list), err)
		}
		for _, o := range page.Items {
			if matches(o) {
				return o.Metadata.Name, nil
			}
		}
		if next = page.Metadata.Continue; next == "" {
			return "", nil
		}
	}
}
