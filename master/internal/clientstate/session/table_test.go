package session

import (
	"errors"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// TestSessionTableClaim pins the order of claims and creates down.
func TestSessionTableClaim(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		st := NewTable(time.Minute, func(_, _ []dfs.InodeID) {})
		st.Add(1, "")
		ticket := st.BeginCreate()
		if c, again := st.ClaimOrphans([]dfs.InodeID{7}); len(c) != 0 || !again {
			t.Fatalf("claimed %v during a create", c)
		}
		later := st.BeginCreate()
		st.EndCreate(ticket)
		if c, _ := st.ClaimOrphans([]dfs.InodeID{7}); len(c) != 1 {
			t.Fatal("not claimed although only a later create is under way")
		}
		st.EndCreate(later)
		wantErr(t, "open of a claimed inode", st.open(1, 7, false), dfserr.ErrStaleInode)
		st.ReleaseOrphans([]dfs.InodeID{7})
		if err := st.open(1, 7, false); err != nil {
			t.Fatal(err)
		}
		if c, again := st.ClaimOrphans([]dfs.InodeID{7}); len(c) != 0 || again {
			t.Fatalf("claimed %v while open", c)
		}
		st.close(1, 7, false)
		st.close(1, 7, false) // a repeated close does no harm
		if c, _ := st.ClaimOrphans([]dfs.InodeID{7}); len(c) != 1 {
			t.Fatal("not claimed after the close")
		}
	})
}

func TestSessionTableAnnounce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var gone []dfs.InodeID
		st := NewTable(time.Minute, func(_, g []dfs.InodeID) { gone = append(gone, g...) })
		st.Load(map[dfs.SessionID]string{1: "", 2: ""})
		if st.AllAnnounced() {
			t.Fatal("settled before anyone announced")
		}
		if err := st.Announce(1, []dfs.InodeID{5, 5, 6}, nil); err != nil {
			t.Fatal(err)
		}
		if _, ok := st.BeginFinalize(9); ok {
			t.Fatal("a tail may be settled before everyone has announced")
		}
		st.End(2)
		if !st.AllAnnounced() {
			t.Fatal("not settled although the other session has ended")
		}
		st.close(1, 5, false)
		st.close(1, 6, true)
		if len(gone) != 1 || gone[0] != 6 {
			t.Fatalf("gone: %v", gone)
		}
		if st.Writers(5) != 1 {
			t.Fatalf("%d writers of 5", st.Writers(5))
		}
		// What is not announced and is old is dropped; what is young stays.
		time.Sleep(2 * time.Minute)
		if err := st.open(1, 8, false); err != nil {
			t.Fatal(err)
		}
		if err := st.Announce(1, nil, nil); err != nil {
			t.Fatal(err)
		}
		if _, inodes := st.Counts(); inodes != 1 {
			t.Fatalf("%d inodes open, want only the young one", inodes)
		}
		if len(st.Expired(time.Now().Add(time.Hour))) != 1 {
			t.Fatal("the session did not expire")
		}
		wantErr(t, "renewal of an ending session", st.Renew(1), dfserr.ErrUnknownSession)
		st.Revive(1)
		if err := st.Renew(1); err != nil {
			t.Fatal(err)
		}
	})
}

// TestHeldUpMasterEndsNoSession: time in which the master did not run does not count against
// sessions.
func TestHeldUpMasterEndsNoSession(t *testing.T) {
	st := NewTable(30*time.Second, func(_, _ []dfs.InodeID) {})
	now := time.Now()
	st.Add(7, "")
	for range 10 {
		now = now.Add(st.CheckEvery())
		if ended := st.Expired(now); len(ended) != 0 {
			t.Fatalf("ended %v within the TTL", ended)
		}
	}
	now = now.Add(5 * time.Minute)
	if ended := st.Expired(now); len(ended) != 0 {
		t.Fatalf("ended %v after the master was held up", ended)
	}
	for deadline := now.Add(30 * time.Second); now.Before(deadline); {
		now = now.Add(st.CheckEvery())
		if len(st.Expired(now)) == 1 {
			return
		}
	}
	t.Fatal("the session did not end although it was silent for its whole TTL while the master ran")
}

// TestSessionsOfAMember: a member that leaks sessions hits a limit, which does not affect others.
func TestSessionsOfAMember(t *testing.T) {
	s := NewTable(time.Minute, func(_, _ []dfs.InodeID) {})
	for i := range DefaultMemberSessions {
		if err := s.MayBegin("ws1"); err != nil {
			t.Fatalf("session %d: %v", i, err)
		}
		s.Add(dfs.SessionID(i+1), "ws1")
	}
	if err := s.MayBegin("ws1"); !errors.Is(err, dfserr.ErrTooManyOpen) {
		t.Errorf("one more: %v", err)
	}
	if err := s.MayBegin("ws2"); err != nil {
		t.Errorf("another's: %v", err)
	}
	s.End(1)
	if err := s.MayBegin("ws1"); err != nil {
		t.Errorf("when one has ended: %v", err)
	}
}

