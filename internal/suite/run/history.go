package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

// A history remembers the last run of each test of the soak tier, so that the tier can continue
// where it was stopped.
type history struct {
	file   string
	commit string // of the sources that are being tested
	last   map[string]record
}

// A record is the last run of one label.
type record struct {
	At      time.Time
	Commit  string
	Unmet   string `json:",omitempty"` // the needs for which it was skipped, wholly or in part
	Skipped bool   `json:",omitempty"` // wholly, for any reason
	// FailedSeeds are the seeds that have failed and have not passed since. A pass with another
	// seed says nothing about them.
	FailedSeeds []uint64 `json:",omitempty"`
}

func (h *history) load() error {
	h.last = map[string]record{}
	text, err := os.ReadFile(h.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &h.last); err != nil {
		return fmt.Errorf("%s is damaged; remove it to begin again: %w", h.file, err)
	}
	return nil
}

// add stores a result.
func (h *history) add(r *result, now time.Time) error {
	if err := h.load(); err != nil { // another run may have added its own
		return err
	}
	for _, t := range r.tests {
		label := r.label(t.name)
		unmet := r.unmetNeeds(t)
		seeds := slices.DeleteFunc(h.last[label].FailedSeeds, func(seed uint64) bool { return seed == r.seed && unmet == "" })
		if slices.Contains(r.failed, t) && !slices.Contains(seeds, r.seed) {
			seeds = append(seeds, r.seed)
		}
		h.last[label] = record{now, h.commit, unmet, r.skipped[t.name] != "", seeds}
	}
	text, err := json.MarshalIndent(h.last, "", " ")
	if err != nil {
		return err
	}
	next := fmt.Sprint(h.file, ".", os.Getpid())
	if err := os.WriteFile(next, text, 0o644); err != nil {
		return err
	}
	return os.Rename(next, h.file)
}

// sort puts the least recently run jobs first. Among those that have never run, the modes take
// turns.
func (h *history) sort(jobs []job) {
	oldest := func(j job) time.Time {
		var times []time.Time
		for _, t := range j.tests {
			times = append(times, h.last[j.label(t.name)].At)
		}
		return slices.MinFunc(times, time.Time.Compare)
	}
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Or(oldest(a).Compare(oldest(b)), cmp.Compare(a.turn(), b.turn())) })
}

// print says which tests of the jobs have yet to pass.
func (h *history) print(out io.Writer, jobs []job) {
	waiting := map[string][]string{} // by mode and package
	var problems []string
	var all, current, earlier int
	for _, j := range jobs {
		for _, t := range j.tests {
			all++
			label := j.label(t.name)
			switch last, ran := h.last[label]; {
			case !ran:
				waiting[j.label("")] = append(waiting[j.label("")], t.name)
			case len(last.FailedSeeds) > 0:
				for _, seed := range last.FailedSeeds {
					problems = append(problems, fmt.Sprintf("%s has failed: make soak ONLY='%[1]s$' SEED=%d", label, seed))
				}
			case last.Unmet != "":
				problems = append(problems, label+" "+last.Unmet)
			case last.Skipped: // it does not run in this mode
				all--
			case last.Commit == h.commit:
				current++
			default:
				earlier++
			}
		}
	}
	if len(waiting) > 0 {
		fmt.Fprintln(out, "\nThese have not run yet:")
	}
	for _, part := range slices.Sorted(maps.Keys(waiting)) {
		names := strings.Join(waiting[part], " ")
		if n := len(waiting[part]); n > 3 {
			names = fmt.Sprintf("(%d tests)", n)
		}
		fmt.Fprintf(out, "  %s%s\n", part, names)
	}
	if slices.Sort(problems); len(problems) > 0 {
		fmt.Fprintf(out, "\nThese have not passed:\n  %s\n", strings.Join(problems, "\n  "))
	}
	fmt.Fprintf(out, "\nOf %d selected tests of the soak tier, %d have passed at %s, and %d at another commit.\n",
		all, current, cmp.Or(h.commit, "this commit"), earlier)
}
