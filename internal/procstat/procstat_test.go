package procstat

import (
	"cmp"
	"os"
	"testing"
)

func readText(t *testing.T, text string) (Stat, error) {
	t.Helper()
	path := t.TempDir() + "/stat"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return ReadFile(path)
}

func TestStates(t *testing.T) {
	type answers struct{ dying, exitingOnSignal, ended bool }
	for name, tc := range map[string]struct {
		fields map[int]string // by their numbers in proc_pid_stat(5)
		want   answers
	}{
		"asleep":                {map[int]string{3: "S", 20: "1"}, answers{}},
		"SIGTERM is pending":    {map[int]string{3: "T", 31: "16384"}, answers{}},
		"SIGKILL is pending":    {map[int]string{3: "D", 31: "256"}, answers{dying: true}},
		"exits by itself":       {map[int]string{3: "D", 9: "4", 52: "256"}, answers{}},
		"exits on a signal":     {map[int]string{3: "D", 9: "4", 52: "9"}, answers{exitingOnSignal: true}},
		"a zombie with threads": {map[int]string{3: "Z", 20: "2"}, answers{dying: true}},
		"a zombie":              {map[int]string{3: "Z", 20: "1"}, answers{dying: true, ended: true}},
		"dead":                  {map[int]string{3: "X"}, answers{ended: true}},
	} {
		tc.fields[22] = "4711"
		text := "7 (a) Z b)"
		for n := 3; n <= 52; n++ {
			text += " " + cmp.Or(tc.fields[n], "0")
		}
		s, err := readText(t, text)
		if got := (answers{s.Dying(), s.ExitingOnSignal(), s.Ended()}); err != nil || got != tc.want || s.Start() != 4711 {
			t.Errorf("%s: got %+v, the start %d, and the error %v", name, got, s.Start(), err)
		}
	}
}

func TestShortFileIsRefused(t *testing.T) {
	for _, text := range []string{"", "12", "12 (x) Z 1"} {
		if s, err := readText(t, text); err == nil || s.Dying() || s.Ended() {
			t.Errorf("%q gives %q and the error %v", text, s, err)
		}
	}
}
