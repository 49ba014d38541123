package logfile

import (
	"bytes"
	"strconv"
	"time"
	"unicode/utf8"
)

// timeFormat makes text order equal to time order.
const timeFormat = "2006-01-02T15:04:05.000000Z"

// AppendTime appends the first field of a line.
func AppendTime(b []byte, at time.Time) []byte {
	return at.UTC().AppendFormat(append(b, "time="...), timeFormat)
}

// AppendField appends a tab and key=value. It quotes and escapes the value so that any key=value
// parser finds its end, whatever it contains. It writes an empty value as null.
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

// nextRune returns the length in bytes of the first character, and whether it can be written
// unescaped.
func nextRune(value []byte) (n int, same bool) {
	if c := value[0]; c < utf8.RuneSelf {
		return 1, c >= ' ' && c != '"' && c != '%' && c != '\\' && c != 0x7f
	}
	r, n := utf8.DecodeRune(value)
	return n, n > 1 && strconv.IsPrint(r)
}

// appendByte appends a byte in percent-encoding.
func appendByte(b []byte, c byte) []byte {
	const digits = "0123456789ABCDEF"
	return append(b, '%', digits[c>>4], digits[c&15])
}
