package daemon

import (
	"runtime"
	"testing"
)

func TestDataConns(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for cpus, want := range map[int]int{1: 1, 3: 1, 4: 2, 8: 4, 32: 4} {
		if runtime.GOMAXPROCS(cpus); DataConns() != want {
			t.Errorf("%d CPUs get %d connections, want %d", cpus, DataConns(), want)
		}
	}
}
