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

func TestDailyReport(t *testing.T) {
	now := time.Unix(0, 0)
	s := New(Config{}, now)
	stream, err := s.Register(Hello{Server: 1, Incarnation: 1, Addr: "a:1"}, Beat{}, now)
	if err != nil {
		t.Fatal(err)
	}
	for day := range 3 {
		if !s.AskReport(stream, now) || s.AskReport(stream, now) {
			t.Fatalf("the server is not asked exactly once on day %d", day)
		}
		if now = now.Add(time.Hour); !s.AskReport(stream, now) {
			t.Error("a report that has not arrived is not requested again")
		}
		if s.Reported(1, 1); s.AskReport(stream, now.Add(reportEvery-reportSpread)) {
			t.Error("the server is asked too early")
		}
		now = now.Add(reportEvery)
	}
}
