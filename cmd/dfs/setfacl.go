package main

import (
	"context"
	"slices"
	"strings"

	"dfs/client"
)

// specEntry is an entry of an <acl_spec>.
type specEntry struct {
	client.ACLEntry
	isDefault bool
	ifRuns    bool // X: it may search a directory, and run what somebody may run
}

func runSetfacl(ctx context.Context, sh *shell, args []string) error {
	given := slices.DeleteFunc([]string{"b", "k", "m", "x", "set"}, func(name string) bool { return !sh.opts.on(name) })
	if len(given) != 1 {
		return usagef("say what to do with one of -b, -k, -m, -x and --set")
	}
	how := given[0]
	var spec []specEntry
	if how != "b" && how != "k" {
		var err error
		if spec, err = sh.parseACLSpec(sh.opts[how], how != "x"); err != nil {
			return err
		}
	}
	return sh.each(ctx, args, func(ctx context.Context, o operand) error {
		old, oldDefault := o.info.ACLEntries(), o.info.DefaultACL.Entries()
		if !o.isDir() && !sh.opts.on("R") && how != "x" && slices.ContainsFunc(spec, func(e specEntry) bool { return e.isDefault }) {
			return failuref(o.shown, "only a directory has a default ACL")
		}
		access, def := changedACLs(how, spec, &o.info.Attr)
		if !slices.Equal(access, old) {
			if err := sh.fs.SetACL(ctx, o.path, access); err != nil {
				return err
			}
		}
		if !o.isDir() || slices.Equal(def, oldDefault) {
			return nil
		}
		return sh.fs.SetDefaultACL(ctx, o.path, def)
	})
}

// changedACLs returns what an option of setfacl makes of the two ACLs of an inode. One that changes
// gets its mask anew, unless the list has one.
func changedACLs(how string, spec []specEntry, a *client.Attr) (access, def []client.ACLEntry) {
	access, def = a.ACLEntries(), a.DefaultACL.Entries()
	switch how {
	case "b":
		if n := len(access); n > 3 { // the group gains nothing by the end of the mask
			access[slices.IndexFunc(access, func(e client.ACLEntry) bool { return e.Tag == client.ACLOwnerGroup })].Perm &= access[n-2].Perm
		}
		return baseEntries(access), nil
	case "k":
		return access, nil
	}
	change := func(list []client.ACLEntry, isDefault bool) []client.ACLEntry {
		begun := false
		for _, e := range spec {
			if e.isDefault != isDefault {
				continue
			}
			if !begun {
				begun, list = true, slices.DeleteFunc(list, func(old client.ACLEntry) bool { return how == "set" || old.Tag == client.ACLMask })
				if isDefault && len(list) == 0 && how != "x" {
					list = baseEntries(access)
				}
			}
			list = slices.DeleteFunc(list, func(old client.ACLEntry) bool { return old.Tag == e.Tag && (old.ID == e.ID || !namesSomebody(old)) })
			if e.ifRuns && (a.Mode.IsDir() || a.Mode&0o111 != 0) {
				e.Perm |= 1
			}
			if how != "x" {
				list = append(list, e.ACLEntry)
			}
		}
		return list
	}
	access = change(access, false)
	return access, change(def, true)
}

func namesSomebody(e client.ACLEntry) bool {
	return e.Tag == client.ACLUser || e.Tag == client.ACLGroup
}

// baseEntries returns those of owner, group and others.
func baseEntries(entries []client.ACLEntry) []client.ACLEntry {
	return slices.DeleteFunc(slices.Clone(entries), func(e client.ACLEntry) bool { return namesSomebody(e) || e.Tag == client.ACLMask })
}

// parseACLSpec reads [d[efault]:]{u[ser]|g[roup]|m[ask]|o[ther]}:[name][:permissions],… Entries may
// also stand on lines of their own, with comments, as getfacl prints them.
func (sh *shell) parseACLSpec(text string, withPerm bool) (spec []specEntry, err error) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		for one := range strings.SplitSeq(line, ",") {
			if one = strings.TrimSpace(one); one == "" {
				continue
			}
			e, err := sh.parseACLEntry(one, withPerm)
			if err != nil {
				return nil, err
			}
			spec = append(spec, e)
		}
	}
	if len(spec) == 0 {
		return nil, usagef("the <acl_spec> is empty")
	}
	return spec, nil
}

func (sh *shell) parseACLEntry(text string, withPerm bool) (e specEntry, err error) {
	parts := strings.Split(text, ":")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	is := func(word string) bool {
		return strings.EqualFold(parts[0], word) || strings.EqualFold(parts[0], word[:1])
	}
	if e.isDefault = is("default") && len(parts) > 1; e.isDefault {
		parts = parts[1:]
	}
	if withPerm && len(parts) == 2 && (is("mask") || is("other")) {
		parts = []string{parts[0], "", parts[1]}
	}
	if len(parts) > 3 || withPerm != (len(parts) == 3 && parts[2] != "") {
		return e, usagef("%q is no entry such as %s", text, map[bool]string{true: "user:ann:rw-", false: "user:ann"}[withPerm])
	}
	parts = append(parts, "", "")
	name, known := parts[1], true
	switch {
	case is("user") && name == "":
		e.Tag = client.ACLOwner
	case is("user"):
		e.Tag = client.ACLUser
		e.ID, known = sh.env.names.UID(name)
	case is("group") && name == "":
		e.Tag = client.ACLOwnerGroup
	case is("group"):
		e.Tag = client.ACLGroup
		e.ID, known = sh.env.names.GID(name)
	case is("mask") && name == "":
		e.Tag = client.ACLMask
	case is("other") && name == "":
		e.Tag = client.ACLOther
	default:
		return e, usagef("%q is for none of user, group, mask and other", text)
	}
	if !known {
		return e, failuref(name, "no such user or group on this machine; give the number instead")
	}
	for _, c := range parts[2] {
		switch {
		case c == 'r' || c == 'R':
			e.Perm |= 4
		case c == 'w' || c == 'W':
			e.Perm |= 2
		case c == 'x':
			e.Perm |= 1
		case c == 'X':
			e.ifRuns = true
		case c >= '0' && c <= '7' && len(parts[2]) == 1:
			e.Perm = client.ACLPerm(c - '0')
		case c != '-':
			return e, usagef("%q: permissions are made of r, w, x, X and -, or are one digit", text)
		}
	}
	return e, nil
}
