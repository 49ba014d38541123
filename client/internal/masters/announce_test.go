package masters

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/client/internal/fake"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// largeInode is an inode number as they are after restores. It takes nine bytes in a message.
const largeInode = 1 << 60

// afterAnnouncing runs f on virtual time, once a new session has announced n handles of largeInode.
func afterAnnouncing(t *testing.T, n int, f func(*testing.T, *fake.Cluster, *Conn)) {
	bubble.Test(t, func(t *testing.T) {
		b := fake.Start(t, 0)
		m := connTo(b)
		m.Attach(&listener{}, nil)
		defer m.Close()
		defer m.End(t.Context())
		defer m.Stop()
		for range n {
			m.Handles.Opened(largeInode)
		}
		if _, err := m.OpenSession(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		f(t, b, m)
	})
}

// All the handles that a session may have do not fit in one message.
func TestAllHandlesAreAnnounced(t *testing.T) {
	suite.Long(t)
	afterAnnouncing(t, dfs.MaxOpen, func(t *testing.T, b *fake.Cluster, _ *Conn) {
		if got := b.Opens(); got != dfs.MaxOpen {
			t.Errorf("the master knows %d of %d handles", got, dfs.MaxOpen)
		}
	})
}

// The master never hears of these closes, as if they had overtaken the announcement.
func TestAnnouncedInodesAreReportedClosed(t *testing.T) {
	afterAnnouncing(t, 2, func(t *testing.T, b *fake.Cluster, m *Conn) {
		for closed, want := range []int{2, 0} {
			m.Handles.Closed(largeInode)
			time.Sleep(time.Second)
			if got := b.Opens(); got != want {
				t.Errorf("after %d closes, the master counts %d handles, want %d", closed+1, got, want)
			}
		}
	})
}

func TestSplitAnnouncement(t *testing.T) {
	suite.Long(t)
	for name, c := range map[string]struct{ inodes, permits, opened, parts, inodesInFirst int }{
		"nothing":              {parts: 1},
		"few":                  {10, 10, 3, 1, 10},
		"permits that follow":  {300_000, 300_000, 0, 2, 300_000}, // an earlier release still gets all inodes
		"all, with permits":    {dfs.MaxOpen, dfs.MaxOpen, 0, 3, 300_000},
		"many opened by lease": {10, 10, 200_000, 2, 0},
	} {
		whole := &dfsv1.KeepAliveRequest{Session: 7, Number: 1, Cache: 2, Named: []uint64{5}}
		for i := range uint64(c.inodes) {
			whole.OpenInodes = append(whole.OpenInodes, largeInode+i)
		}
		for i := range uint64(c.permits) {
			whole.OpenPermits = append(whole.OpenPermits, i)
		}
		for i := range uint64(c.opened) {
			whole.Opened = append(whole.Opened, &dfsv1.OpenedHandle{Inode: largeInode, Handle: i, Permit: 1})
		}
		parts, joined := splitAnnouncement(proto.CloneOf(whole)), &dfsv1.KeepAliveRequest{}
		for i, part := range parts {
			if size := proto.Size(part); size > rpc.MaxMessage || part.GetContinued() != (i < len(parts)-1) || part.GetSession() != 7 {
				t.Errorf("%s: part %d of %d has %d bytes, continued %v", name, i+1, len(parts), size, part.GetContinued())
			}
			proto.Merge(joined, part)
		}
		if joined.Continued = false; !proto.Equal(joined, whole) {
			t.Errorf("%s: the parts do not add up to the message", name)
		}
		if first := len(parts[0].GetOpenInodes()); len(parts) != c.parts || first < c.inodesInFirst {
			t.Errorf("%s: %d parts, of which the first has %d inodes", name, len(parts), first)
		}
	}
}
