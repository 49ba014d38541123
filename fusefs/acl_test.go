package fusefs

import (
	"slices"
	"testing"
)

// cp -a copied the hold of a running upload.
func TestHoldsAreNotListed(t *testing.T) {
	got := new(Server).listable([]string{"user.s3", "user.s3.hold.1", "user.s3.holder"})
	if !slices.Equal(got, []string{"user.s3", "user.s3.holder"}) {
		t.Errorf("the mount lists %q", got)
	}
}
