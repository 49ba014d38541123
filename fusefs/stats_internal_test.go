package fusefs

import (
	"testing"

	"bazil.org/fuse"
)

// The kernel's own requests look like root's, so root appeared among the users of every mount.
func TestKernelIsNoUser(t *testing.T) {
	var s stats
	s.users.Sample()
	s.count(opWrite, &fuse.Header{}, 0, nil)
	s.count(opRelease, &fuse.Header{Pid: 7}, 0, nil)
	s.count(opRead, &fuse.Header{Pid: 7, Uid: 61234}, 0, nil)
	if users := s.users.Sample(); len(users) != 1 || users[0].User != "61234" {
		t.Errorf("the users are %v", users)
	}
}
