package fsm

import (
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestUsedByDay(t *testing.T) {
	m := newMachine(t)
	note := func(day, hour, used int64) {
		m.must(&dfsv1.Command{TimeNs: (24*day + hour) * int64(time.Hour), Op: &dfsv1.Command_Used{Used: &dfsv1.UsedCommand{UsedBytes: used}}})
	}
	for day := range int64(usedDays + 2) {
		note(1000+day, 1, day)
	}
	note(1401, 23, 77) // the same day
	note(1, 0, 5)      // by a clock that is years behind
	m.restart()
	m.inView(func(v *View) {
		days, err := v.UsedByDay()
		if err != nil || len(days) != usedDays {
			t.Fatalf("%d days, %v", len(days), err)
		}
		if days[0].GetUsedBytes() != 2 || days[usedDays-2].GetUsedBytes() != 400 || days[usedDays-1].GetUsedBytes() != 77 {
			t.Errorf("%v … %v", days[0], days[usedDays-2:])
		}
	})
}
