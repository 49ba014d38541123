package main

import (
	"io/fs"
	"strings"
	"testing"
)

// A copy with -f used to put a regular file in the place of a fifo.
func TestCopyOntoAFifo(t *testing.T) {
	r := newRig(t)
	r.files()
	if err := r.root().Mknod(t.Context(), "/p", fs.ModeNamedPipe|0o666, 0); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"put", "-f", r.local("small", "x"), "/p"}, {"put", "-f", r.local("large", seqText(5000)), "/p"}, {"cp", "-f", "/g/a.txt", "/p"},
	} {
		if code, _, specified := r.run(args...); code == 0 || !strings.Contains(specified, "is a fifo") {
			t.Errorf("dfs %q: exit %d, %s", args, code, specified)
		}
	}
}
