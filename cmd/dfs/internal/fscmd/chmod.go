package fscmd

import (
	"context"
	"io/fs"
	"strconv"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runChmod(ctx context.Context, sh *shell.Shell, args []string) error {
	change, err := ParseMode(args[0])
	if err != nil {
		return cli.Usagef("chmod : mode '%s' does not match the expected pattern.", args[0])
	}
	return sh.Each(ctx, args[1:], func(ctx context.Context, o shell.Operand) error {
		mode := change(o.Info.Mode, sh.Env.Umask)
		if mode == cli.BitsMode(cli.ModeBits(o.Info.Mode)) {
			return nil
		}
		return sh.FS.Chmod(ctx, o.Path, mode)
	})
}

// modeChange computes new permission bits from a file's mode and the umask.
type modeChange func(old, umask fs.FileMode) fs.FileMode

// ParseMode reads an octal mode or a list of symbolic ones, as chmod(1) does:
// [ugoa]*([-+=]([rwxXst]*|[ugo]))+,…
func ParseMode(text string) (modeChange, error) {
	if n, err := strconv.ParseUint(text, 8, 32); err == nil {
		if n > 0o7777 {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "mode %q", text)
		}
		return func(fs.FileMode, fs.FileMode) fs.FileMode { return cli.BitsMode(uint32(n)) }, nil
	}
	var steps []func(bits, umask uint32, dir bool) uint32
	for clause := range strings.SplitSeq(text, ",") {
		who := strings.TrimLeft(clause, "ugoa")
		letters := clause[:len(clause)-len(who)]
		if who == "" {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "mode %q", text)
		}
		for who != "" {
			op := who[0]
			rest := who[1:]
			end := strings.IndexAny(rest, "+-=")
			if end < 0 {
				end = len(rest)
			}
			perms := rest[:end]
			who = rest[end:]
			isCopy := len(perms) == 1 && strings.Contains("ugo", perms)
			if !strings.ContainsRune("+-=", rune(op)) || !isCopy && strings.Trim(perms, "rwxXst") != "" {
				return nil, dfserr.Errorf(dfserr.ErrInvalid, "mode %q", text)
			}
			steps = append(steps, func(bits, umask uint32, dir bool) uint32 { return applyMode(bits, umask, dir, letters, op, perms) })
		}
	}
	return func(old, umask fs.FileMode) fs.FileMode {
		bits := cli.ModeBits(old)
		for _, step := range steps {
			bits = step(bits, cli.ModeBits(umask), old.IsDir())
		}
		return cli.BitsMode(bits)
	}, nil
}

// applyMode applies one symbolic operation to the twelve permission bits.
func applyMode(bits, umask uint32, dir bool, who string, op byte, perms string) uint32 {
	mask := uint32(0) // bits that the step may touch
	for _, w := range who {
		switch w {
		case 'u':
			mask |= 0o4700
		case 'g':
			mask |= 0o2070
		case 'o':
			mask |= 0o1007
		case 'a':
			mask |= 0o7777
		}
	}
	if who == "" {
		mask = 0o7777 &^ umask
	}
	set := uint32(0)
	for _, p := range perms {
		switch p {
		case 'r':
			set |= 0o444
		case 'w':
			set |= 0o222
		case 'x':
			set |= 0o111
		case 'X':
			if dir || bits&0o111 != 0 {
				set |= 0o111
			}
		case 's':
			set |= 0o6000
		case 't':
			set |= 0o1000
			mask |= 0o1000
		case 'u':
			set |= bits >> 6 & 7 * 0o111
		case 'g':
			set |= bits >> 3 & 7 * 0o111
		case 'o':
			set |= bits & 7 * 0o111
		}
	}
	switch op {
	case '+':
		return bits | set&mask
	case '-':
		return bits &^ (set & mask)
	}
	if dir {
		mask &^= 0o6000 &^ set // = keeps a directory's setuid and setgid unless named
	}
	return bits&^mask | set&mask
}
