package term

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/bubble"
	dfsv1 "dfs/proto/dfs/v1"
)

const year = 365 * 24 * time.Hour

// otherClock is the clock of another server.
type otherClock struct {
	machine string
	ahead   time.Duration
}

// keeperRig is a timekeeper whose machine is ahead of the true time.
type keeperRig struct {
	*Timekeeper
	t     *testing.T
	ahead time.Duration
}

func withKeeper(t *testing.T, ahead time.Duration, test func(*keeperRig)) {
	bubble.Test(t, func(t *testing.T) {
		k := &keeperRig{t: t, ahead: ahead}
		k.Timekeeper = NewTimekeeper(func() time.Time { return time.Now().Add(k.ahead) })
		test(k)
	})
}

// listen hears some servers each second.
func (k *keeperRig) listen(seconds int, others ...otherClock) {
	for range seconds {
		for i, o := range others {
			k.Hear(fmt.Sprint(i), o.machine, time.Now().Add(o.ahead).UnixNano())
		}
		time.Sleep(time.Second)
	}
}

// want checks the verdict on what is an hour old.
func (k *keeperRig) want(ahead time.Duration, doubt string) {
	k.t.Helper()
	if now, got := k.Judge(time.Hour); time.Until(now) != ahead || got != doubt {
		k.t.Errorf("the time is %v ahead with the doubt %q, want %v and %q", time.Until(now), got, ahead, doubt)
	}
}

func TestMachinesVoteOnTheTime(t *testing.T) {
	for name, c := range map[string]struct {
		own    time.Duration
		others []otherClock
		ahead  time.Duration
		doubt  string
		wrong  int
	}{
		"alone":                  {year, []otherClock{{OwnMachine, year}}, year, "", 0},
		"two agree":              {0, []otherClock{{"b", 50 * time.Second}}, 0, "", 0},
		"two disagree":           {0, []otherClock{{"b", year}}, 0, doubtSplit, 1},
		"another is outvoted":    {0, []otherClock{{"b", year}, {"c", 0}}, 0, "", 1},
		"the leader is ahead":    {year, []otherClock{{"b", 0}, {"c", 0}}, 0, "", 1},
		"the leader was behind":  {-year, []otherClock{{"b", 0}, {"c", 0}}, 0, doubtJumped, 1},
		"the leader has drifted": {-61 * time.Second, []otherClock{{"b", 0}, {"c", 0}}, 0, "", 1},
		"one vote for a machine": {0, []otherClock{{"b", year}, {"b", year}, {"b", year}, {"c", 0}}, 0, "", 1},
		"one for the leader's":   {year, []otherClock{{OwnMachine, year}, {OwnMachine, year}, {"b", 0}}, year, doubtSplit, 1},
		"all differ":             {0, []otherClock{{"b", year}, {"c", -year}}, 0, doubtSplit, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withKeeper(t, c.own, func(k *keeperRig) {
				k.listen(3, c.others...)
				k.want(c.ahead, c.doubt)
				if len(k.Wrong()) != c.wrong || k.MustPauseRules() != (c.doubt != "") {
					k.t.Errorf("wrong clocks: %v; rules must pause: %v", k.Wrong(), k.MustPauseRules())
				}
			})
		})
	}
}

func TestOneMachineNoticesJumps(t *testing.T) {
	withKeeper(t, 0, func(k *keeperRig) {
		k.ahead = year
		k.want(year, doubtJumped)
		time.Sleep(time.Hour)
		k.want(year, "")
		k.Lead(&dfsv1.ClockRecord{TimeNs: time.Now().Add(2 * year).UnixNano()})
		k.want(year, doubtJumped)
	})
}

func TestLeaderWaitsForAnotherMachine(t *testing.T) {
	withKeeper(t, 0, func(k *keeperRig) {
		k.Expect(map[string]string{"0": "b"})
		k.want(0, doubtUnconfirmed)
		k.listen(1, otherClock{"b", 0})
		k.want(0, "")
		time.Sleep(voteLife)
		k.ahead = year
		k.want(0, doubtUnconfirmed)
		k.ahead = 0
		k.Expect(nil)
		k.want(0, "")
		k.Hear("0", "b", 0) // an earlier release
		time.Sleep(countEvery)
		k.want(0, "")
	})
}

func TestOldMessagesOutvoteNoLeader(t *testing.T) {
	withKeeper(t, 0, func(k *keeperRig) {
		k.listen(3, otherClock{"b", 0}, otherClock{"c", 0})
		time.Sleep(time.Hour)
		k.listen(1, otherClock{"b", -time.Hour}, otherClock{"c", -time.Hour})
		k.want(0, doubtUnconfirmed)
		k.listen(1, otherClock{"b", 0}, otherClock{"c", 0})
		k.want(0, "")
	})
}

func TestUnconfirmedLeaderKeepsTokens(t *testing.T) {
	withKeeper(t, year, func(k *keeperRig) {
		k.Lead(&dfsv1.ClockRecord{TimeNs: time.Now().UnixNano()})
		k.Expect(map[string]string{"0": "b"})
		early := k.CheckVoted()
		time.Sleep(voteWithin)
		if late := k.CheckVoted(); early == nil || late != nil {
			k.t.Errorf("at first: %v; later: %v", early, late)
		}
		cmd := &dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{}}}
		k.Stamp(cmd)
		if !cmd.GetToken().GetKeepExpired() || !cmd.GetTimeUnconfirmed() {
			k.t.Errorf("the command is %v", cmd)
		}
	})
}
