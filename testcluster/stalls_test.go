package testcluster

import (
	"context"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

var (
	stallTrials = flag.Int("stalls", 0, "how often TestStalls freezes and kills each replica's chunkserver; 0: not at all")
	stallBin    = flag.String("stalls.dfs", "", "the dfs binary that TestStalls measures; empty: it is built")
)

// TestStalls measures how long real processes are held up when a chunkserver is frozen or killed:
// go test ./testcluster -run TestStalls -stalls 20 -v
func TestStalls(t *testing.T) {
	if *stallTrials == 0 {
		t.Skip("measures only with -stalls N")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	bin := *stallBin
	if bin == "" {
		bin = filepath.Join(t.TempDir(), "dfs")
		if out, err := exec.CommandContext(ctx, "go", "build", "-o", bin, "dfs/cmd/dfs").CombinedOutput(); err != nil {
			t.Fatalf("build: %v\n%s", err, out)
		}
	}
	p, err := StartProcesses(ctx, bin, t.TempDir(), 4)
	check(t, err)
	defer func() { check(t, p.Close()) }()
	rows, err := MeasureStalls(ctx, p, StallOptions{Trials: *stallTrials})
	check(t, PrintStalls(os.Stdout, rows))
	check(t, err)
	for _, r := range rows {
		limit := 3 * time.Second
		if r.Blow != Frozen {
			limit = time.Second // real time, which includes the machine's other load
		}
		if at := Quantile(r.Writes, 0.5); at > limit {
			t.Errorf("%s %s: half of the writers were held up for %v and more", r.Position, r.Blow, at)
		}
	}
}
