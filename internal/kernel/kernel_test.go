package kernel

import "testing"

func TestOrder(t *testing.T) {
	for release, want := range map[string]bool{
		"5.4.0-216-generic": false, "5.8.0": false, "5.15.0-1084-aws": false, "5.16.20": false,
		"5.17.0": true, "5.17-rc1": true, "6.1.0-18-amd64": true, "10.0": true, "4.18.0-553.el8": false, "": false,
	} {
		if got := Parse(release) >= Parse("5.17"); got != want {
			t.Errorf("Linux %q: %v", release, got)
		}
	}
}
