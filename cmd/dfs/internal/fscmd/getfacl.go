package fscmd

import (
	"context"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/aclspec"
)

func aclVerbs() []*shell.Verb {
	recursive := shell.Flag{Name: "R", Long: "recursive", Help: "include everything below directories"}
	return []*shell.Verb{
		{
			Name: "getfacl", OnlyReads: true, Usage: "[-R] <path> ...", Short: "Print access control lists (ACLs)",
			Flags: []shell.Flag{recursive}, Min: 1, PrintsJSON: true, Run: runGetfacl,
		},
		{
			Name: "setfacl", Usage: "[-R] {-b | -k | -m <acl_spec> | -x <acl_spec> | --set <acl_spec>} <path> ...", Short: "Change access control lists (ACLs)",
			Long: "<acl_spec> is a list such as user:ann:rw-,group:ops:r-x,default:other::---. An ACL has at most 32 entries.\n" +
				"getfacl(1) and setfacl(1) also work on a mount, unless it has the option noacl.\n\n" +
				"Example:\n  dfs setfacl -R -m group:ops:r-x /projects",
			Flags: []shell.Flag{
				recursive,
				{Name: "b", Long: "remove-all", Help: "remove all entries except those for the owner, the group and others"},
				{Name: "k", Long: "remove-default", Help: "remove the default ACL"},
				{Name: "m", Long: "modify", Value: "acl_spec", Help: "add or change entries"},
				{Name: "x", Long: "remove", Value: "acl_spec", Help: "remove entries; omit the permissions, as in user:ann"},
				{Name: "set", Value: "acl_spec", Help: "replace the whole ACL; the list must include the entries user::, group:: and other::"},
			}, Min: 1, Run: runSetfacl,
		},
	}
}

func runGetfacl(ctx context.Context, sh *shell.Shell, args []string) error {
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if !sh.Opts.On("R") {
			printACL(sh, o)
			return nil
		}
		return sh.Walk(ctx, o, func(_ context.Context, item shell.Operand) error {
			if item.Info.Mode&fs.ModeSymlink == 0 {
				printACL(sh, item)
			}
			return nil
		})
	})
}

// printACL prints as getfacl(1) and HDFS do.
func printACL(sh *shell.Shell, o shell.Operand) {
	i, names := o.Info, sh.Env.Names
	if sh.JSON {
		sh.PrintJSON(map[string]any{
			"path": o.Shown, "owner": names.User(i.UID), "group": names.Group(i.GID),
			"entries": append(aclLines(sh, "", i.ACLEntries(), false), aclLines(sh, "default:", i.DefaultACL.Entries(), false)...),
		})
		return
	}
	sh.Printf("# file: %s\n# owner: %s\n# group: %s\n", o.Shown, names.User(i.UID), names.Group(i.GID))
	if special := cli.ModeBits(i.Mode) >> 9; special != 0 {
		sh.Printf("# flags: %s\n", letters(special, "sst"))
	}
	for _, line := range append(aclLines(sh, "", i.ACLEntries(), true), aclLines(sh, "default:", i.DefaultACL.Entries(), true)...) {
		entry, effective, masked := strings.Cut(line, "\t")
		if sh.Printf("%s", entry); masked {
			sh.Printf("\t%s", effective)
		}
		sh.Printf("\n")
	}
	sh.Printf("\n")
}

// aclLines formats ACL entries. With effective it adds the effective permissions of the entries
// that the mask limits.
func aclLines(sh *shell.Shell, prefix string, entries []client.ACLEntry, effective bool) (lines []string) {
	mask := slices.IndexFunc(entries, func(e client.ACLEntry) bool { return e.Tag == client.ACLMask })
	for _, e := range entries {
		line := prefix + aclspec.Format(sh.Env.Names, e)
		masked := mask >= 0 && effective && e.Tag != client.ACLOwner && e.Tag != client.ACLOther
		if masked && e.Perm&^entries[mask].Perm != 0 {
			line += "\t#effective:" + letters(uint32(e.Perm&entries[mask].Perm), "rwx")
		}
		lines = append(lines, line)
	}
	return lines
}

// letters shows three bits, each by its letter or a dash.
func letters(bits uint32, of string) string {
	b := []byte(of)
	for i := range b {
		if bits&(4>>i) == 0 {
			b[i] = '-'
		}
	}
	return string(b)
}
