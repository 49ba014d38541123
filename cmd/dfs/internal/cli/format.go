package cli

import (
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"
	"unicode/utf8"

	"dfs/internal/wording"
)

// HumanSize prints a byte count as `hdfs dfs -ls -h` does: below 1024 the number, an exact multiple
// without decimals, anything else with one decimal, rounded half up, and a space before the letter.
func HumanSize(n int64) string { return wording.HadoopSize(n, 1, "") }

// ByteDesc prints a byte count as `hdfs dfsadmin -report` does: two decimals and the unit B.
func ByteDesc(n int64) string { return wording.HadoopSize(n, 2, "B") }

// SizeText formats n as a plain number, or with a unit if human is set.
func SizeText(n int64, human bool) string {
	if human {
		return HumanSize(n)
	}
	return strconv.FormatInt(n, 10)
}

// ModeText prints type and permission bits as ls -l does.
func ModeText(m fs.FileMode) string {
	t := byte('-')
	switch {
	case m.IsDir():
		t = 'd'
	case m&fs.ModeSymlink != 0:
		t = 'l'
	case m&fs.ModeNamedPipe != 0:
		t = 'p'
	case m&fs.ModeSocket != 0:
		t = 's'
	case m&fs.ModeCharDevice != 0:
		t = 'c'
	case m&fs.ModeDevice != 0:
		t = 'b'
	}
	return string(t) + wording.Permissions(m)
}

// ModeBits returns the twelve permission bits of chmod(1).
func ModeBits(m fs.FileMode) uint32 {
	bits := uint32(m.Perm())
	if m&fs.ModeSetuid != 0 {
		bits |= 0o4000
	}
	if m&fs.ModeSetgid != 0 {
		bits |= 0o2000
	}
	if m&fs.ModeSticky != 0 {
		bits |= 0o1000
	}
	return bits
}

// BitsMode is the inverse of ModeBits.
func BitsMode(bits uint32) fs.FileMode {
	m := fs.FileMode(bits & 0o777)
	if bits&0o4000 != 0 {
		m |= fs.ModeSetuid
	}
	if bits&0o2000 != 0 {
		m |= fs.ModeSetgid
	}
	if bits&0o1000 != 0 {
		m |= fs.ModeSticky
	}
	return m
}

// TypeText names the type of a file in words, as `stat -c %F` does.
func TypeText(m fs.FileMode) string {
	switch {
	case m.IsDir():
		return "directory"
	case m&fs.ModeSymlink != 0:
		return "symlink"
	case m.IsRegular():
		return "regular file"
	case m&fs.ModeNamedPipe != 0:
		return "fifo"
	case m&fs.ModeSocket != 0:
		return "socket"
	case m&fs.ModeCharDevice != 0:
		return "character special file"
	default:
		return "block special file"
	}
}

// TypeWord names the type of a file in one word, for JSON.
func TypeWord(m fs.FileMode) string {
	switch {
	case m.IsDir():
		return "directory"
	case m&fs.ModeSymlink != 0:
		return "symlink"
	case m.IsRegular():
		return "file"
	case m&fs.ModeNamedPipe != 0:
		return "fifo"
	case m&fs.ModeSocket != 0:
		return "socket"
	default:
		return "device"
	}
}

// Table prints rows in columns two spaces apart, without trailing blanks.
type Table struct {
	Right []bool // by column: align right
	Rows  [][]string
}

// Add appends a row.
func (t *Table) Add(cells ...string) { t.Rows = append(t.Rows, cells) }

// Print writes the rows with aligned columns.
func (t *Table) Print(w io.Writer) {
	var width []int
	for _, row := range t.Rows {
		for i, c := range row {
			if i == len(width) {
				width = append(width, 0)
			}
			width[i] = max(width[i], utf8.RuneCountInString(c))
		}
	}
	for _, row := range t.Rows {
		var b strings.Builder
		for i, c := range row {
			if i > 0 {
				b.WriteString("  ")
			}
			b.WriteString(Pad(c, width[i], i < len(t.Right) && t.Right[i]))
		}
		fmt.Fprintln(w, strings.TrimRight(b.String(), " "))
	}
}

// Pad fills s with blanks to width characters.
func Pad(s string, width int, right bool) string {
	fill := strings.Repeat(" ", max(0, width-utf8.RuneCountInString(s)))
	if right {
		return fill + s
	}
	return s + fill
}

// Percent formats part/whole as a percentage with the given decimals. It is 0 if whole is 0.
func Percent(part, whole int64, decimals int) string {
	v := 0.0
	if whole > 0 {
		v = float64(part) / float64(whole) * 100
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}
