package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"dfs/internal/dfs"
)

// These rows run everyday programs on a new mount. The servers keep their caches.

const (
	copyCrypto   = "cp -r $CRYPTO tree"
	packCrypto   = "tar cf $HOME/crypto.tar -C $CRYPTO ."
	unpackCrypto = "mkdir tree; tar xf $HOME/crypto.tar -C tree"
	catTree      = "find tree -type f -exec cat {} + >/dev/null"
	commitCrypto = `[ -d $HOME/repo ] || { cp -r $CRYPTO $HOME/repo; cd $HOME/repo
		git init -q; git add -A; git -c user.name=bench -c user.email=bench@example.org commit -qm all; git gc -q; }`
	cloneCrypto = "git clone -q file://$HOME/repo tree"
	// Git reads every file that is not older than its index, so the index is written again later.
	checkOutCrypto = "(" + commitCrypto + "); " + cloneCrypto + "; sleep 2; git -C tree status"

	flatNames = 10_000

	// The data set has files that are visited in shuffled order.
	dataSetDirs, dataSetFiles, dataSetFileBytes = 8, 2000, 4 * dfs.KiB
)

func treeRows() []row {
	flat := fmt.Sprintf("mkdir tree; cd tree; seq -f file-%%05g %d | xargs -P 8 -n 500 touch", flatNames)
	return []row{
		peerRow("tree: cp -r", "/s", filesPerSecond("", copyCrypto)),
		peerRow("tree: tar x", "/s", filesPerSecond(packCrypto, unpackCrypto)),
		peerRow("tree: git clone", "/s", filesPerSecond(commitCrypto, cloneCrypto)),
		peerRow("tree: rsync -a", "/s", filesPerSecond("", "rsync -a $CRYPTO/ tree")),
		peerRow("tree: git status", "/s", inKept("clone", checkOutCrypto, filesPerSecond("", "git -C tree status"))),
		peerRow("tree: stat, shuffled", "/s", shuffled(func(name string) error { _, err := os.Lstat(name); return err })),
		peerRow("tree: read, shuffled", "/s", shuffled(func(name string) error { return readFileWhole(name, dataSetFileBytes) })),
		peerRow("tree: rm -r", "/s", filesPerSecond(copyCrypto, "rm -r tree")),
		peerRow("tree: find -name", "/s", inKept("crypto", copyCrypto, filesPerSecond("", "find tree -name missing"))),
		peerRow("tree: du", "/s", inKept("crypto", copyCrypto, filesPerSecond("", "du -s tree"))),
		peerRow("tree: cat", "/s", inKept("crypto", copyCrypto, filesPerSecond("", catTree))),
		peerRow("tree: ls -f", "/s", inKept("flat", flat, perSecond(flatNames, "ls -f tree >/dev/null"))),
		peerRow("tree: ls -l", "/s", inKept("flat", flat, perSecond(flatNames, "ls -ln tree >/dev/null"))),
	}
}

// crypto returns Go's src/crypto, or the part of it that -subtree selects.
func (e *env) crypto() string { return filepath.Join(e.tree, "src", "crypto", e.subtree) }

// shuffled calls visit for one file of the data set after another, on a new mount that has not
// listed them. Files per second.
func shuffled(visit func(name string) error) work {
	fill := fmt.Sprintf("seq 0 %d | xargs -P 0 -I @ sh -ec 'mkdir @; head -c %d /dev/urandom | split -b %d -d -a 6 - @/file-'",
		dataSetDirs-1, dataSetFiles/dataSetDirs*dataSetFileBytes, dataSetFileBytes)
	return inKept("data-set", fill, onNewMount(dataSetFiles, func(ctx context.Context, _ *env, dir string) (float64, error) {
		order, began := rand.New(rand.NewPCG(1, 2)).Perm(dataSetFiles), time.Now()
		for _, i := range order {
			if err := errors.Join(ctx.Err(), visit(threadFile(dir, i%dataSetDirs, i/dataSetDirs))); err != nil {
				return 0, err
			}
		}
		return time.Since(began).Seconds(), nil
	}))
}

// inKept runs w in a directory that a script fills in the first round.
func inKept(name, fill string, w work) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		dir = filepath.Join(filepath.Dir(dir), name)
		err := os.Mkdir(dir, 0o755)
		if err == nil {
			_, err = e.script(ctx, dir, fill)
		}
		if err != nil && !os.IsExist(err) {
			return 0, err
		}
		return w(ctx, e, dir)
	}
}

// filesPerSecond is perSecond for the files of Go's src/crypto, after an untimed script.
func filesPerSecond(prepare, timed string) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		files, countErr := countFiles(e.crypto())
		if _, err := e.script(ctx, dir, prepare); err != nil || countErr != nil {
			return 0, errors.Join(err, countErr)
		}
		return perSecond(int(files), timed)(ctx, e, dir)
	}
}

// perSecond runs a script on a new mount, and returns n divided by its seconds.
func perSecond(n int, timed string) work {
	return onNewMount(n, func(ctx context.Context, e *env, dir string) (float64, error) { return e.script(ctx, dir, timed) })
}

// onNewMount runs timed on a new mount, and returns n divided by the seconds that it returns.
func onNewMount(n int, timed work) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if err := e.remount(ctx, dir); err != nil {
			return 0, err
		}
		cpu := e.cpuSeconds()
		seconds, err := timed(ctx, e, dir)
		e.recordCallCPU(cpu, n)
		return float64(n) / seconds, err
	}
}
