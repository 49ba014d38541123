package settings

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/internal/conf"
)

// TestTable checks that every setting has a description, a constraint and a valid default.
func TestTable(t *testing.T) {
	values := Default()
	for _, k := range conf.Keys(&values) {
		constrained := k.Allowed() != "" || k.Name == "backup_recipients" // its type checks it
		if want, err := k.Check(); k.Usage() == "" || !constrained || want != "" || err != nil {
			t.Errorf("%s = %s: %q, %q, want %q, %v", k.Name, k.Text(), k.Usage(), k.Allowed(), want, err)
		}
	}
	if got := (Values{MinReplicas: 3}).OrDefault(); got.MinReplicas != 3 || got.DeadAfter != time.Minute || got.Fence != "auto" {
		t.Errorf("with the defaults: %+v", got)
	}
}

// TestRecords simulates starts of a master with different configurations, and calls that set
// settings. A change in the configuration takes effect, and an unchanged configuration undoes
// nothing.
func TestRecords(t *testing.T) {
	for name, script := range map[string]string{
		"nobody says anything": `
			start               → 1m0s default
			start               → 1m0s default`,
		"the configuration alone, as it always was": `
			start 5m in FILE    → 5m0s FILE
			start 6m in FILE    → 6m0s FILE
			start 6m in --flag  → 6m0s --flag
			start               → 1m0s default`,
		"a call outlives starts": `
			start 5m in FILE    → 5m0s FILE
			set 10m             → 10m0s ann
			start 5m in FILE    → 10m0s ann
			start 5m in OTHER   → 10m0s ann
			start 6m in OTHER   → 6m0s OTHER`,
		"so does the default that a call has set": `
			start 5m in FILE    → 5m0s FILE
			set                 → 1m0s default
			start 5m in FILE    → 1m0s default
			start               → 1m0s default
			start 5m in FILE    → 5m0s FILE`,
		"a line is taken out that did not count any more": `
			start 5m in FILE    → 5m0s FILE
			set 10m             → 10m0s ann
			start               → 10m0s ann
			start               → 10m0s ann`,
		"a value that is the default": `
			set 1m              → 1m0s ann
			start 1m in FILE    → 1m0s FILE
			start               → 1m0s default`,
	} {
		t.Run(name, func(t *testing.T) {
			records := Records{}
			for line := range strings.SplitSeq(strings.TrimSpace(script), "\n") {
				do, want, _ := strings.Cut(line, "→")
				f := strings.Fields(do)
				var changes Records
				var err error
				switch {
				case f[0] == "start" && len(f) > 1:
					d, parseErr := time.ParseDuration(f[1])
					changes, err = records.Configure([]conf.Given{{Name: "dead_after", Value: d.String(), Origin: f[3]}}, time.Now()), parseErr
				case f[0] == "start":
					changes = records.Configure(nil, time.Now())
				default:
					changes, err = records.Set([]conf.Given{{Name: "Dead-After", Value: strings.Join(f[1:], " ")}}, "ann", time.Now())
				}
				if err != nil {
					t.Fatal(err)
				}
				for _, c := range changes.Command().GetSettings().GetChanges() { // as the state machine does
					if delete(records, c.GetName()); c.GetRecord() != nil {
						records[c.GetName()] = c.GetRecord()
					}
				}
				values, err := records.Values(Default())
				r := records["dead_after"]
				from := "default"
				if r.GetValue() != "" {
					from = r.GetSetBy() + r.GetConfiguredIn()
					if r.GetSetBy() != "" {
						from = r.GetSetBy()
					}
				}
				if got := fmt.Sprint(values.DeadAfter, " ", from); got != strings.TrimSpace(want) || err != nil {
					t.Fatalf("%s: %s, %v", strings.TrimSpace(line), got, err)
				}
				if again := records.Configure([]conf.Given{{Name: "dead_after", Value: r.GetConfigured(), Origin: r.GetConfiguredIn()}},
					time.Now()); r.GetConfigured() != "" && again.Command() != nil {
					t.Fatalf("%s: the same configuration again changes %v", strings.TrimSpace(line), again)
				}
			}
			if name == "nobody says anything" && len(records) > 0 {
				t.Errorf("the state has %v", records)
			}
		})
	}
}

// TestRefusals name what is wrong, and what is wanted. Nothing is changed then.
func TestRefusals(t *testing.T) {
	for line, want := range map[string]string{
		"ded_after=1m":               "unknown setting \"ded_after\": the settings are min_replicas, fence, ",
		"dir=/x":                     "unknown setting \"dir\": the settings are ",
		"dead_after=soon":            `dead_after: "soon" is not a duration such as 500ms, 30s, 1m30s, 12h or 7d`,
		"dead_after=60":              `dead_after: "60" is not a duration`,
		"dead_after=0s":              `dead_after is "0s": expected 1s to 8760h`,
		"min_replicas=17":            `min_replicas is "17": expected 1 to 16`,
		"min_replicas=two":           `min_replicas: "two" is not a number`,
		"fence=never":                `fence is "never": expected auto, process or lease`,
		"repair_rate=-1":             `repair_rate: "-1" is not a size such as 64MiB`,
		"fence=lease fence=auto":     "fence is given twice",
		"fence=lease min_replicas=0": "min_replicas is",
	} {
		var given []conf.Given
		for pair := range strings.FieldsSeq(line) {
			name, value, _ := strings.Cut(pair, "=")
			given = append(given, conf.Given{Name: name, Value: value})
		}
		if changes, err := (Records{}).Set(given, "ann", time.Now()); err == nil || !strings.HasPrefix(err.Error(), want) || changes != nil {
			t.Errorf("%s: %v, %v", line, changes, err)
		}
	}
}

// TestNotAllowedAnyMore opens the state of a release that allowed more values.
func TestNotAllowedAnyMore(t *testing.T) {
	r, err := (Records{}).Set([]conf.Given{{Name: "min_replicas", Value: "3"}, {Name: "dead_after", Value: "2m"}}, "ann", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	r["min_replicas"].Value = "99"
	if v, err := r.Values(Default()); err == nil || !strings.Contains(err.Error(), "min_replicas") || v.MinReplicas != 2 || v.DeadAfter != 2*time.Minute {
		t.Errorf("%+v, %v", v, err)
	}
}

// A rate without a unit used to stop all repairs. One that is stored already must still apply.
func TestRepairRateNeedsAUnit(t *testing.T) {
	for value, valid := range map[string]bool{"100": false, "1023": false, "1KiB": true, "100M": true, "0": true, "": true} {
		if _, err := (Records{}).Set([]conf.Given{{Name: "repair_rate", Value: value}}, "admin", time.Time{}); (err == nil) != valid {
			t.Errorf("%q gives %v", value, err)
		}
	}
	if v, err := (Records{"repair_rate": {Value: "100"}}).Values(Default()); err != nil || v.RepairRate != 100 {
		t.Errorf("a stored rate gives %v, %v", v.RepairRate, err)
	}
}
