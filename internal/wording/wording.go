// Package wording writes figures and modes for people, the same in the shell and on the web page.
// Formats that follow HDFS are the shell's own.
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

// Plural returns the word for n of a thing.
func Plural[N int | int64](n N, thing string) string {
	if n == 1 {
		return thing
	}
	return thing + "s"
}

// Count writes a number of things.
func Count[N int | int64](n N, thing string) string { return fmt.Sprint(n, " ", Plural(n, thing)) }

// scaled writes a value with three digits at most before the point, in the unit that fits.
func scaled(v, step float64, units ...string) string {
	for len(units) > 1 && v >= 999.5 {
		v, units = v/step, units[1:]
	}
	if v >= 99.95 {
		return fmt.Sprintf("%.0f %s", v, units[0])
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", v), ".0") + " " + units[0]
}

// Size writes a number of bytes that is not negative.
func Size(bytes int64) string {
	return scaled(float64(bytes), 1024, "B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB")
}

// Rate writes how fast bytes move.
func Rate(bytesPerSecond float64) string { return Size(int64(math.Round(bytesPerSecond))) + "/s" }

// Takes writes a short time.
func Takes(d time.Duration) string { return scaled(float64(d.Microseconds()), 1000, "µs", "ms", "s") }

// Capital returns s as it begins a sentence.
func Capital(s string) string {
	if r, n := utf8.DecodeRuneInString(s); unicode.IsLower(r) {
		return string(unicode.ToUpper(r)) + s[n:]
	}
	return s
}

// Permissions writes the nine letters of ls -l, with setuid, setgid and sticky in their places.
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
