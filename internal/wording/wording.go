// Package wording formats numbers, modes and shell words for display, so that the shell and the web
// page agree.
package wording

import (
	"fmt"
	"io/fs"
	"math"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Plural returns thing, with an "s" unless n is 1.
func Plural[N int | int64](n N, thing string) string {
	if n == 1 {
		return thing
	}
	return thing + "s"
}

// Count formats a number and a noun, such as "3 chunks".
func Count[N int | int64](n N, thing string) string { return fmt.Sprint(n, " ", Plural(n, thing)) }

// scaled formats a value in the first unit that leaves at most three digits before the point.
func scaled(v, step float64, units ...string) string {
	for len(units) > 1 && v >= 999.5 {
		v, units = v/step, units[1:]
	}
	if v >= 99.95 {
		return fmt.Sprintf("%.0f %s", v, units[0])
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", v), ".0") + " " + units[0]
}

// Size formats a non-negative number of bytes.
func Size(bytes int64) string {
	return scaled(float64(bytes), 1024, "B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB")
}

// Rate formats a throughput.
func Rate(bytesPerSecond float64) string { return Size(int64(math.Round(bytesPerSecond))) + "/s" }

// Takes formats a latency.
func Takes(d time.Duration) string { return scaled(float64(d.Microseconds()), 1000, "µs", "ms", "s") }

// Interval formats whole seconds in the largest unit that divides them, such as 90m or 7d.
func Interval(d time.Duration) string {
	n, unit := int64(d/time.Second), "s"
	for i, step := range []int64{60, 60, 24} {
		if n == 0 || n%step != 0 {
			break
		}
		n, unit = n/step, "mhd"[i:i+1]
	}
	return fmt.Sprint(n) + unit
}

// Capital capitalizes the first letter of s.
func Capital(s string) string {
	if r, n := utf8.DecodeRuneInString(s); unicode.IsLower(r) {
		return string(unicode.ToUpper(r)) + s[n:]
	}
	return s
}

// Permissions formats the nine permission letters of ls -l, including setuid, setgid and sticky.
func Permissions(m fs.FileMode) string {
	s := []byte(m.Perm().String()[1:])
	for i, bit := range []fs.FileMode{fs.ModeSetuid, fs.ModeSetgid, fs.ModeSticky} {
		switch x := &s[3*i+2]; {
		case m&bit == 0:
		case *x == 'x':
			*x = "sst"[i]
		default:
			*x = "SST"[i]
		}
	}
	return string(s)
}
