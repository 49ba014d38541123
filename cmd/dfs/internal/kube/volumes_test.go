package kube

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
)

func TestHolder(t *testing.T) {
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
		item := fmt.Sprintf(`{"metadata":{"name":%q},"spec":{"csi":{"volumeHandle":%q},"persistentVolumeReclaimPolicy":%q},"status":{"phase":%q}}`, volumes[i]...)
		fmt.Fprintf(w, `{"metadata":{"continue":%q},"items":[{"spec":{"nfs":{}}},%s]}`, next, item)
	}))}
	for id, want := range map[string]string{"shared": "original", "retained": "kept", "deleted": "", "unknown": ""} {
		if got, err := k.Holder(t.Context(), id); got != want || err != nil {
			t.Errorf("the holder of %s is %q (%v), want %q", id, got, err, want)
		}
	}
	k.secrets = serveAPI(t, http.NotFoundHandler())
	_, err := k.Holder(t.Context(), "deleted")
	wantError(t, err, "cannot list")
	_, err = (&Credentials{}).Holder(t.Context(), "outside Kubernetes")
	must(t, err)
}
