package transfer

import (
	"context"
	"io"
	"io/fs"
	"os"
	"slices"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/copymode"
)

// RunGetmerge implements `dfs getmerge`.
func RunGetmerge(ctx context.Context, sh *shell.Shell, args []string) error {
	last := len(args) - 1
	var files, dirs []SourceInfo // they decide who may read the result
	merge := func(w io.Writer) error {
		one := func(o shell.Operand) error {
			info, err := mergedInfo(ctx, sh, o)
			if err != nil {
				return err
			}
			files = append(files, info)
			return WithReader(ctx, sh, o, func(r shell.Reader) error {
				n, err := CopyFrames(ctx, w, r)
				if err == nil && sh.Opts.On("nl") && (n > 0 || !sh.Opts.On("skip-empty-file")) {
					_, err = w.Write([]byte("\n"))
				}
				return err
			})
		}
		err := sh.EachOperand(ctx, args[:last], true, nil, func(o shell.Operand) error {
			if !o.IsDir() {
				return one(o)
			}
			items, err := sh.List(ctx, o)
			if err != nil {
				return err
			}
			dirs = append(dirs, remoteSource{o: o}.Info())
			for _, item := range items {
				if item.IsDir() {
					continue
				}
				if err := one(item); err != nil {
					return cli.WithPath(item.Shown, err)
				}
			}
			return nil
		})
		if err == nil && sh.Failed {
			return &cli.ExitError{Code: cli.ExitFailed} // the failures are already reported; do not create the local file
		}
		return err
	}
	if args[last] == "-" {
		return merge(sh.Out)
	}
	finish := func(temp localEntry, f *os.File, perm fs.FileMode) error {
		access := temp.access()
		for _, file := range files {
			perm = file.limit(perm, func() copymode.Access { return access })
		}
		access.Mode = perm & 0o044 >> 2 // its readers, as if they entered a directory
		if slices.ContainsFunc(dirs, func(dir SourceInfo) bool { return dir.access().Uncovers(access) }) {
			perm &^= 0o077
		}
		return temp.setMode(perm, f.Chmod)
	}
	dst, err := deletecheck.LocalDestination(args[last])
	if err == nil {
		err = storeLocal(ctx, newLocalDisks(sh, false).entry(dst), localTarget{replace: true, finish: finish}, merge)
	}
	if err != nil {
		return err
	}
	return flushNames(dst)
}

// mergedInfo describes the file whose bytes an entry adds. Another user's symbolic link could lead
// to a file that only the caller can reach, so that counts as private.
func mergedInfo(ctx context.Context, sh *shell.Shell, o shell.Operand) (SourceInfo, error) {
	if o.Info.Mode&fs.ModeSymlink == 0 {
		return remoteSource{o: o}.Info(), nil
	}
	if o.Info.UID != 0 && o.Info.UID != sh.FS.IDs.UID {
		return SourceInfo{Mode: 0o600}, nil
	}
	target, err := sh.FS.Stat(ctx, o.Path)
	o.Info = &target
	return remoteSource{o: o}.Info(), err
}
