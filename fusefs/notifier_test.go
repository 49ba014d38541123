package fusefs

import (
	"errors"
	"os"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// A guard that cannot clone the connection must be reported as missing, so that the mount drops
// pages itself. Its errno must not pass for the kernel's answer to the notification.
func TestGuardThatCannotStart(t *testing.T) {
	suite.Long(t)
	dev, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	n := newNotifier(dev)
	defer n.wg.Wait()
	first := n.dropPages(2)
	if !errors.Is(first, errNoGuard) || unknownNotification(first) {
		t.Errorf("dropping pages: %v", first)
	}
	if err := n.prune([]dfs.InodeID{2}); err != first {
		t.Errorf("another guard was started at once: %v", err)
	}
	n.close()
	if err := n.dropPages(2); !errors.Is(err, dfserr.ErrClosed) {
		t.Errorf("after close: %v", err)
	}
}
