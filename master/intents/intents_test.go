package intents

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// intentsOf returns a session's intents.
func intentsOf(l *Log, session dfs.SessionID) (numbers []uint64, requests [][]byte) {
	list, open := l.Freeze(session)
	open()
	for _, in := range list {
		numbers, requests = append(numbers, in.Number), append(requests, in.Data)
	}
	return numbers, requests
}

func open(t *testing.T, fsys vfs.FS) *Log {
	t.Helper()
	l, err := Open(fsys, "intents")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestLogSurvivesReopen logs and commits much more than the file holds, and repeatedly reopens the
// file as a new process would.
func TestLogSurvivesReopen(t *testing.T) {
	suite.Long(t)
	r := rand.New(rand.NewPCG(1, 2))
	disk := vfstest.NewMem()
	l := open(t, disk)
	want, next := map[dfs.SessionID][]uint64{}, uint64(0)
	for range 1000 {
		session := dfs.SessionID(1 + r.IntN(3))
		switch r.IntN(20) {
		case 0:
			l = open(t, disk)
			// The file does not record commits; the replicated state does.
			for id := range want {
				l.DropRequests(id, last(want[id], next)-1)
			}
		case 1, 2, 3, 4:
			l.DropRequests(session, next)
			want[session] = nil
		default:
			next++
			if err := l.Add(nil, Intent{Session: session, Number: next, Data: bytes.Repeat([]byte{byte(next)}, r.IntN(20_000))}); err != nil {
				t.Fatal(err)
			}
			want[session] = append(want[session], next)
		}
		for id, numbers := range want {
			got, requests := intentsOf(l, id)
			if len(got) != len(numbers) {
				t.Fatalf("session %d has left %v, want %v", id, got, numbers)
			}
			for i := range got {
				if got[i] != numbers[i] || len(bytes.Trim(requests[i], string([]byte{byte(got[i])}))) > 0 {
					t.Fatalf("session %d has left %v, want %v", id, got, numbers)
				}
			}
		}
	}
	if st, err := disk.Stat("intents"); err != nil || st.Size() > 2*fileBytes {
		t.Errorf("the file has %d bytes, %v", st.Size(), err)
	}
}

// last returns the first of the expected numbers, or one past all that were issued.
func last(numbers []uint64, next uint64) uint64 {
	if len(numbers) == 0 {
		return next + 1
	}
	return numbers[0]
}

// TestTornFile truncates the file at any offset, or changes a byte. The preceding records survive,
// and more can be added.
func TestTornFile(t *testing.T) {
	whole := vfstest.NewMem()
	l := open(t, whole)
	ends := []int64{0}
	for n := uint64(1); n <= 5; n++ {
		if err := l.Add(nil, Intent{Session: 1, Number: n, Data: []byte("request")}); err != nil {
			t.Fatal(err)
		}
		ends = append(ends, l.end)
	}
	b := make([]byte, l.end)
	if _, err := l.file.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	for at := range b {
		for _, flip := range []bool{false, true} {
			torn := bytes.Clone(b[:at])
			if flip {
				torn = bytes.Clone(b)
				torn[at]++
			}
			disk := vfstest.NewMem()
			f, err := disk.OpenFile("intents", os.O_RDWR|os.O_CREATE, 0o600)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.WriteAt(torn, 0); err != nil {
				t.Fatal(err)
			}
			l := open(t, disk)
			kept := 0
			for ends[kept+1] <= int64(at) {
				kept++
			}
			if err := l.Add(nil, Intent{Session: 1, Number: 9, Data: []byte("new")}); err != nil {
				t.Fatal(err)
			}
			if got, _ := intentsOf(open(t, disk), 1); len(got) != kept+1 || got[kept] != 9 {
				t.Fatalf("cut or changed at %d: %v are left, want %d and the new one", at, got, kept)
			}
		}
	}
}

func TestFrozenSession(t *testing.T) {
	l := open(t, vfstest.NewMem())
	if err := l.Add(nil, Intent{Session: 1, Number: 5}); err != nil {
		t.Fatal(err)
	}
	if old := l.Older(time.Now().Add(time.Second)); len(old) != 1 || old[0] != 1 {
		t.Errorf("sessions with old intents: %v", old)
	}
	got, open := l.Freeze(1)
	_, other := l.Freeze(1)
	if len(got) != 1 || got[0].Number != 5 {
		t.Errorf("left: %v", got)
	}
	open()
	open()
	if err := l.Add(nil, Intent{Session: 1, Number: 6}); !errors.Is(err, dfserr.ErrBusy) {
		t.Errorf("a session that is closed leaves more: %v", err)
	}
	if err := l.Add(nil, Intent{Session: 2, Number: 6}); err != nil {
		t.Error(err)
	}
	other()
	if err := l.Add(nil, Intent{Session: 1, Number: 6}); err != nil {
		t.Error(err)
	}
	l.Retain(func(id dfs.SessionID) bool { return id == 2 })
	if got, _ := intentsOf(l, 1); len(got) != 0 {
		t.Errorf("a session that is not known has left %v", got)
	}
	lost := errors.New("lost")
	if err := l.Add(func() error { return lost }, Intent{Session: 1, Number: 7}); err != lost {
		t.Errorf("a session leaves what it has no right to any more: %v", err)
	}
	if got, _ := intentsOf(l, 1); len(got) != 0 {
		t.Errorf("what was refused is kept: %v", got)
	}
	if err := l.Add(nil, Intent{Session: 2, Number: 7, Data: make([]byte, maxBytes+1)}); !errors.Is(err, dfserr.ErrBusy) {
		t.Errorf("more than is ever kept: %v", err)
	}
	if err := l.Add(nil, Intent{Session: 2, Number: 7}, Intent{Session: 2, Inode: 3, Data: make([]byte, maxBytes+1)}); !errors.Is(err, dfserr.ErrBusy) {
		t.Errorf("a call with more than is ever kept: %v", err)
	}
	if got, _ := intentsOf(l, 2); len(got) != 1 {
		t.Errorf("a part of a call that was refused is kept: %v", got)
	}
}

// TestContents checks that a file's content stays logged until it is stored, whichever requests the
// session commits.
func TestContents(t *testing.T) {
	disk := vfstest.NewMem()
	l := open(t, disk)
	for _, in := range []Intent{{Session: 1, Number: 1}, {Session: 1, Inode: 7, Data: []byte("seven")}, {Session: 1, Inode: 8}, {Session: 1, Number: 2}} {
		if err := l.Add(nil, in); err != nil {
			t.Fatal(err)
		}
	}
	l = open(t, disk)
	l.DropRequests(1, 2)
	l.DropContent(1, 8)
	list, _ := l.Freeze(1)
	if len(list) != 1 || list[0].Inode != 7 || string(list[0].Data) != "seven" {
		t.Errorf("left: %v", list)
	}
}
