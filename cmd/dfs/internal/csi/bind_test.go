package csi

import (
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/client"
)

// Two clusters may have volumes of the same name. An empty directory stands in for the mount, so a
// request that passes the check ends at the missing volume, before it would need privileges.
func TestBindingChecksTheCluster(t *testing.T) {
	const mounted, other = client.ClusterID(1), client.ClusterID(2)
	top, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer top.Close()
	for cluster, want := range map[string]string{
		other.String():   "belongs to cluster " + other.String(),
		mounted.String(): "/volume does not exist",
		"":               "/volume does not exist",
	} {
		b := binding{dir: "/volume"}
		err := b.openAt(int(top.Fd()), mounted, "volume", origin{cluster: cluster})
		if status.Code(err) != codes.NotFound || !strings.Contains(err.Error(), want) {
			t.Errorf("a volume of cluster %q: %v, want %q", cluster, err, want)
		}
	}
}
