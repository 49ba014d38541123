package meter

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode"

	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// MaxReportedClients is how many of its busiest clients a chunkserver reports to the master.
	MaxReportedClients = 32
	// callBytes is the weight of one call, in bytes, when clients are ranked by load.
	callBytes = 64 << 10
	// Limits on a load that another server reports.
	maxName     = 128
	maxRefusals = 64
	maxRate     = 1e15
)

// Load returns the rates over the last Window. If limit is positive, it includes only that many of
// the busiest clients.
func (m *Meter) Load(now time.Time, limit int) *dfsv1.Load {
	m.sampleMu.Lock()
	defer m.sampleMu.Unlock()
	at := m.baseLocked(now)
	from, to := &m.samples[at], m.read(now)
	seconds := max(now.Sub(from.at), time.Second).Seconds() // so that one call just after the start is not a high rate
	rate := func(n int64) float64 { return float64(n) / seconds }
	l := &dfsv1.Load{
		Read: rate(to.use.Read - from.use.Read), Written: rate(to.use.Written - from.use.Written),
		Looks: rate(to.use.Looks - from.use.Looks), Changes: rate(to.use.Changes - from.use.Changes),
		Stored: rate(to.stored - from.stored), Copied: rate(to.copied - from.copied),
	}
	for i, n := range to.smallWrites.counts {
		addToBucket(l, i, rate(n-from.smallWrites.counts[i]))
	}
	for i, reason := range refusalReasons() {
		if n := to.refused[i]; n > 0 {
			l.Refused = append(l.Refused, &dfsv1.Load_Refusal{Reason: code(reason), Rate: rate(n - from.refused[i]), Total: n})
		}
	}
	m.mu.RLock()
	for who, c := range m.clients {
		if is, was := c.load(), c.samples[at]; is != was {
			l.Clients = append(l.Clients, &dfsv1.Load_Client{
				Name: who.String(), Calls: rate(is.Looks + is.Changes - was.Looks - was.Changes),
				Read: rate(is.Read - was.Read), Written: rate(is.Written - was.Written),
			})
		}
	}
	m.mu.RUnlock()
	return finish(l, limit)
}

// baseLocked returns the index of the newest sample that is at least a Window old, or else of the
// oldest.
func (m *Meter) baseLocked(now time.Time) int {
	at := m.newest
	for range numSamples - 1 {
		if now.Sub(m.samples[at].at) >= Window {
			break
		}
		at = (at + numSamples - 1) % numSamples
	}
	return at
}

func addToBucket(l *dfsv1.Load, bucket int, rate float64) {
	if rate <= 0 {
		return
	}
	l.SmallWriteBuckets = append(l.SmallWriteBuckets, make([]float64, max(0, bucket+1-len(l.SmallWriteBuckets)))...)
	l.SmallWriteBuckets[bucket] += rate
	l.SmallWrites += rate
}

// finish computes the quantiles, sorts the lists and truncates the list of clients.
func finish(l *dfsv1.Load, limit int) *dfsv1.Load {
	l.SmallWriteMedianNs = int64(quantile(l.SmallWriteBuckets, l.SmallWrites, 0.5))
	l.SmallWriteP99Ns = int64(quantile(l.SmallWriteBuckets, l.SmallWrites, 0.99))
	slices.SortFunc(l.Refused, func(a, b *dfsv1.Load_Refusal) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(b.Total, a.Total), cmp.Compare(a.Reason, b.Reason))
	})
	weight := func(c *dfsv1.Load_Client) float64 { return c.Calls*callBytes + c.Read + c.Written }
	slices.SortFunc(l.Clients, func(a, b *dfsv1.Load_Client) int {
		return cmp.Or(cmp.Compare(weight(b), weight(a)), cmp.Compare(a.Name, b.Name))
	})
	if limit > 0 {
		l.Clients = l.Clients[:min(len(l.Clients), limit)]
	}
	return l
}

// Sum adds up the loads of several servers. limit works as in Meter.Load. Sum does not modify the
// loads, and skips nil ones.
func Sum(loads []*dfsv1.Load, limit int) *dfsv1.Load {
	sum := &dfsv1.Load{}
	refused, clients := map[string]*dfsv1.Load_Refusal{}, map[string]*dfsv1.Load_Client{}
	for _, l := range loads {
		if l == nil {
			continue
		}
		sum.Read, sum.Written, sum.Stored, sum.Copied = sum.Read+l.Read, sum.Written+l.Written, sum.Stored+l.Stored, sum.Copied+l.Copied
		sum.Looks, sum.Changes = sum.Looks+l.Looks, sum.Changes+l.Changes
		for i, rate := range l.SmallWriteBuckets {
			addToBucket(sum, i, rate)
		}
		for _, r := range l.Refused {
			to := refused[r.Reason]
			if to == nil {
				to = &dfsv1.Load_Refusal{Reason: r.Reason}
				refused[r.Reason], sum.Refused = to, append(sum.Refused, to)
			}
			to.Rate, to.Total = to.Rate+r.Rate, to.Total+r.Total
		}
		for _, c := range l.Clients {
			to := clients[c.Name]
			if to == nil {
				to = &dfsv1.Load_Client{Name: c.Name}
				clients[c.Name], sum.Clients = to, append(sum.Clients, to)
			}
			to.Calls, to.Read, to.Written = to.Calls+c.Calls, to.Read+c.Read, to.Written+c.Written
		}
	}
	return finish(sum, limit)
}

// Valid reports whether a load from another server is present and valid, so that it is safe to
// store, sum and display.
func Valid(l *dfsv1.Load) bool {
	if l == nil || len(l.SmallWriteBuckets) > buckets || len(l.Refused) > maxRefusals || len(l.Clients) > MaxReportedClients {
		return false
	}
	ok := areRates(l.Read, l.Written, l.Stored, l.Copied, l.Looks, l.Changes, l.SmallWrites, float64(l.SmallWriteMedianNs), float64(l.SmallWriteP99Ns)) &&
		areRates(l.SmallWriteBuckets...)
	for _, r := range l.Refused {
		ok = ok && isName(r.Reason) && areRates(r.Rate, float64(r.Total))
	}
	for _, c := range l.Clients {
		ok = ok && isName(c.Name) && areRates(c.Calls, c.Read, c.Written)
	}
	return ok
}

func areRates(all ...float64) bool {
	return !slices.ContainsFunc(all, func(r float64) bool { return !(r >= 0 && r <= maxRate) }) // also rejects NaN
}

func isName(s string) bool {
	return len(s) <= maxName && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}
