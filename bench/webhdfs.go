package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"syscall"

	"dfs/internal/dfs"
)

// webhdfsRows measure the overhead of a gateway. The target is at most 1.5 times the direct time.
func webhdfsRows() []row {
	return []row{
		{name: "WebHDFS GET 1 GiB, warm", unit: "MiB/s", target: 1 / 1.5, run: webhdfsGet, base: streamReadWarm},
		{name: "WebHDFS PUT 1 GiB", unit: "MiB/s", target: 1 / 1.5, run: upload(webhdfsPut), base: upload(shellPut)},
	}
}

// errNoGateway is a row's error for a build that predates the gateway.
var errNoGateway = fmt.Errorf("%w: this version of dfs has no gateway", errSkipped)

// webhdfs sends a request that needs no redirect, as the current user, and reads the response.
func (e *env) webhdfs(ctx context.Context, method, target string, body io.Reader, size int64) (answered int64, _ error) {
	gateways := e.cluster.Nodes("gateway")
	if len(gateways) == 0 {
		return 0, errNoGateway
	}
	r, err := http.NewRequestWithContext(ctx, method,
		fmt.Sprintf("http://%s/webhdfs/v1%s&data=true&user.name=%d", gateways[0].Address, target, os.Getuid()), body)
	if err != nil {
		return 0, err
	}
	r.ContentLength = size
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		why, _ := io.ReadAll(resp.Body)
		return 0, fmt.Errorf("%s %s: %s: %s", method, target, resp.Status, why)
	}
	return io.CopyBuffer(struct{ io.Writer }{io.Discard}, resp.Body, make([]byte, dfs.MiB))
}

// webhdfsGet reads the stream. MiB/s.
func webhdfsGet(ctx context.Context, e *env) (float64, error) {
	if err := ensureStream(ctx, e); err != nil {
		return 0, err
	}
	return e.streamed(func() error {
		n, err := e.webhdfs(ctx, http.MethodGet, streamPath+"?op=OPEN", nil, 0)
		if err == nil && n != e.streamBytes {
			err = fmt.Errorf("read %d bytes of %d", n, e.streamBytes)
		}
		return err
	})
}

// upload stores a local file of the stream's size. MiB/s.
func upload(put func(ctx context.Context, e *env, local, path string) error) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		local, path := filepath.Join(e.dir, "upload"), e.fresh("upload")
		if _, err := os.Stat(local); err != nil {
			if err := writeLocal(local, e.streamBytes); err != nil {
				return 0, err
			}
		}
		syscall.Sync() // dfs put leaves dirty pages, whose writeback must not slow the next run
		rate, err := e.streamedWrite(func() error { return put(ctx, e, local, path) })
		if err != nil {
			return 0, err
		}
		return rate, e.c.Remove(ctx, path)
	}
}

func webhdfsPut(ctx context.Context, e *env, local, path string) error {
	f, err := os.Open(local)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = e.webhdfs(ctx, http.MethodPut, path+"?op=CREATE", f, e.streamBytes)
	return err
}

func shellPut(ctx context.Context, e *env, local, path string) error {
	return e.dfs(ctx, "put", local, path)
}
