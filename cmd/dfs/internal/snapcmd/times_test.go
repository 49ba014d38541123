package snapcmd

import (
	"testing"
	"time"

	"dfs/internal/wording"
)

func TestParseInterval(t *testing.T) {
	for text, want := range map[string]string{
		"1h": "1h", "1H": "1h", " 90m ": "90m", "1h30m": "90m", "1.5d": "36h", "2 weeks": "14d", "Daily": "1d", "45s": "45s",
		"": "", "5": "", "1M": "", "-1h": "", "1,5h": "", "h": "", "1y": "", "99999999999999999999d": "",
	} {
		got := ""
		if d, ok := parseInterval(text); ok {
			got = wording.Interval(d)
		}
		if got != want {
			t.Errorf("%q is %q, want %q", text, got, want)
		}
	}
}

func TestParseMoment(t *testing.T) {
	now := time.Date(2026, 3, 31, 15, 0, 0, 0, time.FixedZone("", 2*60*60))
	for text, want := range map[string]string{
		"2026-03-30":              "2026-03-30T21:59:59.999999999Z",
		"2026-03-30 14:30":        "2026-03-30T12:30:59.999999999Z",
		"2026-03-30 14:30:05":     "2026-03-30T12:30:05.999999999Z",
		"2026-03-30t14:30:05.25z": "2026-03-30T14:30:05.25Z",
		"2026-03-30 14:30 -0100":  "2026-03-30T15:30:59.999999999Z",
		"9:30":                    "2026-03-31T07:30:59.999999999Z",
		"2h ago":                  "2026-03-31T11:00:00Z",
		"3d":                      "2026-03-28T13:00:00Z",
		"":                        "", "monday": "", "2026-02-30": "", "30.03.2026": "", "25:00": "",
	} {
		got := ""
		if at, err := parseMoment(text, now); err == nil {
			got = at.UTC().Format(time.RFC3339Nano)
		}
		if got != want {
			t.Errorf("%q is %q, want %q", text, got, want)
		}
	}
}
