package cluster

import (
	"testing"
	"time"
)

// TestReportWantedDuringAReport is a regression test. A disk that failed during a chunk report went
// unreported, because the end of that report cleared the request for a new one.
func TestReportWantedDuringAReport(t *testing.T) {
	now := time.Unix(0, 0)
	s := New(Config{}, now)
	stream, err := s.Register(Hello{Server: 1, Incarnation: 1, Addr: "a:1"}, Beat{}, now)
	if err != nil || !s.AskReport(stream, now) {
		t.Fatalf("a new server is not asked for a report: %v", err)
	}
	s.WantReport(1)
	s.Reported(1, 1)
	if !s.AskReport(stream, now) {
		t.Error("the server is not asked for a second report")
	}
	s.Reported(1, 1)
	if s.AskReport(stream, now) {
		t.Error("the server is asked for a third report")
	}
}
