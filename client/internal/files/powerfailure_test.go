package files

import "testing"

func TestNewVersionKeepsOnlyTheWritesOnTheirWay(t *testing.T) {
	for name, test := range map[string]struct{ before, after reach }{
		"all are acknowledged":  {reach{version: 1, sent: 900, acked: 900}, reach{version: 2}},
		"some are on their way": {reach{version: 1, sent: 900, acked: 300}, reach{version: 2, sent: 900}},
	} {
		if r := test.before; !r.advance(2) || r != test.after {
			t.Errorf("%s: %+v becomes %+v, want %+v", name, test.before, r, test.after)
		}
	}
}
