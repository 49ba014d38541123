package web

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/wording"
)

// The size of a graph in SVG units. The browser scales it.
const graphWidth, graphHeight = 720, 100

// chart is a card with a current value and a graph of its history.
type chart struct {
	Title, Figure string
	Idle          string // why there is no current value
	Lines         []line
	Top, Since    string // labels of the upper and the left edge
	Words         string // text alternative for screen readers
}

// line is one measure in a chart.
type line struct {
	Name, Now  string
	Path, Area string // SVG path data
}

// unit describes how the values of a chart are formatted and scaled.
type unit struct {
	format func(float64) string
	step   float64 // factor between unit prefixes
	least  float64 // minimum value of the upper edge
	// sparse means that 0 is a missing value, which leaves a gap.
	sparse bool
}

var (
	inBytes = unit{format: wording.Rate, step: 1024, least: 1024}
	inCalls = unit{format: formatRate, step: 1000, least: 1}
	inTime  = unit{format: func(ns float64) string { return wording.Takes(time.Duration(ns)) }, step: 1000, least: 1e6, sparse: true}
)

// named is a measure with its label in the legend.
type named struct {
	name string
	measure
}

// series is the load history of one chunkserver, or of the cluster.
type series struct {
	at       []time.Time
	values   [][measures]float32
	now      [measures]float32
	current  bool // now comes from the latest report
	from, to time.Time
}

// seriesOf returns the history that a request asks for: the last 15 minutes or all of
// historyLength. It is shorter if the gateway has not run for that long.
func (q *request) seriesOf(s *snapshot, id client.ServerID) series {
	p, over := series{to: s.At}, 15*time.Minute
	if q.wantsHour() {
		over = historyLength
	}
	samples := since(s.history, s.At.Add(-over))
	if len(samples) > 0 {
		over = min(over, s.At.Sub(samples[0].at).Truncate(time.Minute)+time.Minute)
	}
	p.from = p.to.Add(-over)
	for _, sample := range samples {
		if i := slices.IndexFunc(sample.metrics, func(f metrics) bool { return f.of == id }); i >= 0 {
			p.at, p.values = append(p.at, sample.at), append(p.values, sample.metrics[i].values)
			p.now, p.current = sample.metrics[i].values, sample.at.Equal(s.At)
		}
	}
	return p
}

func (q *request) wantsHour() bool { return q.r.URL.Query().Get("last") == "hour" }

// charts is a row of charts, with the selected time range.
type charts struct {
	All  []chart
	Hour bool
}

func (q *request) charts(all ...chart) charts { return charts{all, q.wantsHour()} }

func (p series) data() chart {
	return p.chart("Throughput", inBytes, p.now[bytesRead]+p.now[bytesWritten], named{"read", bytesRead}, named{"written", bytesWritten})
}

func (p series) calls() chart {
	return p.chart("Metadata operations", inCalls, p.now[lookups]+p.now[changes], named{"reads", lookups}, named{"writes", changes})
}

func (p series) smallWrite() chart {
	return p.chart("Small write latency", inTime, p.now[writeMedian], named{"median", writeMedian}, named{"99th percentile", writeP99})
}

func (p series) copies() chart {
	return p.chart("Replica copy traffic", inBytes, p.now[bytesCopied], named{"received", bytesCopied})
}

func (p series) chart(title string, u unit, figure float32, of ...named) chart {
	now := func(v float32) string {
		if !p.current || u.sparse && v == 0 {
			return none
		}
		return u.format(float64(v))
	}
	c := chart{Title: title, Figure: now(figure), Since: span(p.to.Sub(p.from)) + " ago"}
	if !p.current {
		c.Idle = "unknown"
	} else if c.Figure == none {
		c.Idle = "no data"
	}
	top, words := u.least, make([]string, len(of))
	for i, m := range of {
		least, most := math.Inf(1), math.Inf(-1)
		for _, values := range p.values {
			if v := float64(values[m.measure]); v > 0 || !u.sparse {
				least, most = min(least, v), max(most, v)
			}
		}
		if words[i] = m.name + ": no activity"; most > 0 {
			top, words[i] = max(top, most), fmt.Sprintf("%s: between %s and %s", m.name, u.format(least), u.format(most))
		}
	}
	top = roundUp(top, u.step)
	c.Top, c.Words = u.format(top), "Since "+c.Since+", "+strings.Join(words, "; ")
	for _, m := range of {
		path, area := p.draw(m.measure, top, u.sparse)
		c.Lines = append(c.Lines, line{m.name, now(p.now[m.measure]), path, area})
	}
	return c
}

// roundUp rounds v up to a round value, in a unit whose prefixes differ by the factor step.
func roundUp(v, step float64) float64 {
	prefix := 1.0
	for v >= prefix*step {
		prefix *= step
	}
	for _, round := range []float64{1, 2, 3, 5, 10, 20, 30, 50, 100, 200, 300, 500} {
		if v <= round*prefix {
			return round * prefix
		}
	}
	return prefix * step
}

// draw returns the SVG paths of a measure's line and of the area below it. Both have gaps where
// samples are missing.
func (p series) draw(m measure, top float64, sparse bool) (path, area string) {
	var lines, areas, run []byte
	var last time.Time
	end := func(first int) {
		if len(run) > 0 {
			lines = fmt.Appendf(lines, "M%sh0", run[1:]) // h0 makes a dot of a single point
			areas = fmt.Appendf(areas, "M%d %d%sV%[2]dz", first, graphHeight, run)
		}
		run = run[:0]
	}
	first := 0
	for i, at := range p.at {
		v := float64(p.values[i][m])
		if sparse && v == 0 {
			continue
		}
		x := int(graphWidth * at.Sub(p.from) / p.to.Sub(p.from))
		if at.Sub(last) > pollEvery+pollLate {
			end(first)
			first = x
		}
		run, last = fmt.Appendf(run, " %d %d", x, graphHeight-int(math.Round(graphHeight*v/top))), at
	}
	end(first)
	return string(lines), string(areas)
}
