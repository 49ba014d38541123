package meta

import (
	"errors"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/service/gc"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestWhatIsOpenCanBeAnnounced: a session can announce all the handles that it may open. Otherwise
// its mount would lose its locks and handles when the master restarts.
func TestWhatIsOpenCanBeAnnounced(t *testing.T) {
	suite.Long(t)
	s := session.NewTable(time.Minute, func(_, _ []dfs.InodeID) {})
	s.Add(1, "")
	var list []uint64
	for s.MayOpen(1) == nil {
		inode := uint64(1)<<34 + uint64(len(list))
		list = append(list, inode)
		if err := s.OpenHandle(1, dfs.InodeID(inode), false, 0); err != nil {
			t.Fatal(err)
		}
	}
	if len(list) != dfs.MaxOpen {
		t.Errorf("%d files can be opened", len(list))
	}
	next := &Service{sessions: session.NewTable(time.Minute, func(_, _ []dfs.InodeID) {}), gc: new(gc.Collector)}
	next.sessions.Load(map[dfs.SessionID]string{1: ""})
	if err := next.announced(1, list, nil); err != nil {
		t.Errorf("%d files could be opened, and then: %v", len(list), err)
	}
	if err := next.sessions.MayOpen(1); !errors.Is(err, dfserr.ErrTooManyOpen) {
		t.Errorf("one more there: %v", err)
	}
	next.sessions.CloseHandle(1, dfs.InodeID(list[0]), false, 0)
	if err := next.sessions.MayOpen(1); err != nil {
		t.Errorf("when one is closed: %v", err)
	}
}

func TestJoinPartsIsBounded(t *testing.T) {
	for _, part := range []*dfsv1.KeepAliveRequest{
		{Continued: true, OpenInodes: make([]uint64, 1<<16)},
		{Continued: true, OpenPermits: make([]uint64, 1<<16)},
		{Continued: true, Opened: make([]*dfsv1.OpenedHandle, 1<<16)},
	} {
		endless := func() (*dfsv1.KeepAliveRequest, error) { return part, nil }
		if err := joinParts(&dfsv1.KeepAliveRequest{Continued: true}, endless); !errors.Is(err, dfserr.ErrTooBig) {
			t.Errorf("an announcement without an end: %v", err)
		}
	}
}
