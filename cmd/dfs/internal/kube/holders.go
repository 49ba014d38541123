package kube

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"time"
)

// Kubernetes deletes a volume or a snapshot together with any object that has its id and the policy
// Delete, even if that object is a copy of another. This file finds all of them.

// object has the fields of a PersistentVolume and of a VolumeSnapshotContent that decide that.
type object struct {
	Metadata struct {
		Name, DeletionTimestamp string
		CreationTimestamp       time.Time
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

// VolumeHolders returns the name of a PersistentVolume that has a volume's id and is not due for
// deletion, or else the times of creation of those that are, by name. It is safe for concurrent
// use.
func (k *Credentials) VolumeHolders(ctx context.Context, id string) (holder string, due map[string]time.Time, err error) {
	return k.find(ctx, "/api/v1/persistentvolumes", func(v object) (has, due bool) {
		return v.Spec.CSI.VolumeHandle == id, v.Status.Phase == "Released" && v.Spec.PersistentVolumeReclaimPolicy == "Delete"
	})
}

// SnapshotHolders is VolumeHolders for a snapshot's id and the VolumeSnapshotContents.
func (k *Credentials) SnapshotHolders(ctx context.Context, id string) (holder string, due map[string]time.Time, err error) {
	return k.find(ctx, "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents", func(c object) (has, due bool) {
		// A deleted content stays in use for as long as its VolumeSnapshot does.
		_, released := c.Metadata.Annotations["snapshot.storage.kubernetes.io/volumesnapshot-being-deleted"]
		due = c.Metadata.DeletionTimestamp != "" && c.Spec.DeletionPolicy == "Delete" && (released || c.Spec.VolumeSnapshotRef.UID == "")
		return c.Status.SnapshotHandle == id || c.Spec.Source.SnapshotHandle == id, due
	})
}

// find implements both for a list of the API server.
func (k *Credentials) find(ctx context.Context, list string, judge func(object) (has, due bool)) (holder string, due map[string]time.Time, err error) {
	if k.loginSecret == "" {
		return "", nil, nil
	}
	due = map[string]time.Time{}
	for next := ""; ; {
		var page struct {
			Metadata struct{ Continue string }
			Items    []object
		}
		if _, err := k.secrets.request(ctx, http.MethodGet, list+"?limit=250&continue="+url.QueryEscape(next), nil, &page); err != nil {
			return "", nil, fmt.Errorf("cannot list the %s: %w", path.Base(list), err)
		}
		for _, o := range page.Items {
			switch has, isDue := judge(o); {
			case has && isDue:
				due[o.Metadata.Name] = o.Metadata.CreationTimestamp
			case has:
				return o.Metadata.Name, nil, nil
			}
		}
		if next = page.Metadata.Continue; next == "" {
			return "", due, nil
		}
	}
}

// KubernetesID returns the UID of the namespace kube-system, which lasts as long as its cluster. It
// is safe for concurrent use.
func (k *Credentials) KubernetesID(ctx context.Context) (string, error) {
	if k.loginSecret == "" {
		return "", nil
	}
	var namespace struct{ Metadata struct{ UID string } }
	code, err := k.secrets.request(ctx, http.MethodGet, "/api/v1/namespaces/kube-system", nil, &namespace)
	if code == http.StatusForbidden {
		err = fmt.Errorf("%w. Run '%s', or apply the manifests again, to restore the driver's roles", err, k.secrets.helmUpgrade(k.loginSecret))
	}
	if err != nil {
		return "", fmt.Errorf("cannot identify the Kubernetes cluster: %w", err)
	}
	return namespace.Metadata.UID, nil
}
