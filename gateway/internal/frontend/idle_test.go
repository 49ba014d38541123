package frontend

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
)

func wantEmpty(t *testing.T, scheduler *Scheduler) {
	t.Helper()
	for _, c := range []*class{&scheduler.small, &scheduler.streams} {
		if c.open+c.slots+c.pipelined+c.direct+len(c.users)+len(c.resuming)+len(c.arriving) != 0 {
			t.Errorf("left over: %+v", *c)
		}
	}
}

func wantCounts(t *testing.T, scheduler *Scheduler, want TransferCounts) {
	t.Helper()
	synctest.Wait()
	if got := scheduler.Counts(); got != want {
		t.Errorf("the transfers are %+v, want %+v", got, want)
	}
}

// fewSlots returns a scheduler in which a user's streams have the smallest possible number of
// slots.
func fewSlots() *Scheduler {
	scheduler := NewScheduler()
	scheduler.streams.userSlots = guaranteedSlots
	return scheduler
}

// occupy takes n slots for streams of user 1 that never become idle.
func occupy(t *testing.T, scheduler *Scheduler, n int) (leave func()) {
	t.Helper()
	var all []*transfer
	for range n {
		tr, err := scheduler.enter(t.Context(), 1, -1)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, tr)
	}
	return func() {
		for _, tr := range all {
			tr.leave()
		}
	}
}

// A user's 257th transfer waited without a limit, even if it was a read of three bytes.
func TestWaitingIsBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		scheduler, began := NewScheduler(), time.Now()
		leave := occupy(t, scheduler, userStreamSlots)
		for range maxPiecesPerUser { // The streams also use up the user's concurrent I/Os.
			scheduler.streams.users[1].inFlight <- struct{}{}
		}
		var waiters sync.WaitGroup
		for range maxOpenPerUser - userStreamSlots {
			waiters.Go(func() {
				if _, err := scheduler.enter(t.Context(), 1, pieceBytes+1); !errors.Is(err, ErrOverloaded) || time.Since(began) != 8*time.Second {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		}
		wantCounts(t, scheduler, TransferCounts{Active: userStreamSlots, Waiting: maxOpenPerUser - userStreamSlots})
		if _, err := scheduler.enter(t.Context(), 1, -1); !errors.Is(err, ErrOverloaded) {
			t.Errorf("one stream too many: %v", err)
		}
		small, err := scheduler.enter(t.Context(), 1, pieceBytes)
		if err != nil || small.doIO(t.Context(), func() error { return nil }) != nil || time.Since(began) != 0 {
			t.Fatalf("a small transfer has waited %v: %v", time.Since(began), err)
		}
		small.leave()
		waiters.Wait()
		leave()
		wantEmpty(t, scheduler)
	})
}

// content is the file of the transfers below.
func content(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // It never fails.
	return b
}

// newDownload returns a download by user 1 that adds the bytes that it fetches to a counter.
func newDownload(t *testing.T, scheduler *Scheduler, file []byte, off int64, fetched *atomic.Int64) *download {
	tr, err := scheduler.enter(t.Context(), 1, -1)
	if err != nil {
		t.Fatal(err)
	}
	return &download{transfer: tr, off: off, end: int64(len(file)), proceed: context.Cause, read: func(_ context.Context, p []byte, off int64) error {
		fetched.Add(int64(copy(p, file[off:])))
		return nil
	}, stalled: func() bool { return false }}
}

// eachMode runs a test with transfers that hand their pieces to the connection, and with transfers
// that copy through a relay buffer.
func eachMode(t *testing.T, test func(t *testing.T, scheduler *Scheduler, direct bool)) {
	for name, taken := range map[string]int{"direct": 0, "relayed": maxDirect} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				scheduler := fewSlots()
				scheduler.streams.direct += taken
				test(t, scheduler, taken == 0)
				scheduler.streams.direct -= taken
				wantEmpty(t, scheduler)
			})
		})
	}
}

