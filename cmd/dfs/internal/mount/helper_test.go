package mount

import (
	"strings"
	"testing"
)

// mount(8) starts the helper in the caller's namespace, so the mount would appear there.
func TestHelperRefusesAnotherNamespace(t *testing.T) {
	if _, err := ParseMountHelper([]string{"m1", "/mnt/x", "-s", "-N", "/proc/1/fd/4"}); err == nil || !strings.Contains(err.Error(), "nsenter") {
		t.Errorf("got %v", err)
	}
}

func TestHelperAcceptsGenericOptions(t *testing.T) {
	const labels = `context="system_u:object_r:nfs_t:s0:c1,c2",fscontext=system_u:object_r:nfs_t:s0`
	m, err := ParseMountHelper([]string{"m1", "/mnt/x", "-o", "silent,loud,nomand,noiversion,iversion," + labels + ",nosymfollow"})
	if err != nil {
		t.Fatal(err)
	}
	if !m.Opts.NoSymlinks || strings.Join(m.Opts.SELinux, ",") != labels {
		t.Errorf("got %+v", m.Opts)
	}
	if _, err := ParseMountHelper([]string{"m1", "/mnt/x", "-o", `context="a,ro`}); err == nil {
		t.Error("an open quote has hidden an option")
	}
}
