package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// bank is the part of the simulation in which clients publish files, commit batches and hold
// guarded locks, while their requests are occasionally delayed beyond their timeouts.
//
//   - "/bank/a" and "/bank/b" change atomically, and their sum stays 0.
//   - "/bank/report" is replaced atomically, by a file that states its own length.
//   - The first bytes of "/bank/guarded" are written by each holder of its lock, and by clients
//     that do not take the lock. Other clients cannot change them while it is held.
type bank struct {
	mu    sync.Mutex
	moved int64 // guarded by mu: transfers of 1 that have returned
	doubt int64 // guarded by mu: transfers whose outcome is unknown
}

const simTellers = 2

func (b *bank) setup(ctx context.Context, s *sim, c *client.Client) {
	var first client.Batch
	first.Mkdir("/bank", 0o777)
	first.WriteFile("/bank/a", []byte("0"), 0o666)
	first.WriteFile("/bank/b", []byte("0"), 0o666)
	s.must(c.Commit(ctx, &first))
	s.must(c.PutFile(ctx, "/bank/report", bytes.NewReader(report(100)), 0o666))
	guarded := make([]byte, 2*dfs.InlineMax)
	if s.config.inlineGuard {
		guarded = guarded[:8]
	}
	s.must(c.WriteFile(ctx, "/bank/guarded", guarded, 0o666))
}

// report returns the content of a file of a length.
func report(n int) []byte { return pattern(n, uint64(n)) }

// must is sim.must for calls that may fail because the client's session has ended.
func (b *bank) must(s *sim, err error) (ok bool) {
	if !errors.Is(err, client.ErrLocksLost) && !errors.Is(err, client.ErrUnknownSession) {
		s.must(err)
	}
	return err == nil
}

// work is one client, until stop.
func (b *bank) work(ctx context.Context, s *sim, id int, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(9000 + uint64(id))
	select { // wait: the simulation's faults hit the clients that are created first
	case <-stop:
		return
	case <-time.After(time.Second):
	}
	c, host, err := s.cl.clientAndHost(ctx, fmt.Sprint("teller-", id))
	s.must(err)
	defer c.Close()
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(2500)) * time.Millisecond):
		}
		switch rng.IntN(6) {
		case 0:
			b.transfer(ctx, s, c)
		case 1:
			b.balance(ctx, s, c)
		case 2:
			b.must(s, c.PutFile(ctx, "/bank/report", bytes.NewReader(report(rng.IntN(3*dfs.InlineMax))), 0o666))
			b.read(ctx, s, c)
		case 3:
			b.intrude(ctx, s, rng, c, host)
		default:
			b.hold(ctx, s, rng, c)
		}
	}
}

func accounts(tx *client.Tx) (a, b int64, err error) {
	for name, v := range []*int64{&a, &b} {
		text, err := tx.ReadFile("/bank/" + "ab"[name:name+1])
		if err == nil {
			_, err = fmt.Sscan(string(text), v)
		}
		if err != nil {
			return 0, 0, err
		}
	}
	return a, b, nil
}

func (b *bank) transfer(ctx context.Context, s *sim, c *client.Client) {
	b.count(0, 1)
	if b.must(s, c.Update(ctx, func(tx *client.Tx) error {
		from, to, err := accounts(tx)
		tx.WriteFile("/bank/a", fmt.Append(nil, from-1), 0o666)
		tx.WriteFile("/bank/b", fmt.Append(nil, to+1), 0o666)
		return err
	})) {
		b.count(1, -1)
	}
}

// count adds to both counts, and returns the least and the most that may have been moved.
func (b *bank) count(moved, doubt int64) (least, most int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.moved, b.doubt = b.moved+moved, b.doubt+doubt
	return b.moved, b.moved + b.doubt
}

func (b *bank) balance(ctx context.Context, s *sim, c *client.Client) {
	least, _ := b.count(0, 0)
	b.must(s, c.Update(ctx, func(tx *client.Tx) error {
		from, to, err := accounts(tx)
		if _, most := b.count(0, 0); err == nil && (from != -to || to < least || to > most) {
			s.t.Errorf("seed %d: the accounts have %d and %d after %d to %d transfers", s.seed, from, to, least, most)
		}
		return err
	}))
}

func (b *bank) read(ctx context.Context, s *sim, c *client.Client) {
	f, err := c.Open(ctx, "/bank/report")
	s.must(err)
	var got bytes.Buffer
	_, err = f.WriteTo(&got)
	if b.must(s, errors.Join(err, f.Close())) && !bytes.Equal(got.Bytes(), report(got.Len())) {
		s.t.Errorf("seed %d: the report is not whole: %s", s.seed, difference(got.Bytes(), report(got.Len())))
	}
}

// hold writes under the lock, and checks that the data stays unchanged while it holds the lock.
func (b *bank) hold(ctx context.Context, s *sim, rng *rand.Rand, c *client.Client) {
	l, _, err := c.Lock(ctx, "/bank/guarded")
	if !b.must(s, err) {
		return
	}
	defer func() { b.must(s, l.Unlock()) }()
	want, got := pattern(8, rng.Uint64()), make([]byte, 8)
	if _, err := l.File().WriteAt(want, 0); !b.must(s, err) {
		return
	}
	time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
	_, err = l.File().ReadAt(got, 0)
	var still client.Batch
	still.If(l.Held())
	if b.must(s, err) && b.must(s, c.Commit(ctx, &still)) && !bytes.Equal(got, want) {
		s.t.Errorf("seed %d: the guarded file has %x, and its holder has written %x", s.seed, got, want)
	}
}

// intrude writes without the lock, twice, and gives up waiting for the second write, which arrives
// late.
func (b *bank) intrude(ctx context.Context, s *sim, rng *rand.Rand, c *client.Client, host string) {
	f, err := c.OpenFile(ctx, "/bank/guarded", os.O_RDWR, 0)
	s.must(err)
	defer func() { _ = f.Close() }() // it repeats the write's error
	if _, err := f.WriteAt([]byte("intruder"), 0); errors.Is(err, client.ErrWouldBlock) || !b.must(s, err) {
		return
	}
	late := time.Duration(rng.IntN(3000)) * time.Millisecond
	for _, h := range s.servers() {
		s.cl.Net.SetDelay(host, h, late)
		defer s.cl.Net.SetDelay(host, h, 0)
	}
	impatient, cancel := context.WithTimeout(ctx, late/2)
	defer cancel()
	_, _ = f.WithContext(impatient).WriteAt([]byte("too late"), 0)
	time.Sleep(late)
}
