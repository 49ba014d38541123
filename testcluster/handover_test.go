package testcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/suite"
)

// Leadership transfers. All waiting is in virtual time.

// isRefusal reports whether err is a refusal whose reason contains want.
func isRefusal(err error, want string) bool {
	refused, ok := errors.AsType[*client.RefusedError](err)
	return ok && errors.Is(err, client.ErrRefused) && strings.Contains(refused.Reason, want)
}

// unlessRefused returns err, or nil if it is a refusal.
func unlessRefused(err error) error {
	if errors.Is(err, client.ErrRefused) {
		return nil
	}
	return err
}

// handOverToDead kills a follower, leaves it an entry behind, and tries to make it the leader.
func handOverToDead(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client, dir string) (dead int) {
	t.Helper()
	dead = (cl.leader() + 1) % 3
	cl.killMaster(dead)
	check(t, c.Mkdir(ctx, dir, 0o755))
	short, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := c.Admin().TransferLeadership(short, cl.Masters()[dead]); !isRefusal(err, "is unreachable") {
		t.Errorf("transfer to a dead master: %v", err)
	}
	return dead
}

// A transfer to a dead master used to block every change.
func TestHandOverToADeadMaster(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		handOverToDead(ctx, t, cl, c, "/a")
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		check(t, c.Mkdir(short, "/b", 0o755))
	})
}

// After a failed transfer, the same master used to win an election and never serve.
func TestLeadsAgainAfterAFailedHandOver(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for round := range 8 {
			dead := handOverToDead(ctx, t, cl, c, fmt.Sprint("/a", round))
			other := (dead + 1) % 3
			cl.killMaster(other) // the leader steps down
			time.Sleep(time.Second)
			short, cancel := context.WithTimeout(ctx, 20*time.Second)
			err := cl.startMaster(short, dead) // it lacks an entry, so the old leader wins
			_, statErr := c.Stat(short, "/")
			if cancel(); errors.Join(err, statErr) != nil {
				t.Fatalf("round %d: two masters run, and none answers: %v", round, errors.Join(err, statErr))
			}
			check(t, cl.startMaster(ctx, other))
			time.Sleep(time.Second)
		}
	})
}

// Shrinking to one master can keep a master that does not lead, although the first removal has
// taken its vote.
func TestShrinkToAFollower(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		leader := cl.leader()
		keep, third := (leader+1)%3, (leader+2)%3
		check(t, c.Admin().RemoveMaster(ctx, cl.Masters()[third], client.RemoveMasterOptions{}))
		cl.killMaster(third)
		time.Sleep(5 * time.Second)
		check(t, c.Admin().TransferLeadership(ctx, cl.Masters()[keep]))
		check(t, c.Admin().RemoveMaster(ctx, cl.Masters()[leader], client.RemoveMasterOptions{}))
		cl.killMaster(leader)
		cl.killMaster(keep)
		check(t, cl.startMaster(ctx, keep))
		wantVoters(ctx, t, c, cl.Masters()[keep])
		wantContent(ctx, t, c, "/f", now)
	})
}
