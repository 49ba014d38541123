//go:build !base

package main

import (
	"context"
	"os"
	"path/filepath"

	"dfs/testcluster"
)

// encryptedRows measure the cost of certificates and encryption. Each row's baseline is the same
// work on an unencrypted cluster.
func encryptedRows() []row {
	return []row{
		{
			name: "processor time to write 1 GiB, encrypted", unit: "s", target: 2.5, lower: true,
			run: encrypted(processorTime(streamWrite)), base: processorTime(streamWrite),
		},
		{
			name: "processor time to read 1 GiB, encrypted", unit: "s", target: 2.5, lower: true,
			run: encrypted(processorTime(streamReadWarm(true))), base: processorTime(streamReadWarm(true)),
		},
		{name: "stat, 64 callers, encrypted", unit: "/s", target: 0.9, run: encrypted(statMany), base: statMany},
		{name: "mkdir, 64 callers, encrypted", unit: "/s", target: 0.9, run: encrypted(mkdirMany), base: mkdirMany},
	}
}

// encrypted runs a measurement on a separate, encrypted cluster, which it starts on first use.
func encrypted(run func(context.Context, *env) (float64, error)) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		if e.encrypted == nil {
			other := &env{bin: e.bin, dir: filepath.Join(e.dir, "encrypted"), streamBytes: e.streamBytes, window: e.window}
			dir := filepath.Join(other.dir, "cluster")
			c, err := testcluster.StartProcesses(context.WithoutCancel(ctx), e.bin, dir, servers, "--encrypted")
			if err != nil {
				return 0, err
			}
			other.cluster, e.encrypted = c, other
			// Clients that the rows dial themselves need this login, too.
			if err := os.Setenv("XDG_CONFIG_HOME", filepath.Join(dir, "config")); err != nil {
				return 0, err
			}
			if err := other.dial(ctx); err != nil {
				return 0, err
			}
		}
		v, err := run(ctx, e.encrypted)
		e.cpuPerCall, e.encrypted.cpuPerCall = append(e.cpuPerCall, e.encrypted.cpuPerCall...), nil
		return v, err
	}
}

// processorTime runs a streaming row, and returns the CPU seconds per GiB of all processes.
func processorTime(run func(context.Context, *env) (float64, error)) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		if _, err := run(ctx, e); err != nil {
			return 0, err
		}
		took := e.cpuPerGiB[len(e.cpuPerGiB)-1]
		e.cpuPerGiB = e.cpuPerGiB[:0]
		return took, nil
	}
}
