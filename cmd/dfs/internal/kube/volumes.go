package kube

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
)

// volumePage has the fields of a list of PersistentVolumes that Holder uses.
type volumePage struct {
	Metadata struct{ Continue string }
	Items    []struct {
		Metadata struct{ Name string }
		Spec     struct {
			CSI                           struct{ VolumeHandle string }
			PersistentVolumeReclaimPolicy string
		}
		Status struct{ Phase string }
	}
}

// Holder returns the name of a PersistentVolume that has a volume's id and is not due for deletion,
// or "". Kubernetes deletes the files for any released PersistentVolume with the policy Delete,
// even if that is a copy of another. Holder is safe for concurrent use.
func (k *Credentials) Holder(ctx context.Context, id string) (string, error) {
	if k.loginSecret == "" {
		return "", nil
	}
	for next := ""; ; {
		var page volumePage
		if _, err := k.secrets.request(ctx, http.MethodGet, "persistentvolumes?limit=250&continue="+url.QueryEscape(next), nil, &page); err != nil {
			return "", fmt.Errorf("cannot list the PersistentVolumes: %w", err)
		}
		for _, v := range page.Items {
			due := v.Status.Phase == "Released" && v.Spec.PersistentVolumeReclaimPolicy == "Delete"
			if v.Spec.CSI.VolumeHandle == id && !due {
				return v.Metadata.Name, nil
			}
		}
		if next = page.Metadata.Continue; next == "" {
			return "", nil
		}
	}
}
