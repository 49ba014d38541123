package web

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"dfs/internal/wording"
)

// This file formats numbers, times and names.

// none is the placeholder for a missing value.
const none = "–"

// number formats a non-negative integer with thousands separators.
func number(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// formatRate formats a number of events per second.
func formatRate(perSecond float64) string {
	if perSecond < 9.95 {
		return strings.TrimSuffix(fmt.Sprintf("%.1f", perSecond), ".0") + "/s"
	}
	return number(int64(math.Round(perSecond))) + "/s"
}

// count formats a number with a noun in the singular or plural.
func count(n int64, thing string) string { return number(n) + " " + wording.Plural(n, thing) }

// span formats a duration, rounded to one unit.
func span(d time.Duration) string {
	const day = 24 * time.Hour
	for _, u := range []struct {
		name       string
		long, from time.Duration
	}{
		{"year", 365 * day, 730 * day},
		{"month", 730 * time.Hour, 182 * day},
		{"week", 7 * day, 21 * day},
		{"day", day, 2 * day},
		{"hour", time.Hour, 90 * time.Minute},
		{"minute", time.Minute, time.Minute},
	} {
		if d >= u.from {
			return count(int64(d.Round(u.long)/u.long), u.name)
		}
	}
	return count(int64(max(d, 0).Round(time.Second)/time.Second), "second")
}

// interval formats a duration that an administrator has set, without rounding it.
func interval(d time.Duration) string {
	for _, u := range []struct {
		name string
		long time.Duration
	}{{"day", 24 * time.Hour}, {"hour", time.Hour}, {"minute", time.Minute}} {
		if d%u.long == 0 {
			return count(int64(d/u.long), u.name)
		}
	}
	return count(int64(d/time.Second), "second")
}

// every is interval for use after that word: "day", and not "1 day".
func every(d time.Duration) string { return strings.TrimPrefix(interval(d), "1 ") }

func ago(d time.Duration) string {
	if d < 2*time.Second {
		return "just now"
	}
	return span(d) + " ago"
}

// date formats a time in the gateway's time zone.
func date(t time.Time) string { return t.Local().Format("2006-01-02 15:04 MST") }

// timestamp is date with seconds.
func timestamp(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }

// sentence capitalizes and escapes a message, and ends it with a period.
func sentence(s string) string {
	if s == "" {
		return ""
	}
	return wording.Capital(text(strings.TrimSuffix(s, "."))) + "."
}

// piece is a part of a name.
type piece struct {
	Text    string
	Escaped bool // Text is an escape sequence for unprintable content
}

// pieces splits a name, which may hold any bytes, into printable runs and escape sequences. It
// escapes invalid UTF-8, control characters, bidirectional marks and invisible characters, such as
// a leading or trailing space.
func pieces(name string) (all []piece) {
	plain := 0 // start of the current printable run
	for i, n := 0, 0; i < len(name); i += n {
		var r rune
		r, n = utf8.DecodeRuneInString(name[i:])
		inner := i > 0 && i+n < len(name)
		var escaped string
		switch {
		case r == utf8.RuneError && n == 1, r < ' ', r == 0x7f, r == ' ' && !inner:
			escaped = fmt.Sprintf(`\x%02x`, name[i])
		case unicode.Is(unicode.Join_Control, r) && inner && name[i-1] >= utf8.RuneSelf: // occurs in Persian words and emoji
			continue
		case (unicode.IsPrint(r) || inner && unicode.Is(unicode.Zs, r)) && !unicode.Is(unicode.Other_Default_Ignorable_Code_Point, r):
			continue
		case r > 0xffff:
			escaped = fmt.Sprintf(`\U%08x`, r)
		default:
			escaped = fmt.Sprintf(`\u%04x`, r)
		}
		if plain < i {
			all = append(all, piece{Text: name[plain:i]})
		}
		all, plain = append(all, piece{escaped, true}), i+n
	}
	if plain < len(name) {
		all = append(all, piece{Text: name[plain:]})
	}
	return all
}

// text is like pieces, but returns plain text for places that allow no markup.
func text(s string) string {
	var b strings.Builder
	for _, p := range pieces(s) {
		b.WriteString(p.Text)
	}
	return b.String()
}
