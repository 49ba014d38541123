package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// patch replaces one piece of text, which must occur exactly once, in a file of the Go
// distribution.
type patch struct{ file, old, new string }

// patches make the code that runs in a synctest bubble on one P deterministic. They do not make
// goroutines outside bubbles deterministic.
var patches = []patch{
	// Hashes of maps are seeded when the process starts.
	{"runtime/rand.go", "\tglobalRand.state.Init(*seed)\n", "\tclear(seed[:])\n\tseed[0] = 1\n\tglobalRand.state.Init(*seed)\n"},
	// Addresses vary slightly between runs, and with them the iteration order of maps with pointer
	// keys. So give all pointers the same hash, which yields insertion order. That is slow for maps
	// with hundreds of pointers, and a map with about 900 grows until memory runs out. The hardware
	// hash functions allow no such special case, so turn them off.
	{"internal/runtime/maps/runtime_alg.go", "\t// Install AES hash algorithms", "\tif true {\n\t\treturn\n\t}\n\t// Install AES hash algorithms"},
	{"internal/runtime/maps/runtime_hash64.go", "func memHash64Fallback(k uint64, seed uintptr) uintptr {\n", "func memHash64Fallback(k uint64, seed uintptr) uintptr {\n\tif k>>36 == 0xc000000000>>36 {\n\t\tk = 0\n\t}\n"},
	// All other randomness, such as select's choice and map iteration order, comes from one
	// sequence per bubble instead of one per thread.
	{"runtime/synctest.go", "type synctestBubble struct {\n", replayRand + "type synctestBubble struct {\n\treplay uint64\n"},
	{"runtime/rand.go", "func rand() uint64 {\n", "func rand() uint64 {\n\tif b := getg().bubble; b != nil {\n\t\treturn b.replayRand()\n\t}\n"},
	{"runtime/select.go", "\t\tj := cheaprandn(uint32(norder + 1))\n", "\t\tj := randn(uint32(norder + 1))\n"},
	{"runtime/time.go", "\t\t\tt.rand = cheaprand()\n", "\t\t\tt.rand = uint32(rand())\n"},
	// A select locks its channels, and starts their timers, in the order of their addresses, which
	// differ a little from run to run.
	{"runtime/chan.go", "\tbubble   *synctestBubble\n\n\t// lock protects", "\tbubble   *synctestBubble\n\treplayID uintptr\n\n\t// lock protects"},
	{"runtime/chan.go", "type waitq struct {\n", "var replayChans atomic.Uintptr\n\ntype waitq struct {\n"},
	{"runtime/chan.go", "\tlockInit(&c.lock, lockRankHchan)\n", "\tlockInit(&c.lock, lockRankHchan)\n\tc.replayID = replayChans.Add(1)\n"},
	{"runtime/select.go", "func (c *hchan) sortkey() uintptr {\n", "func (c *hchan) sortkey() uintptr {\n\tif c.replayID != 0 {\n\t\treturn c.replayID\n\t}\n"},
	// Goroutines switch only when they block: neither a time slice nor a slow system call preempts
	// them. The scheduler's tick count from before the bubble is discarded.
	{"runtime/proc.go", "func retake(now int64) uint32 {\n", "func retake(now int64) uint32 {\n\tif now != 0 {\n\t\treturn 0\n\t}\n"},
	{"runtime/proc.go", "\tif !inheritTime {\n\t\tmp.p.ptr().schedtick++\n", "\tif !inheritTime && gp.bubble != nil {\n\t\tmp.p.ptr().schedtick++\n"},
	{"runtime/synctest.go", "\tgp.bubble = bubble\n\tdefer func() {\n", "\tgp.m.p.ptr().schedtick = 0\n\tgp.bubble = bubble\n\tdefer func() {\n"},
	// gRPC retries a call without blocking until its reader has noticed that the connection is
	// broken. Each attempt makes channels, so a goroutine yields now and then when it makes one.
	{"runtime/synctest.go", "\treplay uint64\n", "\treplay uint64\n\treplayChans uint16\n"},
	{"runtime/chan.go", "\telem := t.Elem\n", "\tif b := getg().bubble; b != nil {\n\t\tif b.replayChans++; b.replayChans == 0 {\n\t\t\tGosched()\n\t\t}\n\t}\n\telem := t.Elem\n"},
	// A mutex enters starvation mode based on real time, so disable that mode.
	{"internal/sync/mutex.go", "starvationThresholdNs = 1e6\n", "starvationThresholdNs = 1e18\n"},
}

// replayRand is splitmix64.
const replayRand = `//go:nosplit
func (b *synctestBubble) replayRand() uint64 {
	b.replay += 0x9e3779b97f4a7c15
	z := b.replay
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

`

// overlay writes patched copies of Go's source files below dir, and returns the path of the file
// for the go command's -overlay flag.
func overlay(dir string) (string, error) {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	src := filepath.Join(strings.TrimSpace(string(out)), "src")
	text := map[string]string{}
	for _, p := range patches {
		if _, ok := text[p.file]; !ok {
			b, err := os.ReadFile(filepath.Join(src, p.file))
			if err != nil {
				return "", err
			}
			text[p.file] = string(b)
		}
		if n := strings.Count(text[p.file], p.old); n != 1 {
			return "", fmt.Errorf("%s has %q %d times, want once: this version of Go needs other patches", p.file, p.old, n)
		}
		text[p.file] = strings.Replace(text[p.file], p.old, p.new, 1)
	}
	replace := map[string]string{}
	for file, t := range text {
		to := filepath.Join(dir, filepath.FromSlash(file))
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return "", err
		}
		if err := os.WriteFile(to, []byte(t), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(src, file)] = to
	}
	b, err := json.MarshalIndent(map[string]any{"Replace": replace}, "", "  ")
	if err != nil {
		return "", err
	}
	name := filepath.Join(dir, "overlay.json")
	return name, os.WriteFile(name, b, 0o644)
}
