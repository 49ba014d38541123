package master

import (
	"context"
	"slices"
	"time"

	"dfs/master/cluster"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// usedEvery is how often the leader checks whether today's disk usage is recorded.
const usedEvery = 20 * time.Second

// usedLoop records the chunkservers' disk usage once a day.
func (l *leader) usedLoop(ctx context.Context) {
	if l.level < fsm.LevelGateway {
		return
	}
	tick := time.NewTicker(usedEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := l.recordUsed(ctx); err != nil {
			l.log.Debug("how full the chunkservers are is not noted", "error", err)
		}
	}
}

// recordUsed commits the chunkservers' disk usage, unless today's is recorded. It postpones that
// while the sum would be too low: while a server is away and, until the day's last hour, while a
// lost server's replicas are being repaired.
func (l *leader) recordUsed(ctx context.Context) error {
	v, err := l.view()
	if err != nil {
		return err
	}
	days, err := l.usedByDay(v)
	v.Close()
	if err != nil || len(days) > 0 && fsm.DayOf(days[len(days)-1].GetAtNs()) == fsm.DayOf(l.clock.now().UnixNano()) {
		return err
	}
	used, live, dead := int64(0), false, false
	for _, s := range l.replicas.Servers() {
		switch {
		case s.State == cluster.Live && s.Ready():
			used, live = used+s.Used, true
		case s.State == cluster.Dead:
			dead = true
		default:
			return nil
		}
	}
	st, now := l.replicas.RepairStatus(), l.clock.now()
	lacking := dead && !st.Exact || st.Under > 0 && (dead || st.Running > 0)
	if lacking && fsm.DayOf(now.Add(time.Hour).UnixNano()) == fsm.DayOf(now.UnixNano()) {
		return nil
	}
	if live {
		_, err = l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Used{Used: &dfsv1.UsedCommand{UsedBytes: used}}})
	}
	return err
}

// usedByDay returns the history of disk usage, without future days that a wrong clock has left. The
// result is shared.
func (l *leader) usedByDay(v *fsm.View) ([]*dfsv1.DayUsed, error) {
	days, err := v.UsedByDay()
	today := fsm.DayOf(l.clock.now().UnixNano())
	if i := slices.IndexFunc(days, func(d *dfsv1.DayUsed) bool { return fsm.DayOf(d.GetAtNs()) > today }); i >= 0 {
		days = days[:i]
	}
	return days, err
}
