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

func runPut(ctx context.Context, sh *shell.Shell, args []string) error {
	_, err := put(ctx, sh, args, false)
	return err
}

// put copies local arguments into the cluster. With moves it returns the stored sources, for the
// caller to remove.
func put(ctx context.Context, sh *shell.Shell, args []string, moves bool) ([]localSource, error) {
	last := len(args) - 1
	dstArg := "."
	locals := args
	if last > 0 {
		dstArg, locals = args[last], args[:last]
	}
	var operands []localOperand
	for _, arg := range locals {
		if arg == "-" {
			if len(locals) > 1 {
				return nil, cli.Failuref(arg, "standard input cannot be mixed with files")
			}
			return nil, putStream(ctx, sh, dstArg)
		}
		for _, path := range localArgs(arg) {
			operands = append(operands, localOperand{arg, path})
		}
	}
	dst, err := Destination(ctx, sh, dstArg, len(operands), sh.Opts.On("f"))
	if err != nil {
		return nil, err
	}
	keep := sh.Opts.On("p")
	j, work, err := Start(ctx, sh, Preserved{Times: keep, Owner: keep, Mode: keep}, true)
	if err != nil {
		return nil, err
	}
	j.moves = moves
	var sources []Source
	for _, o := range operands {
		src, err := o.open(sh.Opts.On("P"))
		if err != nil {
			sh.Fail(err)
			continue
		}
		sources = append(sources, src)
	}
	defer j.showProgress(work, sources)()
	var walkErr error
	taken := TakenNames{}
	for _, src := range sources {
		err := taken.Take(sh, src.Shown(), src.Base())
		if err == nil {
			err = j.putOne(work, src, dst)
		}
		if err != nil && (Fatal(err) || work.Err() != nil) {
			walkErr = err
			break
		}
		sh.Fail(err)
	}
	err = cmp.Or(j.Wait(ctx), walkErr)
	return j.stored, err
}

// localOperand is an argument, with its path or one of its matches.
type localOperand struct{ arg, path string }

func (o localOperand) open(keepLinks bool) (src localSource, err error) {
	asDir := strings.HasSuffix(o.arg, "/") // a link then means the directory that it points to
	switch pattern := cli.LocalPath(o.arg); {
	case pattern != o.path:
		src, err = openMatch(pattern, o.path, !keepLinks || asDir)
	case keepLinks && asDir && o.path != "/":
		src, err = openLocal(o.path+"/.", false)
	default:
		src, err = openLocal(o.path, !keepLinks)
	}
	src.keepLinks = keepLinks
	return src, err
}

func (j *Job) putOne(ctx context.Context, src Source, dst shell.Operand) error {
	target, err := TargetIn(ctx, j.sh, dst, src.Base())
	if err != nil {
		return err
	}
	mode := src.Info().Mode
	if mode&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0 {
		j.Spawn(func() error { return j.uploadFile(ctx, src, target, false) })
		return nil
	}
	if target.Exists() && !mode.IsDir() && !j.Force {
		return cli.Failure(target.Shown, fs.ErrExist)
	}
	if inode := j.InodeOf(src); inode != 0 && mode.IsDir() { // on a mount
		if nested, err := j.isInside(ctx, inode, target); err != nil || nested {
			return cmp.Or(err, IntoItselfError(src.Shown(), target.Shown))
		}
	}
	return j.upload(ctx, src, target, false)
}

// putStream stores standard input.
func putStream(ctx context.Context, sh *shell.Shell, dstArg string) error {
	dst, err := Destination(ctx, sh, dstArg, 1, sh.Opts.On("f"))
	if err != nil {
		return err
	}
	if dst.IsDir() {
		return cli.Failure(dst.Shown, dfserr.ErrIsDir)
	}
	j, work, err := Start(ctx, sh, Preserved{}, true)
	if err != nil {
		return err
	}
	j.Spawn(func() error { return j.uploadFile(work, streamSource{sh.Env.In}, dst, false) })
	return j.Wait(ctx)
}
