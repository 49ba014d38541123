package fscmd

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strconv"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

func runHead(ctx context.Context, sh *shell.Shell, args []string) error {
	size, lines, err := endOptions(sh)
	if err != nil {
		return err
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		return transfer.WithReader(ctx, sh, o, func(r shell.Reader) error {
			if lines < 0 {
				_, err := transfer.CopyFrames(ctx, sh.Out, io.LimitReader(r, size))
				return err
			}
			lineReader := bufio.NewReaderSize(r, 64<<10)
			for n := int64(0); n < lines; {
				part, err := lineReader.ReadSlice('\n')
				if _, writeErr := sh.Out.Write(part); writeErr != nil {
					return writeErr
				}
				switch {
				case errors.Is(err, bufio.ErrBufferFull):
				case errors.Is(err, io.EOF):
					return nil
				case err != nil:
					return err
				default:
					n++
				}
			}
			return nil
		})
	})
}

// endBytes is the number of bytes that head and tail print by default.
const endBytes = 1024

// endOptions reads -c and -n; lines is -1 unless -n was given.
func endOptions(sh *shell.Shell) (size, lines int64, err error) {
	size, lines = endBytes, -1
	for name, into := range map[string]*int64{"c": &size, "n": &lines} {
		if !sh.Opts.On(name) {
			continue
		}
		n, err := strconv.ParseInt(sh.Opts[name], 10, 64)
		if err != nil || n < 0 {
			return 0, 0, cli.Usagef("Option -%s needs a number of at least 0, not %q", name, sh.Opts[name])
		}
		*into = n
	}
	if sh.Opts.On("c") && sh.Opts.On("n") {
		return 0, 0, cli.Usagef("Options -c and -n cannot be used together")
	}
	return size, lines, nil
}
