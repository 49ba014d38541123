package trash

import (
	"testing"
	"time"
)

func TestExpired(t *testing.T) {
	now := time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)
	for name, want := range map[string]bool{
		"261123110000": true, "261123110000-12": true, "000101000000": true,
		"261123110001": false, "271123110000": false, "991231235959": false,
		"Current": false, "": false, "2611231100": false, "261323110000": false, "261123110000-": false,
		"261123110000-keep": false, "261123110000.5": false, "+61123110000": false,
		CheckpointName(now.Add(-time.Hour).In(time.FixedZone("east", 9*3600))): true,
	} {
		if got := Expired(name, now.Add(-time.Hour), now.Add(-time.Hour)); got != want {
			t.Errorf("Expired(%q) = %v, want %v", name, got, want)
		}
	}
}