// TestHandlesOfAMember: a member gets no more handles by spreading them over sessions.
func TestHandlesOfAMember(t *testing.T) {
	s := NewTable(time.Minute, func(_, _ []dfs.InodeID) {})
	s.memberOpen = 4
	s.Load(map[dfs.SessionID]string{1: "ws1"})
	for id, member := range map[dfs.SessionID]string{2: "ws1", 3: "ws1", 4: "ws2", 5: "", 6: ""} {
		s.Add(id, member)
	}
	open := func(ids ...dfs.SessionID) {
		t.Helper()
		for _, id := range ids {
			if err := errors.Join(s.MayOpen(id), s.open(id, 7, false)); err != nil {
				t.Fatalf("session %d: %v", id, err)
			}
		}
		if err := s.MayOpen(3); !errors.Is(err, dfserr.ErrTooManyOpen) {
			t.Errorf("one more after %v: %v", ids, err)
		}
	}
	open(1, 1, 2, 2)
	open(4, 5, 5, 5, 6, 6, 6) // another member, and sessions without an owner
	s.close(1, 7, false)
	open(3)
	s.End(2)
	open(3, 3)
}

// TestOpenThatFailsCountsNothing: a failed open is uncounted, unless a duplicate has succeeded.
func TestOpenThatFailsCountsNothing(t *testing.T) {
	st := NewTable(1<<40, func(_, _ []dfs.InodeID) {})
	st.Add(1, "")
	begin := func() {
		t.Helper()
		if err := st.OpenHandle(1, 5, true, 9); err != nil {
			t.Fatal(err)
		}
	}
	begin()
	st.EndOpen(1, 5, true, 9, false)
	if n := st.Writers(5); n != 0 {
		t.Fatalf("%d writers after a failure", n)
	}
	begin()
	begin()
	st.EndOpen(1, 5, true, 9, false)
	if n := st.Writers(5); n != 1 {
		t.Fatalf("%d writers with one copy under way", n)
	}
	st.EndOpen(1, 5, true, 9, true)
	begin()
	st.EndOpen(1, 5, true, 9, false)
	if n := st.Writers(5); n != 1 {
		t.Fatalf("%d writers after a success and a failure", n)
	}
	for i := range uint64(3 * endedKept) {
		st.CloseHandle(1, 5, true, 9+i)
	}
	if n := len(st.sessions[1].named.byName); n > endedKept {
		t.Fatalf("%d closed handles are remembered", n)
	}
	if _, inodes := st.Counts(); inodes != 0 {
		t.Fatalf("%d inodes are open", inodes)
	}
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("%s: got %v, want %v", what, err, want)
	}
}

// A close can arrive before, or long after, the announcement that lists its handle.
func TestClosesAroundAnAnnouncement(t *testing.T) {
	const session, inode, first, second = 1, 5, 8, 9
	inodes := []dfs.InodeID{inode}
	type step func(*Table)
	announce := func(list ...dfs.InodeID) step {
		return func(st *Table) { wantErr(t, "announce", st.Announce(session, list, nil), nil) }
	}
	closeFirst := func(st *Table) { st.CloseHandle(session, inode, true, first) }
	report := func(st *Table) { st.CloseAnnounced(session, inodes) }
	openSecond := func(st *Table) {
		wantErr(t, "open", st.OpenHandle(session, inode, true, second), nil)
		st.EndOpen(session, inode, true, second, true)
	}
	for name, c := range map[string]struct {
		steps         []step
		writers, left int
	}{
		"in order":                   {[]step{announce(inode), closeFirst, report}, 0, 1},
		"the close overtakes":        {[]step{closeFirst, announce(inode), report}, 0, 1},
		"the report is lost":         {[]step{closeFirst, announce(inode), announce()}, 0, 1},
		"the handle is still open":   {[]step{announce(inode), announce(inode)}, 1, 0},
		"the report follows an open": {[]step{closeFirst, announce(inode), openSecond, report}, 1, 0},
		"the close follows an open":  {[]step{announce(inode), report, openSecond, closeFirst}, 1, 1},
	} {
		left := 0
		st := NewTable(time.Minute, func(_, gone []dfs.InodeID) { left += len(gone) })
		st.Add(session, "")
		for _, step := range c.steps {
			step(st)
		}
		if writers := st.Writers(inode); writers != c.writers || left != c.left {
			t.Errorf("%s: the file has %d writers and was left %d times, want %d and %d", name, writers, left, c.writers, c.left)
		}
	}
}
