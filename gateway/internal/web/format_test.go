package web

import (
	"testing"
	"time"
)

func TestFormatting(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range [][2]string{
		{number(999), "999"},
		{number(1_204_000), "1,204,000"},
		{formatRate(0.44), "0.4/s"},
		{formatRate(8120.3), "8,120/s"},
		{span(-time.Hour), "0 seconds"},
		{span(61 * time.Second), "1 minute"},
		{span(26 * time.Hour), "26 hours"},
		{span(105 * day), "15 weeks"},
		{span(1100 * day), "3 years"},
		{text("grüß 世界"), "grüß 世界"},
		{text("a\n\x7f\xff\u0085"), `a\x0a\x7f\xff\u0085`},
		{text("a\u202eb\U000e0041"), `a\u202eb\U000e0041`},
		{text(" a "), `\x20a\x20`},
		{text("\u3164"), `\u3164`},
		{text("\ufffd"), "\ufffd"},
		{text("می\u200cروم"), "می\u200cروم"},
		{text("a\u200db"), `a\u200db`},
		{attachment("9\u202fAM"), `attachment; filename="9_AM"; filename*=UTF-8''9%E2%80%AFAM`},
		{attachment("a b.txt"), `attachment; filename="a b.txt"; filename*=UTF-8''a%20b.txt`},
		{attachment("\"ü\r\n\xff;"), `attachment; filename="_____;"; filename*=UTF-8''%22%C3%BC___%3B`},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}

// TestGraph checks that missing samples leave a gap in the line.
func TestGraph(t *testing.T) {
	from := time.Now()
	p := series{from: from, to: from.Add(time.Minute), current: true}
	for _, v := range [][2]float32{{0, 0}, {5, 1024}, {30, 2048}, {55, 1024}, {60, 0}} {
		p.at, p.values = append(p.at, from.Add(time.Duration(v[0])*time.Second)), append(p.values, [measures]float32{bytesCopied: v[1]})
	}
	c := p.copies()
	if l := c.Lines[0]; l.Path != "M0 100 60 50h0M360 0h0M660 50 720 100h0" ||
		l.Area != "M0 100 0 100 60 50V100zM360 100 360 0V100zM660 100 660 50 720 100V100z" {
		t.Errorf("the line is %s, the area %s", l.Path, l.Area)
	}
	if c.Top != "2 KiB/s" || c.Words != "Since 1 minute ago, received: between 0 B/s and 2 KiB/s" {
		t.Errorf("up to %s: %s", c.Top, c.Words)
	}
}
