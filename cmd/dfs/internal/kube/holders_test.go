package kube

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
)

func TestVolumeHolder(t *testing.T) {
	volumes := [][]any{ // name, handle, policy, phase
		{"copy", "shared", "Delete", "Released"},
		{"alone", "deleted", "Delete", "Released"},
		{"kept", "retained", "Retain", "Released"},
		{"original", "shared", "Delete", "Bound"},
	}
	k := &Credentials{loginSecret: "login", secrets: serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/persistentvolumes" {
			t.Errorf("a request for %s", r.URL)
		}
		i, _ := strconv.Atoi(strings.TrimPrefix(r.FormValue("continue"), "&"))
		next := ""
		if i+1 < len(volumes) {
			next = fmt.Sprint("&", i+1)
		}
		item := fmt.Sprintf(`{"metadata":{"name":%q,"creationTimestamp":"2026-01-02T03:04:05Z"},"spec":{"csi":{"volumeHandle":%q},"persistentVolumeReclaimPolicy":%q},"status":{"phase":%q}}`, volumes[i]...)
		fmt.Fprintf(w, `{"metadata":{"continue":%q},"items":[{"spec":{"nfs":{}}},%s]}`, next, item)
	}))}
	for id, want := range map[string]string{
		"shared": "originalmap[]", "retained": "keptmap[]", "deleted": "map[alone:2026-01-02 03:04:05 +0000 UTC]", "unknown": "map[]",
	} {
		if holder, due, err := k.VolumeHolders(t.Context(), id); fmt.Sprint(holder, due) != want || err != nil {
			t.Errorf("the holders of %s are %q and %q (%v), want %s", id, holder, due, err, want)
		}
	}
	k.secrets = serveAPI(t, http.NotFoundHandler())
	_, _, err := k.VolumeHolders(t.Context(), "deleted")
	wantError(t, err, "cannot list")
	_, _, err = (&Credentials{}).VolumeHolders(t.Context(), "outside Kubernetes")
	must(t, err)
}

func TestSnapshotHolder(t *testing.T) {
	const (
		deleted  = `,"deletionTimestamp":"2026-01-01T00:00:00Z"`
		released = `,"annotations":{"snapshot.storage.kubernetes.io/volumesnapshot-being-deleted":"yes"}`
	)
	for name, c := range map[string]struct {
		metadata, policy, boundTo, source, status string
		holds                                     bool
	}{
		"original":                    {"", "Delete", "uid", "", "id", true},
		"of another snapshot":         {"", "Delete", "uid", "", "other", false},
		"new copy":                    {"", "Delete", "", "id", "", true},
		"deleted":                     {deleted + released, "Delete", "uid", "", "id", false},
		"deleted and never bound":     {deleted, "Delete", "", "id", "id", false},
		"deleted before its snapshot": {deleted, "Delete", "uid", "", "id", true},
		"retained":                    {deleted + released, "Retain", "uid", "", "id", true},
	} {
		k := &Credentials{loginSecret: "login", secrets: serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"items":[{"metadata":{"name":%q%s},
				"spec":{"deletionPolicy":%q,"volumeSnapshotRef":{"uid":%q},"source":{"snapshotHandle":%q}},"status":{"snapshotHandle":%q}}]}`,
				name, c.metadata, c.policy, c.boundTo, c.source, c.status)
		}))}
		if got, _, err := k.SnapshotHolders(t.Context(), "id"); (got == name) != c.holds || err != nil {
			t.Errorf("%s: the holder is %q (%v)", name, got, err)
		}
	}
}

func TestKubernetesID(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/namespaces/kube-system", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"metadata":{"name":"kube-system","uid":"1234"}}`)
	})
	k := &Credentials{loginSecret: "dfs-login", secrets: serveAPI(t, mux)}
	if id, err := k.KubernetesID(t.Context()); id != "1234" || err != nil {
		t.Errorf("the id is %q (%v)", id, err)
	}
	k.secrets = serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	_, err := k.KubernetesID(t.Context())
	wantError(t, err, "helm upgrade dfs")
}
