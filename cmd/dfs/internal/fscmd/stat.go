package fscmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

func runStat(ctx context.Context, sh *shell.Shell, args []string) error {
	format := "%y"
	switch {
	case sh.Opts.On("c"):
		format = sh.Opts["c"]
	case strings.Contains(args[0], "%"):
		format, args = args[0], args[1:]
		if len(args) == 0 {
			return cli.Usagef("Not enough arguments: expected 1 but got 0")
		}
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if sh.JSON {
			sh.PrintJSON(sh.InfoJSON(o))
			return nil
		}
		if strings.Contains(format, "%b") || strings.Contains(format, "%s") {
			if err := o.SizeKnown(); err != nil {
				return err
			}
		}
		fmt.Fprintln(sh.Out, statText(sh, format, o))
		return nil
	})
}

// statText expands a stat format. An unknown format letter prints as itself.
func statText(sh *shell.Shell, format string, o shell.Operand) string {
	var b strings.Builder
	info := o.Info
	stamp := func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05") }
	size, repl, chunk := info.Size, info.Replication, info.ChunkSize
	if !info.Mode.IsRegular() {
		repl, chunk = 0, 0
	}
	if info.Mode.IsDir() {
		size = 0
	}
	for i := 0; i < len(format); i++ {
		if format[i] != '%' || i+1 == len(format) {
			b.WriteByte(format[i])
			continue
		}
		i++
		switch format[i] {
		case 'a':
			fmt.Fprintf(&b, "%o", cli.ModeBits(info.Mode))
		case 'A':
			b.WriteString(wording.Permissions(info.Mode))
		case 'b', 's':
			b.WriteString(strconv.FormatInt(size, 10))
		case 'F':
			b.WriteString(cli.TypeText(info.Mode))
		case 'g':
			b.WriteString(sh.Env.Names.Group(info.GID))
		case 'n':
			b.WriteString(sh.Text(o.Base()))
		case 'o':
			b.WriteString(strconv.FormatInt(chunk, 10))
		case 'r':
			b.WriteString(strconv.Itoa(repl))
		case 'u':
			b.WriteString(sh.Env.Names.User(info.UID))
		case 'x':
			b.WriteString(stamp(info.Atime))
		case 'X':
			b.WriteString(strconv.FormatInt(info.Atime.UnixMilli(), 10))
		case 'y':
			b.WriteString(stamp(info.Mtime))
		case 'Y':
			b.WriteString(strconv.FormatInt(info.Mtime.UnixMilli(), 10))
		default:
			b.WriteByte(format[i])
		}
	}
	return b.String()
}
