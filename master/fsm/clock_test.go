package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

const yearNs = int64(365 * 24 * time.Hour)

// The leader paused the rules only seconds after it had begun to date files wrongly.
func TestFirstCommandAfterAJumpPausesRules(t *testing.T) {
	m := newMachine(t)
	change := func(c *dfsv1.ExpiryCommand) *dfsv1.Command {
		c.Ref = &dfsv1.Ref{Inode: uint64(dfs.RootInode)}
		return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Expiry{Expiry: c}}
	}
	set := func(clauses ...*dfsv1.ExpiryClause) *dfsv1.Command {
		return change(&dfsv1.ExpiryCommand{Change: &dfsv1.ExpiryCommand_Rule{Rule: &dfsv1.ExpiryRecord{Clauses: clauses}}})
	}
	jump := &dfsv1.Command{JumpedNs: 5, Op: &dfsv1.Command_Clock{Clock: &dfsv1.ClockCommand{}}}
	first, resume := &dfsv1.ExpiryClause{AgeNs: 1e9}, change(&dfsv1.ExpiryCommand{Change: &dfsv1.ExpiryCommand_Pause{}})
	for i, step := range []struct {
		cmd    *dfsv1.Command
		paused bool
	}{{set(first, &dfsv1.ExpiryClause{AgeNs: 2e9}), false}, {jump, true}, {set(first), true}, {resume, false}, {jump, false}} {
		m.must(step.cmd)
		m.inView(func(v *View) {
			if why, err := v.ExpiryPaused(dfs.RootInode, v.expiryRule(dfs.RootInode), m.now); err != nil || (why != "") != step.paused {
				t.Errorf("after step %d: %q, %v", i, why, err)
			}
		})
	}
}

// Under a clock that was ahead, a new token deleted the valid ones, and a revocation did not last.
func TestTokensUnderAWrongClock(t *testing.T) {
	m := newMachine(t)
	token := func(name string, nowNs int64) {
		m.must(&dfsv1.Command{TimeNs: nowNs, Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{
			SecretHash: hash(name), Token: &dfsv1.TokenRecord{Role: "admin", Name: name, EndsNs: nowNs + int64(time.Hour), Joins: 1}, KeepExpired: true,
		}}})
	}
	wantJoin := func(name string, want bool) {
		join := &dfsv1.JoinCommand{SecretHash: hash(name), Role: "admin", KeyHash: hash(name)}
		if err := ResultError(m.apply(&dfsv1.Command{Op: &dfsv1.Command_Join{Join: join}})); (err == nil) != want {
			t.Errorf("a join with the %s token: %v", name, err)
		}
	}
	token("valid", m.now)
	token("revoked", m.now)
	m.must(&dfsv1.Command{TimeNs: m.now + yearNs, Op: &dfsv1.Command_Revoke{Revoke: &dfsv1.RevokeCommand{SecretHash: hash("revoked")}}})
	wantJoin("revoked", false)
	token("new", m.now+yearNs)
	wantJoin("valid", true)
}

// Once a user had too many expired keys, all of them went, however doubtful the time was.
func TestShortLivedKeysGoFirstUnderAWrongClock(t *testing.T) {
	suite.Long(t)
	m := newMachine(t)
	for i, life := 0, time.Hour; i < maxKeys+5; i, life = i+1, time.Second {
		k := &dfsv1.KeyRecord{Salt: hash(fmt.Sprint(i)), SecretHash: hash(""), MadeNs: m.now, EndsNs: m.now + int64(life)}
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Key{Key: &dfsv1.KeyCommand{Key: k, KeepExpired: true}}})
		m.now += int64(time.Hour)
	}
	m.inView(func(v *View) {
		_, ended, err := v.Keys(nil, m.now)
		if len(ended) != maxKeys+1 || !slices.Contains(ended, dfs.KeyID(0, hash("0"))) {
			t.Errorf("%d keys are left, perhaps without the first: %v", len(ended), err)
		}
	})
}
