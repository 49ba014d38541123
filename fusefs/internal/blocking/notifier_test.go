package blocking

import (
	"errors"
	"os"
	"testing"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// TestMain lets the test binary act as the guard.
func TestMain(m *testing.M) {
	if os.Args[0] != Name {
		m.Run()
	} else if Run() != nil {
		os.Exit(1)
	}
}

// A guard that cannot clone the connection must be reported as missing, so that the mount drops
// pages itself. Its errno must not pass for the kernel's answer to the notification.
func TestGuardThatCannotStart(t *testing.T) {
	suite.Long(t)
	dev, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	n := NewNotifier(dev)
	defer n.Wait()
	first := n.DropPages(t.Context(), 2, 0, 0)
	if !errors.Is(first, ErrUnavailable) || wire.UnknownNotification(first) {
		t.Errorf("dropping pages: %v", first)
	}
	if err := n.Prune([]dfs.InodeID{2}); err != first {
		t.Errorf("another guard was started at once: %v", err)
	}
	n.Close()
	if err := n.DropPages(t.Context(), 2, 0, 0); !errors.Is(err, dfserr.ErrClosed) {
		t.Errorf("after close: %v", err)
	}
}
