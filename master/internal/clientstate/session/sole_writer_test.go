package session

import (
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// soleWorld is a session table with sessions 1 and 2.
func soleWorld() *Table {
	st := NewTable(time.Minute, func(_, _ []dfs.InodeID) {})
	st.Add(1, "")
	st.Add(2, "")
	return st
}

func (t *Table) mustOpen(tt *testing.T, id dfs.SessionID, ino dfs.InodeID, write bool) {
	tt.Helper()
	if err := t.open(id, ino, write); err != nil {
		tt.Fatal(err)
	}
}

// claimed makes session 1 the sole writer of inode 7.
func (t *Table) claimed(tt *testing.T) {
	tt.Helper()
	t.mustOpen(tt, 1, 7, true)
	c := t.ClaimSole(1, 7)
	if c == nil || t.SoleWriter(7) != 0 {
		tt.Fatalf("claim %v, sole writer %d before it is proven", c, t.SoleWriter(7))
	}
	t.ProveSole(7, c, true)
	if t.SoleWriter(7) != 1 {
		tt.Fatalf("sole writer %d, want 1", t.SoleWriter(7))
	}
}

func TestSoleWriterTable(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(st *Table)
		want dfs.SessionID
	}{
		"another opens it for writing": {func(st *Table) { st.mustOpen(t, 2, 7, true) }, 0},
		"another announces a handle": {func(st *Table) {
			if err := st.Announce(2, []dfs.InodeID{7}, nil); err != nil {
				t.Fatal(err)
			}
		}, 0},
		"another is told where to write":    {func(st *Table) { st.RecordWriter(7, 2) }, 0},
		"somebody is told where to write":   {func(st *Table) { st.RecordWriter(7, 0) }, 0},
		"it ends":                           {func(st *Table) { st.End(1) }, 0},
		"another reads":                     {func(st *Table) { st.mustOpen(t, 2, 7, false) }, 1},
		"another opens another file":        {func(st *Table) { st.mustOpen(t, 2, 8, true) }, 1},
		"it is told itself, and opens more": {func(st *Table) { st.RecordWriter(7, 1); st.mustOpen(t, 1, 7, true) }, 1},
		"another ends":                      {func(st *Table) { st.End(2) }, 1},
		"it closes":                         {func(st *Table) { st.close(1, 7, true) }, 1},
		"it closes, and the tail is settled": {func(st *Table) {
			st.ForgetSole(7) // it has it open
			st.close(1, 7, true)
			st.ForgetSole(7)
		}, 0},
	} {
		st := soleWorld()
		st.claimed(t)
		c.end(st)
		if got := st.SoleWriter(7); got != c.want {
			t.Errorf("%s: sole writer %d, want %d", name, got, c.want)
		}
	}
}

func TestSoleWriterRefused(t *testing.T) {
	for name, prepare := range map[string]func(st *Table){
		"without a handle":                 func(*Table) {},
		"with a handle for reading":        func(st *Table) { st.mustOpen(t, 1, 7, false) },
		"with another writer":              func(st *Table) { st.mustOpen(t, 1, 7, true); st.mustOpen(t, 2, 7, true) },
		"before all sessions have come":    func(st *Table) { st.mustOpen(t, 1, 7, true); st.Load(map[dfs.SessionID]string{3: ""}) },
		"while it is being claimed":        func(st *Table) { st.mustOpen(t, 1, 7, true); st.ClaimSole(1, 7) },
		"when its end has been proposed":   func(st *Table) { st.mustOpen(t, 1, 7, true); st.Expired(time.Now().Add(time.Hour)) },
		"when too many files have writers": func(st *Table) { st.fill(t, 1) },
	} {
		st := soleWorld()
		prepare(st)
		if st.ClaimSole(1, 7) != nil {
			t.Errorf("%s: claimed", name)
		}
	}
	st := soleWorld()
	st.mustOpen(t, 1, 7, true)
	c := st.ClaimSole(1, 7)
	st.RecordWriter(7, 2)
	st.ProveSole(7, c, true)
	if st.SoleWriter(7) != 0 {
		t.Error("a claim that was spoilt before it was proven counts")
	}
	st.ProveSole(7, st.ClaimSole(1, 7), false)
	if st.SoleWriter(7) != 0 || len(st.sole) != 0 {
		t.Error("a claim that was disproved is remembered")
	}
}

// fill makes a session the writer of inode 7 and of as many others as are remembered.
func (t *Table) fill(tt *testing.T, id dfs.SessionID) {
	tt.Helper()
	t.mustOpen(tt, id, 7, true)
	for ino := dfs.InodeID(1000); ino < 1000+maxSole; ino++ {
		t.mustOpen(tt, id, ino, true)
		t.ProveSole(ino, t.ClaimSole(id, ino), true)
	}
}

// Claims on files that are no longer open for writing are dropped to admit others.
func TestSoleWriterLimit(t *testing.T) {
	st := soleWorld()
	st.fill(t, 1)
	st.close(1, 1000, true)
	if st.ClaimSole(1, 7) == nil || st.SoleWriter(1000) != 0 || st.SoleWriter(1001) != 1 {
		t.Error("what is not needed makes no room")
	}
}

func TestOtherWriterSince(t *testing.T) {
	st := soleWorld()
	since := st.WriterMark()
	st.RecordWriter(7, 1)
	st.RecordWriter(8, 2)
	if st.OtherWriterSince(7, 1, since) || !st.OtherWriterSince(8, 1, since) || st.OtherWriterSince(8, 1, st.WriterMark()) {
		t.Error("the wrong ones were told")
	}
	for range len(st.recentWriters.last) {
		st.RecordWriter(9, 2)
	}
	if !st.OtherWriterSince(7, 1, since) {
		t.Error("what is not remembered counts as not having been")
	}
}

// Finalizing a tail and handing out write locations exclude each other.
func TestUseAndClosing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		st := soleWorld()
		use, err := st.BeginUse(t.Context(), 7)
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := st.BeginFinalize(7); ok {
			t.Fatal("a tail may be settled while it is being used")
		}
		use()
		done, ok := st.BeginFinalize(7)
		if !ok {
			t.Fatal("a tail may not be settled after it was used")
		}
		used := make(chan struct{})
		go func() {
			defer close(used)
			use, err := st.BeginUse(t.Context(), 7)
			if err != nil {
				t.Error(err)
				return
			}
			use()
		}()
		synctest.Wait()
		select {
		case <-used:
			t.Fatal("a tail is used while it is being settled")
		default:
		}
		done()
		<-used
	})
}
