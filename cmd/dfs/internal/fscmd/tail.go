package fscmd

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

func runTail(ctx context.Context, sh *shell.Shell, args []string) error {
	fromStart := false
	for _, name := range []string{"c", "n"} {
		if sh.Opts.On(name) {
			fromStart = strings.HasPrefix(sh.Opts[name], "+")
			sh.Opts[name] = strings.TrimPrefix(sh.Opts[name], "-") // the same as no sign
		}
	}
	size, lines, err := endOptions(sh)
	if err != nil {
		return err
	}
	every := time.Second
	if sh.Opts.On("s") {
		ms, err := strconv.ParseInt(sh.Opts["s"], 10, 32)
		if err != nil || ms <= 0 {
			return cli.Usagef("Option -s needs a number of milliseconds, not %q", sh.Opts["s"])
		}
		every = time.Duration(ms) * time.Millisecond
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		return transfer.WithReader(ctx, sh, o, func(r shell.Reader) error {
			length, err := r.Size(ctx)
			if err != nil {
				return err
			}
			from := max(0, length-size)
			switch {
			case fromStart && lines >= 0:
				from, err = lineStart(r, length, lines)
			case fromStart:
				from = min(max(0, size-1), length)
			case lines >= 0:
				from, err = lastLines(r, length, lines)
			}
			if err != nil {
				return err
			}
			if err := printFrom(ctx, sh, r, from, length); err != nil || !sh.Opts.On("f") {
				return err
			}
			return follow(ctx, sh, r, length, every)
		})
	})
}

// printFrom prints bytes [from, to).
func printFrom(ctx context.Context, sh *shell.Shell, r shell.Reader, from, to int64) error {
	_, err := transfer.CopyFrames(ctx, sh.Out, io.NewSectionReader(r, from, to-from))
	return err
}

// lineStart finds where line n, counted from 1, begins; length if there are fewer.
func lineStart(r io.ReaderAt, length, n int64) (int64, error) {
	in := bufio.NewReaderSize(io.NewSectionReader(r, 0, length), transfer.BufferSize)
	at := int64(0)
	for line := int64(1); line < n; {
		part, err := in.ReadSlice('\n')
		at += int64(len(part))
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
		case errors.Is(err, io.EOF):
			return length, nil
		case err != nil:
			return 0, err
		default:
			line++
		}
	}
	return at, nil
}

// lastLines finds where the last n lines begin, reading backwards.
func lastLines(r io.ReaderAt, length, n int64) (int64, error) {
	if n == 0 {
		return length, nil
	}
	buf := make([]byte, 64<<10)
	end := length
	seen := int64(0)
	for end > 0 {
		begin := max(0, end-int64(len(buf)))
		part := buf[:end-begin]
		if _, err := r.ReadAt(part, begin); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		for i := len(part) - 1; i >= 0; i-- {
			at := begin + int64(i)
			if part[i] != '\n' || at == length-1 { // the newline that ends the file ends its last line
				continue
			}
			if seen++; seen == n {
				return at + 1, nil
			}
		}
		end = begin
	}
	return 0, nil
}

// follow prints appended data until ctx ends. After a truncation it continues from the new end.
func follow(ctx context.Context, sh *shell.Shell, r shell.Reader, at int64, every time.Duration) error {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		if err := sh.Out.Flush(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		length, err := r.Size(ctx)
		if err != nil {
			return err
		}
		if length > at {
			if err := printFrom(ctx, sh, r, at, length); err != nil {
				return err
			}
		}
		at = length
	}
}
