package admin

import (
	"context"
	"slices"
	"time"

	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// usedEvery is how often the leader checks whether today's disk usage is recorded.
const usedEvery = 20 * time.Second

// Run records the chunkservers' disk usage once a day.
func (a *Service) Run(ctx context.Context) {
	tick := time.NewTicker(usedEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := a.recordUsed(ctx); err != nil {
			a.Log.Debug("cannot record the chunkservers' disk usage", "error", err)
		}
	}
}

// recordUsed commits the chunkservers' disk usage, unless today's is recorded. It postpones that
// while the sum would be too low: while a server is away and, until the day's last hour, while a
// lost server's replicas are being repaired.
func (a *Service) recordUsed(ctx context.Context) error {
	v, err := a.View()
	if err != nil {
		return err
	}
	days, err := a.usedByDay(v)
	v.Close()
	if err != nil || len(days) > 0 && fsm.DayOf(days[len(days)-1].GetAtNs()) == fsm.DayOf(a.Now().UnixNano()) {
		return err
	}
	used, live, dead := int64(0), false, false
	for _, s := range a.cfg.Replicas.Fleet.Servers() {
		switch {
		case s.State == cluster.Live && s.Ready():
			used, live = used+s.Used, true
		case s.State == cluster.Dead:
			dead = true
		default:
			return nil
		}
	}
	st, now := a.cfg.Replicas.Repairer.Status(), a.Now()
	lacking := dead && !st.Exact || st.Under > 0 && (dead || st.Running > 0)
	if lacking && fsm.DayOf(now.Add(time.Hour).UnixNano()) == fsm.DayOf(now.UnixNano()) {
		return nil
	}
	if live {
		_, err = a.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Used{Used: &dfsv1.UsedCommand{UsedBytes: used}}})
	}
	return err
}

// usedByDay returns the history of disk usage, without future days that a wrong clock has left. The
// result is shared.
func (a *Service) usedByDay(v *fsm.View) ([]*dfsv1.DayUsed, error) {
	days, err := v.UsedByDay()
	today := fsm.DayOf(a.Now().UnixNano())
	if i := slices.IndexFunc(days, func(d *dfsv1.DayUsed) bool { return fsm.DayOf(d.GetAtNs()) > today }); i >= 0 {
		days = days[:i]
	}
	return days, err
}
