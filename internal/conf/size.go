package conf

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// Size is a number of bytes, written as 64MiB, 64m or a plain number.
type Size int64

// MarshalText formats the size exactly, in the largest unit that gives a whole number.
func (b Size) MarshalText() ([]byte, error) {
	if b == 0 {
		return []byte("0B"), nil
	}
	n, unit := int64(b), 0
	for ; n%1024 == 0; n /= 1024 {
		unit++
	}
	return []byte(strconv.FormatInt(n, 10) + []string{"", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}[unit]), nil
}

// UnmarshalText parses a size. As everywhere in this project, units without "i" are also powers of
// 1024.
func (b *Size) UnmarshalText(text []byte) error {
	number, unit := CutSize(string(text))
	n, err := humanize.ParseBytes(number + unit)
	if err != nil || number == "" || n > math.MaxInt64 || unit == "" && strings.Contains(number, ".") {
		return fmt.Errorf("%q is not a size such as 64MiB", text)
	}
	*b = Size(n)
	return nil
}

// CutSize splits a size into its number and its full unit: 64m gives 64 and MiB.
func CutSize(text string) (number, unit string) {
	s := strings.ToUpper(strings.TrimSpace(text))
	s = strings.TrimSuffix(strings.TrimSuffix(s, "B"), "I")
	if s != "" && strings.ContainsAny(s[len(s)-1:], "KMGTPE") {
		s, unit = s[:len(s)-1], s[len(s)-1:]+"iB"
	}
	return strings.TrimSpace(s), unit
}
