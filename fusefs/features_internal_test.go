package fusefs

import (
	"os"
	"strings"
	"testing"

	"bazil.org/fuse"
	"github.com/hashicorp/go-hclog"

	"dfs/fusefs/internal/wire"
	"dfs/internal/kernel"
)

func TestKernelLacks(t *testing.T) {
	const debian = wire.InitMaxPages | wire.InitSetxattrExt
	for _, c := range []struct {
		release string
		flags   wire.InitFlags
		first   string
		count   int
	}{
		{"4.18.0-553.el8", 0, "requests above", 9},
		{"6.1.0-18-amd64", debian, "whole appends", 6},
		{"5.14.0-570.el9", debian | wire.InitDirectMmap, "recovery from a crash", 4},
		{"7.4.0", debian | wire.InitDirectMmap | wire.InitHasResend, "", 0},
	} {
		if got := kernelLacks(kernel.Parse(c.release), c.flags); len(got) != c.count || !strings.HasPrefix(strings.Join(got, ""), c.first) {
			t.Errorf("Linux %s lacks %q", c.release, got)
		}
	}
}

func TestTornAppendIsLogged(t *testing.T) {
	page := int64(os.Getpagesize())
	for name, c := range map[string]struct {
		meetAt, foreignBytes int64
		torn                 bool
	}{
		"alone": {page, 0, false}, "between two writes": {page - 1, 50, false}, "within a write": {page, 50, true},
	} {
		var out strings.Builder
		s, h := &Server{log: hclog.New(&hclog.LoggerOptions{Output: &out})}, &fileHandle{mapping: true}
		s.noteCachedAppend(h, &fuse.WriteRequest{Offset: c.meetAt - 10, Data: make([]byte, 10)}, 7000)
		s.noteCachedAppend(h, &fuse.WriteRequest{Offset: c.meetAt, Data: make([]byte, 10)}, 7010+c.foreignBytes)
		if strings.Contains(out.String(), "-o whole_appends") != c.torn {
			t.Errorf("%s: the log has %q", name, &out)
		}
	}
}
