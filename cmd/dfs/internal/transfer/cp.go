package transfer

import (
	"cmp"
	"context"
	"io/fs"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runCp(ctx context.Context, sh *shell.Shell, args []string) error {
	keep := Preserved{}
	if letters, ok := sh.Opts["p"]; ok {
		keep = Preserved{
			Times:  letters == "" || strings.Contains(letters, "t"),
			Owner:  letters == "" || strings.Contains(letters, "o"),
			Mode:   letters == "" || strings.ContainsAny(letters, "pa"),
			ACL:    strings.Contains(letters, "a"),
			Xattrs: strings.Contains(letters, "x"),
		}
	}
	last := len(args) - 1
	sources := sh.ExpandAll(ctx, args[:last], true)
	dst, err := Destination(ctx, sh, args[last], len(sources), sh.Opts.On("f"))
	if err != nil {
		return err
	}
	j, work, err := Start(ctx, sh, keep, true)
	if err != nil {
		return err
	}
	defer j.showProgress(work, j.remoteSources(sources))()
	taken := TakenNames{}
	err = sh.EachItem(work, sources, nil, func(src shell.Operand) error {
		target, err := TargetIn(work, sh, dst, src.Base())
		if err = cmp.Or(err, taken.Take(sh, src.Shown, src.Base())); err != nil {
			return err
		}
		switch {
		case target.Path == src.Path:
			return &cli.OperandError{Path: src.Shown, To: target.Shown, Text: "are identical", Err: dfserr.ErrInvalid}
		case strings.HasPrefix(target.Path, strings.TrimRight(src.Path, "/")+"/"):
			return IntoItselfError(src.Shown, target.Shown)
		case target.Exists() && !src.IsDir() && !j.Force:
			return cli.Failure(target.Shown, fs.ErrExist)
		}
		if src.IsDir() {
			if nested, err := j.isInside(work, uint64(src.Info.Inode), target); err != nil || nested {
				return cmp.Or(err, IntoItselfError(src.Shown, target.Shown))
			}
		}
		return j.upload(work, remoteSource{sh: sh, o: src}, target, false)
	})
	return cmp.Or(j.Wait(ctx), err)
}
