package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// These rows run everyday programs on a new mount. The servers keep their caches.

const (
	copyCrypto   = "cp -r $TREE/src/crypto tree"
	packCrypto   = "tar cf $HOME/crypto.tar -C $TREE/src/crypto ."
	unpackCrypto = "mkdir tree; tar xf $HOME/crypto.tar -C tree"
	catTree      = "find tree -type f -exec cat {} + >/dev/null"
	commitCrypto = `[ -d $HOME/repo ] || { cp -r $TREE/src/crypto $HOME/repo; cd $HOME/repo
		git init -q; git add -A; git -c user.name=bench -c user.email=bench@example.org commit -qm all; git gc -q; }`

	flatNames = 10_000
)

func treeRows() []row {
	flat := fmt.Sprintf("mkdir tree; cd tree; seq -f file-%%05g %d | xargs -P 8 -n 500 touch", flatNames)
	return []row{
		peerRow("tree: cp -r", "/s", filesPerSecond("", copyCrypto)),
		peerRow("tree: tar x", "/s", filesPerSecond(packCrypto, unpackCrypto)),
		peerRow("tree: git clone", "/s", filesPerSecond(commitCrypto, "git clone -q file://$HOME/repo tree")),
		peerRow("tree: rm -r", "/s", filesPerSecond(copyCrypto, "rm -r tree")),
		peerRow("tree: find -name", "/s", inKept("crypto", copyCrypto, filesPerSecond("", "find tree -name missing"))),
		peerRow("tree: cat", "/s", inKept("crypto", copyCrypto, filesPerSecond("", catTree))),
		peerRow("tree: ls -f", "/s", inKept("flat", flat, perSecond(flatNames, "ls -f tree >/dev/null"))),
		peerRow("tree: ls -l", "/s", inKept("flat", flat, perSecond(flatNames, "ls -ln tree >/dev/null"))),
	}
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
		files, countErr := countFiles(filepath.Join(e.tree, "src", "crypto"))
		if _, err := e.script(ctx, dir, prepare); err != nil || countErr != nil {
			return 0, errors.Join(err, countErr)
		}
		return perSecond(int(files), timed)(ctx, e, dir)
	}
}

// perSecond runs a script on a new mount, and returns n divided by its seconds.
func perSecond(n int, timed string) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		if err := e.remount(ctx, dir); err != nil {
			return 0, err
		}
		cpu := e.cpuSeconds()
		seconds, err := e.script(ctx, dir, timed)
		e.recordCallCPU(cpu, n)
		return float64(n) / seconds, err
	}
}
