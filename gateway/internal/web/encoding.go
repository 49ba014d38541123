package web

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// This file decides whether parts of a file are text, and decodes them for the preview.

// excerpt is a part of a file. Either end may lie within a character.
type excerpt struct {
	bytes     []byte
	offInFile int64
	cutAtEnd  bool // the file continues after it
}

// encoding is a character encoding.
type encoding struct {
	name string
	// decode returns UTF-8, without partial characters at the excerpt's ends. Invalid bytes in a
	// UTF-8 file stay as they are.
	decode func(excerpt) string
}

// detectEncoding uses the byte order mark, and guesses if there is none.
func detectEncoding(head, tail excerpt) encoding {
	utf8Text := encoding{"UTF-8", decodeUTF8}
	utf16LE, utf16BE := wideEncoding("UTF-16LE", 2, binary.LittleEndian), wideEncoding("UTF-16BE", 2, binary.BigEndian)
	for _, marked := range []struct {
		bom string
		encoding
	}{
		{"\xef\xbb\xbf", utf8Text},
		{"\xff\xfe\x00\x00", wideEncoding("UTF-32LE", 4, binary.LittleEndian)},
		{"\x00\x00\xfe\xff", wideEncoding("UTF-32BE", 4, binary.BigEndian)},
		{"\xff\xfe", utf16LE},
		{"\xfe\xff", utf16BE},
	} {
		if bytes.HasPrefix(head.bytes, []byte(marked.bom)) {
			return marked.encoding
		}
	}
	switch {
	case mostlyASCII16(head.bytes, binary.LittleEndian):
		return encoding{utf16LE.name + " (guessed)", utf16LE.decode}
	case mostlyASCII16(head.bytes, binary.BigEndian):
		return encoding{utf16BE.name + " (guessed)", utf16BE.decode}
	case mostlyUTF8(decodeUTF8(head) + decodeUTF8(tail)):
		return utf8Text
	}
	return encoding{"Latin-1 or Windows-1252 (guessed)", decodeWindows1252}
}

// mostlyASCII16 reports whether more than half of the 16-bit units are ASCII text.
func mostlyASCII16(p []byte, order binary.ByteOrder) bool {
	ascii := 0
	for i := 0; i+2 <= len(p); i += 2 {
		if u := order.Uint16(p[i:]); ' ' <= u && u <= '~' || u == '\n' || u == '\r' || u == '\t' {
			ascii++
		}
	}
	return ascii > 1 && 4*ascii > len(p)
}

// mostlyUTF8 reports whether s has at least as many multi-byte characters as invalid bytes. Latin-1
// text rarely has any, and a few damaged bytes should not garble a UTF-8 file.
func mostlyUTF8(s string) bool {
	balance := 0
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		if n > 1 {
			balance++
		} else if r == utf8.RuneError {
			balance--
		}
		s = s[n:]
	}
	return balance >= 0
}

func decodeUTF8(e excerpt) string {
	p := e.bytes
	for i := 1; e.offInFile > 0 && i < utf8.UTFMax && len(p) > 0 && !utf8.RuneStart(p[0]); i++ {
		p = p[1:]
	}
	for i := len(p) - 1; e.cutAtEnd && i >= max(0, len(p)-utf8.UTFMax+1); i-- {
		if !utf8.FullRune(p[i:]) {
			return string(p[:i])
		}
	}
	return string(p)
}

// decodeWindows1252 also decodes Latin-1, which has only control characters where the two differ.
func decodeWindows1252(e excerpt) string {
	from0x80 := []rune("€\u0081‚ƒ„…†‡ˆ‰Š‹Œ\u008dŽ\u008f\u0090‘’“”•–—˜™š›œ\u009džŸ")
	runes := make([]rune, len(e.bytes))
	for i, b := range e.bytes {
		if runes[i] = rune(b); 0x80 <= b && b < 0xa0 {
			runes[i] = from0x80[b-0x80]
		}
	}
	return string(runes)
}

// wideEncoding returns UTF-16 or UTF-32. Invalid units become U+FFFD.
func wideEncoding(name string, unitBytes int, order binary.ByteOrder) encoding {
	return encoding{name, func(e excerpt) string {
		p := e.bytes[min(len(e.bytes), int(-e.offInFile&int64(unitBytes-1))):] // from the first whole unit on
		var runes []rune
		for first := true; len(p) >= unitBytes; p, first = p[unitBytes:], false {
			if unitBytes == 4 {
				runes = append(runes, rune(order.Uint32(p)))
				continue
			}
			r := rune(order.Uint16(p))
			switch last := len(p) < 2*unitBytes; {
			case !utf16.IsSurrogate(r):
			case !last && utf16.DecodeRune(r, rune(order.Uint16(p[2:]))) != unicode.ReplacementChar:
				r, p = utf16.DecodeRune(r, rune(order.Uint16(p[2:]))), p[2:]
			case first && e.offInFile > 0, last && e.cutAtEnd: // half of a pair
				continue
			}
			runes = append(runes, r)
		}
		if len(p) > 0 && !e.cutAtEnd {
			runes = append(runes, unicode.ReplacementChar)
		}
		return string(runes)
	}}
}

// isBinary reports whether decoded bytes are not text: they have a zero, or more than one in 32
// characters is a control character that text does not use. Terminal output uses those from BEL to
// CR and ESC, and tables use SOH to ETX (Hive) and FS to US as separators.
func isBinary(s string) bool {
	all, odd := 0, 0
	for _, r := range s {
		switch all++; {
		case r == 0:
			return true
		case r <= 3, '\a' <= r && r <= '\r', 0x1b <= r && r <= 0x1f:
		case unicode.IsControl(r):
			odd++
		}
	}
	return 32*odd > all
}

// display returns the text of an excerpt, or nil if it is binary or has no characters. It escapes
// invalid bytes, control characters, and the marks that reorder text. All kinds of line ends become
// line feeds.
func (enc encoding) display(e excerpt) (all []piece) {
	s := enc.decode(e)
	if isBinary(s) {
		return nil
	}
	if e.offInFile == 0 && s != byteOrderMark { // show the mark if it is the whole file
		s = strings.TrimPrefix(s, byteOrderMark)
	}
	s = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(s)
	var run strings.Builder
	runEscaped := false
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		shown, escaped := s[:n], true
		switch {
		case r == '\n' || r == '\t':
			escaped = false
		case n == 1 && (r == utf8.RuneError || unicode.IsControl(r)):
			shown = fmt.Sprintf(`\x%02x`, s[0])
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || shown == byteOrderMark:
			shown = fmt.Sprintf(`\u%04x`, r)
		default:
			escaped = false
		}
		if escaped != runEscaped && run.Len() > 0 {
			all = append(all, piece{run.String(), runEscaped})
			run.Reset()
		}
		run.WriteString(shown)
		s, runEscaped = s[n:], escaped
	}
	if run.Len() > 0 {
		all = append(all, piece{run.String(), runEscaped})
	}
	return all
}

const byteOrderMark = "\ufeff"
