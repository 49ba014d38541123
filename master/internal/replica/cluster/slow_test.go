package cluster

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
)

// judged is judgedOnce for figures that have lasted long enough for a verdict.
func judged(t *testing.T, s *State, at time.Duration, servers string) string {
	t.Helper()
	judgedOnce(t, s, at-diskSuspectFor, servers)
	return judgedOnce(t, s, at, servers)
}

// judgedOnce registers servers, and describes their verdicts after a Tick. Each word is a server's
// link and then its disks, in milliseconds. "!" marks a degraded part, and -1 a failed disk. In the
// result, L is a slow link, D a slow disk, A an avoided server and W a part that writers leave.
func judgedOnce(t *testing.T, s *State, at time.Duration, servers string) string {
	t.Helper()
	now := epoch().Add(at)
	for i, word := range strings.Fields(servers) {
		var b Beat
		for n, text := range strings.Split(word, ",") {
			text, degraded := strings.CutSuffix(text, "!")
			ms, _ := strconv.Atoi(text)
			speed := Speed{Takes: time.Duration(ms) * time.Millisecond, Degraded: degraded}
			if degraded {
				speed.Active = []dfs.ChunkID{1}
			}
			if n == 0 {
				b.Link = speed
			} else {
				b.Disks = append(b.Disks, Disk{Dir: fmt.Sprint(n), Speed: speed, Failed: ms < 0})
			}
		}
		if _, err := s.Register(hello(dfs.ServerID(i+1), 1), b, now); err != nil {
			t.Fatal(err)
		}
	}
	s.Tick(now)
	var words []string
	for _, v := range s.Snapshot(now) {
		word := strings.Repeat("L", min(1, len(v.SlowLink))) + strings.Repeat("D", len(v.SlowDisks))
		if v.Avoided {
			word += "A"
		}
		words = append(words, word+strings.Repeat("W", len(v.SlowReplicas())))
	}
	return strings.TrimRight(strings.Join(words, " "), " ")
}

func TestVerdicts(t *testing.T) {
	for name, c := range map[string]struct{ servers, want string }{
		"one disk of three":         {"0,200! 0,20 0,30", "DAW"},
		"one of two":                {"0,2000! 0,20", "DAW"},
		"no peer":                   {"0,2000! 0,0", ""},
		"all are degraded":          {"90!,5000! 80!,2000! 80!,900!", ""},
		"busy, or below the floor":  {"80,100 8,1 8,1", ""},
		"it has another disk":       {"0,2000!,20 0,20", "DW"},
		"its other disk has failed": {"0,2000!,-1! 0,20", "DAW"},
		"a link":                    {"80!,20 8,20 8,20", "LAW"},
		"at most two":               {"80! 80! 80! 8 8 8 8", "LAW LAW L"},
		"at most half":              {"80!,20 8,200! 8,20", "LAW D"},
		"at most a tenth":           {"80! 80! 80! 80!" + strings.Repeat(" 8", 26), "LAW LAW LAW L"},
	} {
		if got := judged(t, New(Config{}, epoch()), 0, c.servers); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestVerdictsDoNotFlap(t *testing.T) {
	s := New(Config{}, epoch())
	for i, step := range []struct{ servers, want string }{
		{"8,20 30!,20 8,20", ""},
		{"8,20 80!,20 8,20", " LAW"},
		{"8,200! 30!,20 8,20", "D LAW"},
		{"8,200! 30!,20 8,20", "D LAW"},
		{"8,200! 8,20 8,20", "D LA"},
		{"8,200! 8,20 8,20", "DAW"},
	} {
		if got := judged(t, s, time.Duration(i)*verdictHold/2, step.servers); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestFailedDiskIsNoPeer(t *testing.T) {
	s := New(Config{}, epoch())
	judged(t, s, 0, "0,200 0,1")
	s.servers[2].beat.Disks[0].Failed = true
	if got := s.typicalTime(peerGroup{}); got != 200*time.Millisecond {
		t.Errorf("a typical disk takes %v", got)
	}
}

func TestOnlyAvoidedServersDeclineReads(t *testing.T) {
	s := New(Config{}, epoch())
	judged(t, s, 0, "80! 80! 80! 8 8 8 8")
	if _, links := s.Verdicts(1); len(links) != 2 {
		t.Errorf("the slow links are %v", links)
	}
}

func TestVerdictEndsWithoutHeartbeats(t *testing.T) {
	s := New(Config{}, epoch())
	judged(t, s, 0, "8 8 80!")
	s.StreamBroken(s.servers[3].stream)
	if got := judged(t, s, verdictHold, "8 8"); got != "" {
		t.Errorf("the verdicts are %q", got)
	}
}

// The servers probe at different times, so one of them reports a common slowdown first.
func TestCommonSlowdownGetsNoVerdict(t *testing.T) {
	s := New(Config{}, epoch())
	for i, step := range []struct{ servers, want string }{
		{"80!,200! 8,20 8,20", ""},
		{"80!,200! 8,20 8,20", ""},
		{"80!,200! 80,20 80,20", ""},
		{"80!,200! 80,200 80,200", ""},
		{"80!,200! 8,20 8,20", ""},
		{"8,7000! 8,20 8,20", "DAW"},
	} {
		if got := judgedOnce(t, s, time.Duration(i)*5*time.Second, step.servers); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestPartsAreJudgedWithinTheirClass(t *testing.T) {
	s := New(Config{}, epoch())
	judgedOnce(t, s, 0, "8,1 8,1 8,1 80!,200! 80!,200!")
	s.servers[4].class, s.servers[5].class = "archive", "archive"
	s.judge(epoch().Add(diskSuspectFor))
	if got := s.servers[4].verdicts; len(got) > 0 {
		t.Errorf("a server that is as fast as its class has the verdicts %v", got)
	}
}
