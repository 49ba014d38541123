package snapcmd

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
)

const day = 24 * time.Hour

// intervalPart matches the first number and unit of an interval.
var intervalPart = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-zA-Z]+) ?`)

// parseInterval parses a length of time such as 90m, 1h30m, "2 days" or daily. It refuses the unit
// M, which other tools read as months.
func parseInterval(text string) (_ time.Duration, ok bool) {
	text = strings.TrimSpace(text)
	if d, ok := map[string]time.Duration{"hourly": time.Hour, "daily": day, "weekly": 7 * day}[strings.ToLower(text)]; ok {
		return d, true
	}
	sum := 0.0
	for more := true; more; more = text != "" {
		m := intervalPart.FindStringSubmatch(text)
		if m == nil || m[2] == "M" || unitOf(m[2]) == 0 {
			return 0, false
		}
		n, _ := strconv.ParseFloat(m[1], 64) // too many digits give +Inf
		sum, text = sum+n*float64(unitOf(m[2])), text[len(m[0]):]
	}
	return time.Duration(math.Round(sum)), sum < math.MaxInt64
}

// unitOf returns the length of a unit of time, or 0.
func unitOf(word string) time.Duration {
	switch strings.ToLower(word) {
	case "s", "sec", "second", "seconds":
		return time.Second
	case "m", "min", "minute", "minutes":
		return time.Minute
	case "h", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return day
	case "w", "week", "weeks":
		return 7 * day
	}
	return 0
}

// parseMoment parses the value of --at, in the time zone of now. It returns the last instant of the
// second, minute or day that the text names, so that the time that `dfs snapshot ls` prints for a
// snapshot selects that snapshot.
func parseMoment(given string, now time.Time) (time.Time, error) {
	text := strings.TrimSpace(given)
	if age, ok := parseInterval(strings.TrimSuffix(text, " ago")); ok {
		return now.Add(-age), nil
	}
	if text = strings.Replace(strings.ToUpper(text), " ", "T", 1); !strings.Contains(text, "-") {
		text = now.Format(time.DateOnly) + "T" + text
	}
	if t, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return t.AddDate(0, 0, 1).Add(-1), nil
	}
	for layout, unit := range map[string]time.Duration{"2006-01-02T15:04:05": time.Second, "2006-01-02T15:04": time.Minute} {
		for _, zone := range []string{"", "Z07:00", "Z0700", " Z07:00", " Z0700"} {
			switch t, err := time.ParseInLocation(layout+zone, text, now.Location()); {
			case err != nil:
			case t.Nanosecond() != 0:
				return t, nil
			default:
				return t.Add(unit - 1), nil
			}
		}
	}
	return time.Time{}, cli.Usagef("Option --at needs a time such as '2026-03-31 14:30' or an age such as 2h, not %q", given)
}
