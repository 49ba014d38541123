package logfile

import (
	"bytes"
	"strconv"
	"time"
	"unicode/utf8"
)

// timeFormat sorts as text.
const timeFormat = "2006-01-02T15:04:05.000000Z"

// AppendTime appends the first field of a line.
func AppendTime(b []byte, at time.Time) []byte {
	return at.UTC().AppendFormat(append(b, "time="...), timeFormat)
}

// AppendField appends a tab, a key, and a value of which every reader of key=value finds the end,
// whatever is in it. null stands for an empty one.
func AppendField(b []byte, key string, value []byte) []byte {
	b = append(append(append(b, '\t'), key...), '=')
	if len(value) == 0 {
		return append(b, "null"...)
	}
	quoted := bytes.ContainsAny(value, " ='") || string(value) == "null"
	if quoted {
		b = append(b, '"')
	}
	for len(value) > 0 {
		n, same := nextRune(value)
		if same {
			b = append(b, value[:n]...)
		} else {
			for _, c := range value[:n] {
				b = appendByte(b, c)
			}
		}
		value = value[n:]
	}
	if quoted {
		b = append(b, '"')
	}
	return b
}

// nextRune returns how many bytes the first character has, and whether it is written as it is.
func nextRune(value []byte) (n int, same bool) {
	if c := value[0]; c < utf8.RuneSelf {
		return 1, c >= ' ' && c != '"' && c != '%' && c != '\\' && c != 0x7f
	}
	r, n := utf8.DecodeRune(value)
	return n, n > 1 && strconv.IsPrint(r)
}

// appendByte appends a byte as URLs have it.
func appendByte(b []byte, c byte) []byte {
	const digits = "0123456789ABCDEF"
	return append(b, '%', digits[c>>4], digits[c&15])
}
