package term

import (
	"slices"
	"time"
)

// maxOutages bounds a Downtime.
const maxOutages = 128

// Outage is a period in which a master was not running, by its own clock. That clock may have been
// set forward meanwhile, so it may have taken no time at all.
type Outage struct{ From, To time.Time }

// Downtime lists a master's outages, oldest first and without overlaps. They do not count towards
// ages. A Downtime is never modified, so it can be shared.
type Downtime []Outage

// Age returns the time from date to now, less the outages.
func (d Downtime) Age(date, now time.Time) time.Duration {
	var age time.Duration
	for _, o := range slices.Backward(d.until(now)) {
		if !date.Before(o.To) {
			break
		}
		age, now = age+now.Sub(o.To), o.From
	}
	return age + max(0, now.Sub(date))
}

// Cutoff returns the latest date that has at least an age by now.
func (d Downtime) Cutoff(age time.Duration, now time.Time) time.Time {
	for _, o := range slices.Backward(d.until(now)) {
		ran := now.Sub(o.To)
		if age <= ran {
			break
		}
		age, now = age-ran, o.From
	}
	return now.Add(-age)
}

// With adds an outage that ends now.
func (d Downtime) With(o Outage) Downtime {
	d = slices.Concat(d.until(o.From), Downtime{o})
	if len(d) <= maxOutages {
		return d
	}
	// Two neighbors become one that ends with the second and is as long as both. That makes no date
	// older, and only those between them younger. The pair is the shortest for its age.
	span := func(i int) float64 { return d[i+1].To.Sub(d[i].From).Seconds() / o.To.Sub(d[i].From).Seconds() }
	best := 0
	for i := range len(d) - 1 {
		if span(i) < span(best) {
			best = i
		}
	}
	d[best+1].From = d[best+1].From.Add(-d[best].To.Sub(d[best].From))
	return slices.Delete(d, best, best+1)
}

// until drops what lies after now, because a clock that was ahead has been corrected.
func (d Downtime) until(now time.Time) Downtime {
	for len(d) > 0 && !d[len(d)-1].From.Before(now) {
		d = d[:len(d)-1]
	}
	if last := len(d) - 1; last >= 0 && d[last].To.After(now) {
		return slices.Concat(d[:last], Downtime{{d[last].From, now}})
	}
	return d
}
