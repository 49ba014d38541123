package chunkio_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestSmallReadsUseCallStream(t *testing.T) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		data := b.fill(t, 64*dfs.KiB)
		var transports []string
		for _, s := range b.Servers {
			s.OnRead = func(ctx context.Context, _ *dfsv1.ReadRequest) error {
				if method, _ := grpc.Method(ctx); method == dfsv1.Chunk_Read_FullMethodName {
					transports = append(transports, "own")
					return nil
				}
				transports = append(transports, "calls")
				return nil
			}
		}
		expect := func(when string, n int64, want string) {
			t.Helper()
			transports = nil
			if !bytes.Equal(b.read(t, 100, n), data[100:100+n]) {
				t.Errorf("%s: wrong bytes", when)
			}
			if got := strings.Join(transports, " "); got != want {
				t.Errorf("%s: the read used the streams %q, want %q", when, got, want)
			}
		}
		expect("small", 4*dfs.KiB, "calls")
		expect("large", 32*dfs.KiB, "own")
	})
}
