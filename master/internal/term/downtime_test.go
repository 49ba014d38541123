package term

import (
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

func hour(n int) time.Time { return time.Unix(0, 0).Add(time.Duration(n) * time.Hour) }

func TestOutagesDoNotCount(t *testing.T) {
	d := Downtime{}.With(Outage{hour(10), hour(20)}).With(Outage{hour(23), hour(40)})
	for _, c := range []struct{ date, now, age, cutoff int }{
		{42, 42, 0, 42},
		{41, 42, 1, 41},
		{30, 42, 2, 40},
		{22, 42, 3, 22},
		{15, 42, 5, 20},
		{1, 42, 14, 1},
		{43, 42, 0, 42},
		{22, 30, 1, 22},
		{1, 5, 4, 1},
	} {
		age := time.Duration(c.age) * time.Hour
		if got, cutoff := d.Age(hour(c.date), hour(c.now)), d.Cutoff(age, hour(c.now)); got != age || !cutoff.Equal(hour(c.cutoff)) {
			t.Errorf("%+v: the age is %v, and the cutoff is %v", c, got, cutoff.Sub(hour(0)))
		}
	}
}

// Ten years of nights must fit into the list, make nothing older, and leave every age within reach.
func TestManyOutages(t *testing.T) {
	const days = 3650
	var d Downtime
	for day := range days {
		d = d.With(Outage{hour(24*day + 8), hour(24 * (day + 1))})
	}
	for day := range days {
		ran := time.Duration(days-day) * 8 * time.Hour
		if age := d.Age(hour(24*day), hour(24*days)); age > ran || age < ran*8/10 || len(d) > maxOutages {
			t.Fatalf("with %d outages, day %d has the age %v instead of %v", len(d), day, age, ran)
		}
	}
}

func TestDowntimeOfOneMachine(t *testing.T) {
	wantCutoff := func(k *keeperRig, ago time.Duration) {
		k.t.Helper()
		if got := time.Since(k.Cutoff(time.Hour)); got != ago {
			k.t.Errorf("what is an hour old dates from %v ago, want %v", got, ago)
		}
	}
	startAhead := func(k *keeperRig) { k.SetDowntime(Downtime{{time.Now(), time.Now().Add(year)}}) }
	t.Run("counts if another machine confirms it", func(t *testing.T) {
		withKeeper(t, year, func(k *keeperRig) {
			startAhead(k)
			wantCutoff(k, time.Hour)
			k.listen(3, otherClock{"b", year})
			wantCutoff(k, time.Hour-year)
		})
	})
	t.Run("ends when the clock is corrected", func(t *testing.T) {
		withKeeper(t, year, func(k *keeperRig) {
			startAhead(k)
			time.Sleep(time.Minute)
			k.ahead = 0
			k.want(0, doubtJumped)
			time.Sleep(time.Hour)
			k.want(0, "")
			wantCutoff(k, time.Hour)
		})
	})
	t.Run("does not end the wait after a jump", func(t *testing.T) {
		withKeeper(t, year, func(k *keeperRig) {
			startAhead(k)
			k.Lead(&dfsv1.ClockRecord{TimeNs: time.Now().UnixNano(), JumpedNs: time.Now().UnixNano()})
			k.want(year, doubtJumped)
		})
	})
}
