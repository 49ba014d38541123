package main

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// These rows run programs that do many metadata operations in sequence.

// deepStat measures stat calls per second on a directory 30 levels down.
func deepStat(ctx context.Context, e *env, dir string) (float64, error) {
	deep := dir + strings.Repeat("/d", 30)
	if err := os.MkdirAll(deep, 0o755); err != nil {
		return 0, err
	}
	return e.callRate(ctx, 1, func(context.Context, int, int) error {
		_, err := os.Stat(deep)
		return err
	})
}

// after returns a workload that runs the script first untimed, and then times the script timed.
func after(first, timed string) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if _, err := e.script(ctx, dir, first); err != nil {
			return 0, err
		}
		return e.script(ctx, dir, timed)
	}
}

// script runs a script with Go's sources in $TREE, e.crypto() in $CRYPTO, and a local $HOME.
// Seconds.
func (e *env) script(ctx context.Context, dir, text string) (float64, error) {
	return script(ctx, dir, text, "TREE="+e.tree, "CRYPTO="+e.crypto(), "HOME="+e.dir)
}

const initDBProgram = "/usr/lib/postgresql/*/bin/initdb"

// initDB creates a PostgreSQL database, which root may not do. The unprivileged user may be unable
// to traverse the parent directories, so the script bind-mounts the directory on /mnt.
const initDB = `chown nobody .; unshare -m sh -ec 'mount --no-canonicalize --bind . /mnt; cd /mnt
setpriv --reuid nobody --regid nogroup --clear-groups ` + initDBProgram + ` -N -A trust /mnt/tree'`

// smallArchive returns an archive of 1,000 directories with 20 files each. Half of the files have
// less than 2 KB, three in ten more than 4 KiB.
func smallArchive() ([]byte, error) {
	var out bytes.Buffer
	w, rng, data := tar.NewWriter(&out), rand.New(rand.NewPCG(1, 0)), randomBytes(60_000, 9)
	for i := range 20_000 {
		size := min(int(math.Exp(7.6+1.3*rng.NormFloat64())), len(data))
		h := &tar.Header{Name: fmt.Sprintf("tree/p%d/d%d/f%d", i/500, i/20%25, i%20), Size: int64(size), Mode: 0o644, ModTime: time.Unix(1.6e9, 0)}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(data[:size]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}

func untar(ctx context.Context, e *env, dir string) (_ float64, err error) {
	archive, err := smallArchive()
	if err != nil {
		return 0, err
	}
	name, err := filepath.Abs(filepath.Join(e.dir, e.fresh("archive")))
	if err != nil {
		return 0, err
	}
	if err := os.WriteFile(name, archive, 0o644); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.Remove(name)) }()
	return script(ctx, dir, `tar xf "$ARCHIVE"`, "ARCHIVE="+name)
}

// removeOlder extracts the archive, remounts, and measures the removal of the tree.
func removeOlder(ctx context.Context, e *env, dir string) (float64, error) {
	if _, err := untar(ctx, e, dir); err != nil {
		return 0, err
	}
	if e.mount != "" && strings.HasPrefix(dir, e.mount) {
		if err := errors.Join(e.unmount(), e.ensureMount(ctx)); err != nil {
			return 0, err
		}
	}
	return script(ctx, dir, "rm -r tree")
}