func TestIdleDownload(t *testing.T) {
	const off = 70001
	file := content(3*pieceBytes + 5)
	eachMode(t, func(t *testing.T, scheduler *Scheduler, direct bool) {
		d := newDownload(t, scheduler, file, off, new(atomic.Int64))
		from, to := io.Pipe()
		go func() {
			defer d.leave()
			to.CloseWithError(d.run(t.Context(), func(p []byte) error {
				if !direct && cap(p) > 2*relayBytes {
					t.Errorf("the connection holds a buffer of %d bytes", cap(p))
				}
				_, err := to.Write(p)
				return err
			}))
		}()
		got := make([]byte, 100_000)
		_, _ = io.ReadFull(from, got) // The comparison below notices an error.
		wantCounts(t, scheduler, TransferCounts{Active: 1})
		leave := occupy(t, scheduler, guaranteedSlots) // The last of them gets the download's slot.
		if wantCounts(t, scheduler, TransferCounts{Active: guaranteedSlots, Idle: 1}); d.ahead != nil {
			t.Errorf("the idle download keeps %d pieces", len(d.ahead))
		}
		time.AfterFunc(time.Minute, func() {
			wantCounts(t, scheduler, TransferCounts{Active: guaranteedSlots, Waiting: 1})
			leave()
		})
		rest, err := io.ReadAll(from)
		if got = append(got, rest...); err != nil || !bytes.Equal(got, file[off:]) {
			t.Errorf("the %d bytes are not those of the file: %v", len(got), err)
		}
		synctest.Wait()
	})
}

// A client that pauses after each piece must not have the read-ahead fetched each time.
func TestSlowDownloadIsNotPipelined(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var fetched atomic.Int64
		file := make([]byte, 2*maxPiecesPerUser*pieceBytes)
		d := newDownload(t, NewScheduler(), file, 0, &fetched)
		err := d.run(t.Context(), func([]byte) error {
			time.Sleep(2 * idleAfter)
			return nil
		})
		if err != nil || fetched.Load() > 2*int64(len(file)) {
			t.Errorf("fetched %d bytes to send %d: %v", fetched.Load(), len(file), err)
		}
	})
}

// A stream that resumes alternates with streams that never pause, and gives up if none of them
// yields its slot.
func TestResumingIsRoundRobin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		scheduler := fewSlots()
		paused, _ := scheduler.enter(t.Context(), 1, -1)
		paused.idle()
		busy, _ := scheduler.enter(t.Context(), 1, -1)
		leave := occupy(t, scheduler, guaranteedSlots-1)
		resumed := make(chan error)
		go func() { resumed <- paused.ensureSlot(t.Context()) }()
		wantCounts(t, scheduler, TransferCounts{Active: guaranteedSlots, Waiting: 1})
		began := time.Now()
		if err := busy.ensureSlot(t.Context()); !errors.Is(err, ErrOverloaded) || time.Since(began) != resumeWait || <-resumed != nil {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		busy.leave()
		paused.leave()
		leave()
		wantEmpty(t, scheduler)
	})
}

// flushed is a file that shows only what was flushed.
type flushed struct {
	mu            sync.Mutex
	taken, stored []byte
}

func (f *flushed) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.taken = append(f.taken, p...)
	return len(p), nil
}

func (f *flushed) Flush(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stored = f.taken
	return nil
}

func (f *flushed) has(want []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return bytes.Equal(f.stored, want)
}

func TestIdleUpload(t *testing.T) {
	body := content(3*pieceBytes + 5)
	eachMode(t, func(t *testing.T, scheduler *Scheduler, direct bool) {
		tr, _ := scheduler.enter(t.Context(), 1, -1)
		var file flushed
		u := &upload{transfer: tr, detached: t.Context(), out: &file}
		from, to := io.Pipe()
		done := make(chan error)
		go func() {
			_, err := u.run(t.Context(), from, func() error { return nil })
			tr.leave()
			done <- err
		}()
		sent := 0
		for _, upTo := range []int{0, 100, pieceBytes, 2*pieceBytes + 70001, len(body)} {
			_, _ = to.Write(body[sent:upTo]) // The comparison below notices an error.
			sent = upTo
			leave := occupy(t, scheduler, guaranteedSlots) // The last of them gets the upload's slot.
			wantCounts(t, scheduler, TransferCounts{Active: guaranteedSlots, Idle: 1})
			if !file.has(body[:sent]) || !direct && u.buf != nil {
				t.Errorf("idle after %d bytes: they are not stored, or the upload keeps its piece", sent)
			}
			leave()
		}
		if err := errors.Join(to.Close(), <-done); err != nil || !file.has(body) {
			t.Errorf("the file is not the body: %v", err)
		}
	})
}
