package resolver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// NoLeader returns the error for a search that has ended without a leader; last is its last
// failure. The text says which masters answer, which do not, and what to do. The error wraps
// ErrNotLeader if a follower has answered. Otherwise it wraps ErrRefused only if every master has
// refused the connection.
func (r *Resolver) NoLeader(last error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	addrs := r.Choose().addrs
	var followers, silent []string
	leader := ""
	for _, addr := range addrs {
		err := r.failures[addr]
		switch {
		case errors.Is(err, dfserr.ErrNotLeader):
			followers, last = append(followers, addr), err
			if named := dfserr.RedirectOf(err).Leader; named != "" {
				leader = named
			}
			continue
		case err != nil && rpc.IsRefused(last):
			last = err
		}
		silent = append(silent, addr)
	}
	if len(followers) == 0 {
		text := fmt.Sprintf("no master could be reached (tried %s): %v", strings.Join(addrs, ", "), last)
		if errors.Is(last, context.DeadlineExceeded) || errors.Is(last, context.Canceled) {
			last = dfserr.ErrUnavailable // an attempt's timeout means an absent master, not the caller's deadline
		}
		return &noLeader{text, last}
	}
	text := "no master is the leader"
	if slices.Contains(silent, leader) {
		text = "this machine cannot reach the leader " + leader
	}
	text += ". Reachable, but not the leader: " + strings.Join(followers, ", ")
	if len(silent) > 0 {
		text += ". Unreachable: " + strings.Join(silent, ", ")
	}
	switch {
	case leader != "":
		text += fmt.Sprintf(". The others follow %s: check the network between it and this machine, and its log", leader)
	case len(silent) > 0:
		text += ". A quorum needs two of the three masters: start a missing one"
	default:
		text += ". Check their logs and the network between them"
	}
	return &noLeader{text, last}
}

// Silent reports whether a master has left a request unanswered since a leader last answered.
func (r *Resolver) Silent(addr string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failures[addr] != nil && !errors.Is(r.failures[addr], dfserr.ErrNotLeader)
}

type noLeader struct {
	text  string
	cause error
}

func (e *noLeader) Error() string { return e.text }
func (e *noLeader) Unwrap() error { return e.cause }

// Backoff paces the attempts of one caller: quickly while an election may be under way, and slowly
// after that. The zero value is ready for use.
type Backoff struct {
	quick, slow rpc.Backoff
	quickUntil  time.Time // zero before the first pause
}

// electionTime is longer than an election takes.
const electionTime = 3 * time.Second

// Wait waits for the next pause, or returns ctx's error when that ends first.
func (b *Backoff) Wait(ctx context.Context) error {
	if b.quickUntil.IsZero() {
		b.quick = rpc.Backoff{First: 10 * time.Millisecond, Last: 100 * time.Millisecond}
		b.slow = rpc.Backoff{First: 100 * time.Millisecond, Last: time.Second}
		b.quickUntil = time.Now().Add(electionTime)
	}
	if time.Now().Before(b.quickUntil) {
		return b.quick.Wait(ctx)
	}
	return b.slow.Wait(ctx)
}

// Reset makes the next pause the first again.
func (b *Backoff) Reset() { *b = Backoff{} }
