package auth

import (
	"strings"
	"testing"
	"time"
)

func TestSuffixOf(t *testing.T) {
	long := "ip-10-0-12-34.eu-west-1.compute.internal"
	seen := map[string]string{}
	for _, host := range []string{"n1", "N1", "n.1", "n-1", "", "...", "-a-", "ö", long, long + "2", strings.Repeat("a", 19) + "." + long, strings.Repeat("a", 32)} {
		suffix := SuffixOf(host)
		if CheckName(suffix) != nil || CheckName(strings.Repeat("p", MaxPrefix)+"-"+suffix) != nil {
			t.Errorf("%q gives the invalid suffix %q", host, suffix)
		}
		if other, taken := seen[suffix]; taken {
			t.Errorf("%q and %q both give %q", host, other, suffix)
		}
		seen[suffix] = host
	}
	if seen["n1"] != "n1" {
		t.Error("a valid name was changed")
	}
}

// Chunkservers of earlier releases read the URI and the extension for users, and reject what they
// do not know there.
func TestProvisionerMarkIsSeparate(t *testing.T) {
	ca, err := NewCA(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	plain := Identity{Cluster: 1, Role: Client, ID: "k8s", Admission: 1, Users: ";path=/k8s"}
	marked := plain
	marked.Provisioner = true
	for _, i := range []Identity{plain, marked} {
		if got := holder(t, ca, i, time.Now(), time.Hour).Identity(); got != i || got.String() != plain.String() {
			t.Errorf("the certificate for %#v has %#v", i, got)
		}
	}
}
