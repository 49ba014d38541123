package fscmd

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/hadoop"
)

func xattrVerbs() []*shell.Verb {
	return []*shell.Verb{
		{
			Name: "getfattr", OnlyReads: true, Usage: "[-R] {-n name | -d} [-e en] <path>", Short: "Print extended attributes",
			Flags: []shell.Flag{
				{Name: "R", Long: "recursive", Help: "include everything below directories"},
				{Name: "n", Long: "name", Value: "name", Help: "print this attribute"},
				{Name: "d", Long: "dump", Help: "print all attributes"},
				{Name: "e", Long: "encoding", Value: "en", Help: "print values as text, hex or base64 (default: text, and base64 if a value is not UTF-8)"},
			}, Min: 1, Run: runGetfattr,
		},
		{
			Name: "setfattr", Usage: "{-n name [-v value] | -x name} <path>", Short: "Set or remove an extended attribute",
			Long: "Example:\n  dfs setfattr -n user.origin -v camera2 /photos/1.jpg",
			Flags: []shell.Flag{
				{Name: "n", Long: "name", Value: "name", Help: "set this attribute; its name begins with user., trusted. or security."},
				{Name: "v", Long: "value", Value: "value", Help: "the value: text, hexadecimal digits after 0x, or base64 after 0s (default: empty)"},
				{Name: "x", Long: "remove", Value: "name", Help: "remove this attribute"},
			}, Min: 1, Run: runSetfattr,
		},
	}
}

// xattrName returns the name of an attribute, whose prefix may be given in any case.
func xattrName(given string) (string, error) {
	prefix, rest, _ := strings.Cut(given, ".")
	if prefix = strings.ToLower(prefix); rest == "" || !slices.Contains([]string{"user", "trusted", "security"}, prefix) {
		return "", cli.Usagef("An XAttr name must be prefixed with user/trusted/security, followed by a '.'")
	}
	return prefix + "." + rest, nil
}

func runGetfattr(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	if sh.Opts.On("n") == sh.Opts.On("d") {
		return cli.Usagef("Must specify either '-n name' or '-d' option.")
	}
	encoding := "TEXT"
	if given, ok := sh.Opts["e"]; ok {
		if encoding = strings.ToUpper(given); !slices.Contains([]string{"TEXT", "HEX", "BASE64"}, encoding) {
			return cli.Usagef("Invalid/unsupported encoding option specified: %s", given)
		}
	}
	name := ""
	if sh.Opts.On("n") {
		if name, err = xattrName(sh.Opts["n"]); err != nil {
			return err
		}
	}
	show := func(ctx context.Context, o shell.Operand) error {
		if o.Info.Mode&fs.ModeSymlink != 0 {
			return nil
		}
		return printXattrs(ctx, sh, o, name, encoding)
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if sh.Opts.On("R") {
			return sh.Walk(ctx, o, show)
		}
		return show(ctx, o)
	})
}

// printXattrs prints the attribute only, or all attributes if only is empty.
func printXattrs(ctx context.Context, sh *shell.Shell, o shell.Operand, only, encoding string) (err error) {
	sh.Printf("# file: %s\n", o.Shown)
	names := []string{only}
	if only == "" {
		if names, err = sh.FS.XattrNames(ctx, o.Path); err != nil {
			return err
		}
	}
	for _, name := range names {
		switch value, err := sh.FS.Getxattr(ctx, o.Path, name); {
		case errors.Is(err, client.ErrNoAttr) && only == "": // it was removed after the listing
		case errors.Is(err, client.ErrNoAttr):
			return &cli.Refusal{Text: "At least one of the attributes provided was not found.", Err: err}
		case err != nil:
			return sh.FS.Explain(ctx, err, shell.ToRead, o.Path)
		case len(value) == 0:
			sh.Printf("%s\n", name)
		default:
			sh.Printf("%s=%s\n", name, hadoop.EncodeXattr(value, encoding))
		}
	}
	return nil
}

func runSetfattr(ctx context.Context, sh *shell.Shell, args []string) error {
	removes := sh.Opts.On("x")
	if sh.Opts.On("n") == removes || removes && sh.Opts.On("v") {
		return cli.Usagef("Must specify either '-n name [-v value]' or '-x name' option.")
	}
	name, err := xattrName(sh.Opts["n"] + sh.Opts["x"])
	if err != nil {
		return err
	}
	value, err := hadoop.DecodeXattr(sh.Opts["v"])
	if err != nil {
		return cli.Usagef("Cannot decode the value (%v); put text that begins with 0x or 0s in double quotes", err)
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if !removes {
			return sh.FS.SetXattr(ctx, o.Path, name, value)
		}
		err := sh.FS.RemoveXattr(ctx, o.Path, name)
		if errors.Is(err, client.ErrNoAttr) {
			return &cli.Refusal{Text: "No matching attributes found for remove operation", Err: err}
		}
		return err
	})
}
