package web

import (
	"encoding/binary"
	"net/http"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"dfs/internal/bubble"
)

func inUTF16(s string, order binary.AppendByteOrder) string {
	var p []byte
	for _, u := range utf16.Encode([]rune(s)) {
		p = order.AppendUint16(p, u)
	}
	return string(p)
}

// shown returns the text of pieces, with brackets around escapes.
func shown(all []piece) (s string) {
	for _, p := range all {
		if p.Escaped {
			p.Text = "[" + p.Text + "]"
		}
		s += p.Text
	}
	return s
}

func TestEncodings(t *testing.T) {
	for _, c := range []struct{ file, encoding, want string }{
		{"a\tb\r\nc\rd\n", "UTF-8", "a\tb\nc\nd\n"},
		{"\xef\xbb\xbfGrüße\u00a0\ufffd", "UTF-8", "Grüße\u00a0\ufffd"},
		{"Grüße \xff", "UTF-8", `Grüße [\xff]`},
		{"Grüße \xe2\x82", "UTF-8", `Grüße [\xe2\x82]`},
		{"\x1b[31mred\u202e 1\x012", "UTF-8", `[\x1b][31mred[\u202e] 1[\x01]2`},
		{"Gr\xfc\xdfe \x80 \x9f caf\xe9", "Latin-1", "Grüße € Ÿ café"},
		{inUTF16("\ufeff日本 😀\r\n", binary.LittleEndian), "UTF-16LE", "日本 😀\n"},
		{inUTF16("\ufeff日本", binary.BigEndian) + "\xd8\x00x", "UTF-16BE", "日本\ufffd\ufffd"},
		{inUTF16("no mark: ü", binary.LittleEndian), "UTF-16LE (guessed)", "no mark: ü"},
		{inUTF16("no mark: ü", binary.BigEndian), "UTF-16BE (guessed)", "no mark: ü"},
		{"\xff\xfe\x00\x00\x00\xf6\x01\x00", "UTF-32LE", "😀"},
		{"\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR", "", ""},
		{"text, and a zero\x00", "", ""},
		{"\xff\xfe" + strings.Repeat("\x00\x00\x05\x00", 8), "", ""},
		{strings.ReplaceAll(string(random(1000)), "\x00", ""), "", ""},
	} {
		e := excerpt{bytes: []byte(c.file)}
		enc := detectEncoding(e, excerpt{})
		if got := shown(enc.display(e)); got != c.want || !strings.HasPrefix(enc.name, c.encoding) {
			t.Errorf("%.50q is shown as %.50q in %s, want %q in %s", c.file, got, enc.name, c.want, c.encoding)
		}
	}
}

// TestCutCharacters cuts a file at every byte: only the character at the cut may be missing.
func TestCutCharacters(t *testing.T) {
	const text = "\ufeffaü€😀😀€üa"
	for _, file := range []string{text, text[3:], inUTF16(text, binary.LittleEndian), inUTF16(text, binary.BigEndian)} {
		for cut := 4; cut < len(file); cut++ {
			head, tail := excerpt{bytes: []byte(file[:cut]), cutAtEnd: true}, excerpt{bytes: []byte(file[cut:]), offInFile: int64(cut)}
			enc := detectEncoding(head, tail)
			first, last := shown(enc.display(head)), shown(enc.display(tail))
			rest, begins := strings.CutPrefix(text[3:], first)
			if rest, ends := strings.CutSuffix(rest, last); !begins || !ends || len([]rune(rest)) > 1 {
				t.Errorf("%q, cut at %d, is shown as %q and %q", file, cut, first, last)
			}
		}
	}
}

func TestPreview(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, root := startCluster(t, 1)
		s := newSite(t, root, "/d")
		preview := func(content string) answer {
			t.Helper()
			s.must(s.ann.FS.WriteFile(s.ctx, "/d/f", []byte(content), 0o600))
			return s.ann.get(s.ann.get("/files/d/f").links("/preview/")[0])
		}
		filler := func(n int) string { return strings.Repeat(".", n) }
		preview("</pre><script>alert(1)</script>&amp;").is(ok, "Whole file UTF-8", "</pre><script>alert(1)</script>&amp;").lacks("<script>alert")
		preview("").is(ok, "This file is empty")
		preview(string(random(100_000))).is(ok, "This is a binary file").lacks("<pre")
		preview(filler(2*previewBytes-3)+"end").is(ok, "Whole file", ".end")
		preview("log"+filler(previewBytes)+strings.Repeat("\x00", previewBytes)).is(ok, "log.", "The end of the file is binary")
		preview(filler(previewBytes-1)+"AXB"+filler(previewBytes-1)).is(ok, "First 32 KiB", ".A Not shown: 1 byte in", "Last 32 KiB B.").lacks("AX", "XB")

		s.bob.get("/preview/d/f").is(http.StatusForbidden).lacks("...")
		s.must(s.ann.FS.Mknod(s.ctx, "/d/pipe", os.ModeNamedPipe|0o644, 0))
		s.ann.get("/preview/d/pipe").is(http.StatusBadRequest)
		s.ann.get("/preview/d").is(http.StatusBadRequest, "Only regular files")
		s.ann.get("/preview/d/none").is(http.StatusNotFound)
		for i := range 3 {
			s.must(c.KillChunkserver(s.ctx, i))
		}
		s.ann.get("/preview/d/f").is(http.StatusServiceUnavailable)
	})
}
