package cli

import "testing"

func TestPrintableKeepsSpaces(t *testing.T) {
	for name, want := range map[string]string{
		"9.41.00\u202fAM.png": "9.41.00\u202fAM.png", "会議\u3000資料": "会議\u3000資料",
		"a\tb\u2028c\u202ed\x1b[0m\xff": "a?b?c?d?[0m?",
	} {
		if got := Printable(name); got != want {
			t.Errorf("%q is shown as %q, want %q", name, got, want)
		}
	}
}
