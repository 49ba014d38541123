package fsm

import (
	"cmp"
	"slices"
	"time"

	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// usedDays is how many days of space usage the state keeps.
const usedDays = 400

// DayOf returns the number of the UTC day that contains a time in Unix nanoseconds.
func DayOf(ns int64) int64 { return ns / int64(24*time.Hour) }

// recordUsage records the chunkservers' used space for the command's day, replacing any earlier
// entry for that day. A wrong clock can displace only the oldest of the other entries.
func (o op) recordUsage(r *dfsv1.UsedCommand) (*dfsv1.Result, error) {
	known, err := o.t.UsedByDay()
	if err != nil {
		return nil, err
	}
	at := o.cmd.GetTimeNs()
	days := slices.DeleteFunc(slices.Clone(known), func(d *dfsv1.DayUsed) bool { return DayOf(d.GetAtNs()) == DayOf(at) })
	days = append(days, &dfsv1.DayUsed{AtNs: at, UsedBytes: r.GetUsedBytes()})
	slices.SortFunc(days, func(a, b *dfsv1.DayUsed) int { return cmp.Compare(a.GetAtNs(), b.GetAtNs()) })
	o.t.dirty.set(schema.KeyUsed, &dfsv1.UsedRecord{Days: days[max(0, len(days)-usedDays):]})
	return &dfsv1.Result{}, nil
}

// UsedByDay returns the chunkservers' used space by day, oldest first. The result is shared.
func (r *reader) UsedByDay() ([]*dfsv1.DayUsed, error) {
	record, err := typed[*dfsv1.UsedRecord](r.load(schema.KeyUsed))
	return record.GetDays(), err
}
