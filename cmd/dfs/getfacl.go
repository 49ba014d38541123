package main

import (
	"context"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/aclspec"
)

func aclVerbs() []*verb {
	recursive := flagDef{name: "R", long: "recursive", help: "also what is below"}
	return []*verb{
		{
			name: "getfacl", usage: "[-R] <path> ...", short: "Print access control lists",
			flags: []flagDef{recursive}, min: 1, printsJSON: true, run: runGetfacl,
		},
		{
			name: "setfacl", usage: "[-R] {-b | -k | -m <acl_spec> | -x <acl_spec> | --set <acl_spec>} <path> ...", short: "Change access control lists",
			long: "<acl_spec> is a list such as user:ann:rw-,group:ops:r-x,default:other::---. An ACL has at most 32 entries.\n" +
				"On a mount, getfacl(1) and setfacl(1) work too, unless it has the option noacl.",
			flags: []flagDef{
				recursive,
				{name: "b", long: "remove-all", help: "remove all entries but those of owner, group and others"},
				{name: "k", long: "remove-default", help: "remove the default ACL"},
				{name: "m", long: "modify", value: "acl_spec", help: "add entries, or change them"},
				{name: "x", long: "remove", value: "acl_spec", help: "remove entries, which are named without permissions"},
				{name: "set", value: "acl_spec", help: "replace the ACL; the list has user::, group:: and other::"},
			}, min: 1, run: runSetfacl,
		},
	}
}

func runGetfacl(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		if !sh.opts.on("R") {
			sh.printACL(o)
			return nil
		}
		return sh.walk(ctx, o, func(_ context.Context, item operand) error {
			if item.info.Mode&fs.ModeSymlink == 0 {
				sh.printACL(item)
			}
			return nil
		})
	})
}

// printACL prints as getfacl(1) and HDFS do.
func (sh *shell) printACL(o operand) {
	i, names := o.info, sh.env.names
	if sh.json {
		sh.printJSON(map[string]any{
			"path": o.shown, "owner": names.User(i.UID), "group": names.Group(i.GID),
			"entries": append(sh.aclLines("", i.ACLEntries(), false), sh.aclLines("default:", i.DefaultACL.Entries(), false)...),
		})
		return
	}
	sh.printf("# file: %s\n# owner: %s\n# group: %s\n", o.shown, names.User(i.UID), names.Group(i.GID))
	if special := modeBits(i.Mode) >> 9; special != 0 {
		sh.printf("# flags: %s\n", letters(special, "sst"))
	}
	for _, line := range append(sh.aclLines("", i.ACLEntries(), true), sh.aclLines("default:", i.DefaultACL.Entries(), true)...) {
		entry, effective, masked := strings.Cut(line, "\t")
		if sh.printf("%s", entry); masked {
			sh.printf("\t%s", effective)
		}
		sh.printf("\n")
	}
	sh.printf("\n")
}

// aclLines formats ACL entries. With effective it adds the effective permissions of the entries
// that the mask limits.
func (sh *shell) aclLines(prefix string, entries []client.ACLEntry, effective bool) (lines []string) {
	mask := slices.IndexFunc(entries, func(e client.ACLEntry) bool { return e.Tag == client.ACLMask })
	for _, e := range entries {
		line := prefix + aclspec.Format(sh.env.names, e)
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
