// Package aclspec parses and formats the text form of access control lists, and applies changes as
// setfacl(1) does. The shell and WebHDFS share it.
package aclspec

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/internal/accounts"
)

// How is a kind of change. Its value is the name of the setfacl option.
type How string

// The kinds of change.
const (
	Set           How = "set" // replace each of the two ACLs for which there are entries
	Modify        How = "m"   // add entries, or change them
	Remove        How = "x"   // remove entries, which are named without permissions
	RemoveDefault How = "k"   // remove the default ACL
	RemoveAll     How = "b"   // remove all but the entries of owner, group and others
)

// TakesEntries reports whether this kind of change needs a list of entries.
func (h How) TakesEntries() bool { return h != RemoveDefault && h != RemoveAll }

// Entry is an ACL entry returned by Parse.
type Entry struct {
	client.ACLEntry
	isDefault       bool
	conditionalExec bool // X: grant execute on a directory, or on a file that has an execute bit
}

// UnknownName is the error of Parse for a user or group that the machine does not know.
type UnknownName string

func (n UnknownName) Error() string {
	return string(n) + ": no such user or group on this machine; use the numeric id instead"
}

// Change is a change to the ACLs of an inode.
type Change struct {
	How     How
	Entries []Entry
}

// SetsDefault reports whether the change sets default entries, which only directories can have.
func (c Change) SetsDefault() bool {
	return c.How != Remove && slices.ContainsFunc(c.Entries, func(e Entry) bool { return e.isDefault })
}

// Setter is the part of client.Client that sets ACLs.
type Setter interface {
	SetACL(ctx context.Context, path string, entries []client.ACLEntry) error
	SetDefaultACL(ctx context.Context, path string, entries []client.ACLEntry) error
}

// Apply applies the change to the inode at path, whose current attributes are a. It makes one call
// for each of the two ACLs that changes. It ignores default entries unless the inode is a
// directory.
func (c Change) Apply(ctx context.Context, to Setter, path string, a *client.Attr) error {
	access, def := c.result(a)
	if !slices.Equal(access, a.ACLEntries()) {
		if err := to.SetACL(ctx, path, access); err != nil {
			return err
		}
	}
	if !a.Mode.IsDir() || slices.Equal(def, a.DefaultACL.Entries()) {
		return nil
	}
	return to.SetDefaultACL(ctx, path, def)
}

// result returns the inode's two ACLs after the change. A changed ACL loses its old mask, so that
// the mask is recomputed unless the entries include one.
func (c Change) result(a *client.Attr) (access, def []client.ACLEntry) {
	access, def = a.ACLEntries(), a.DefaultACL.Entries()
	switch c.How {
	case RemoveAll:
		if n := len(access); n > 3 { // removing the mask must not give the group more access
			access[slices.IndexFunc(access, func(e client.ACLEntry) bool { return e.Tag == client.ACLOwnerGroup })].Perm &= access[n-2].Perm
		}
		return baseEntries(access), nil
	case RemoveDefault:
		return access, nil
	}
	change := func(list []client.ACLEntry, isDefault bool) []client.ACLEntry {
		begun, hadMask := false, slices.ContainsFunc(list, isMask)
		for _, e := range c.Entries {
			if e.isDefault != isDefault {
				continue
			}
			if !begun {
				begun, list = true, slices.DeleteFunc(list, func(old client.ACLEntry) bool { return c.How == Set || old.Tag == client.ACLMask })
				if isDefault && len(list) == 0 && c.How != Remove {
					list = baseEntries(access)
				}
			}
			list = slices.DeleteFunc(list, func(old client.ACLEntry) bool { return old.Tag == e.Tag && (old.ID == e.ID || !old.Named()) })
			if e.conditionalExec && (a.Mode.IsDir() || a.Mode&0o111 != 0) {
				e.Perm |= 1
			}
			if c.How != Remove {
				list = append(list, e.ACLEntry)
			}
			hadMask = hadMask && !isMask(e.ACLEntry)
		}
		// Without named entries the client adds no mask, but HDFS and setfacl(1) keep it.
		group := slices.IndexFunc(list, func(e client.ACLEntry) bool { return e.Tag == client.ACLOwnerGroup })
		if begun && hadMask && c.How != Set && group >= 0 && !slices.ContainsFunc(list, client.ACLEntry.Named) {
			list = append(list, client.ACLEntry{Tag: client.ACLMask, Perm: list[group].Perm})
		}
		return list
	}
	access = change(access, false)
	return access, change(def, true)
}

func isMask(e client.ACLEntry) bool { return e.Tag == client.ACLMask }

// baseEntries returns the entries for the owner, the owning group and others.
func baseEntries(entries []client.ACLEntry) []client.ACLEntry {
	return slices.DeleteFunc(slices.Clone(entries), func(e client.ACLEntry) bool { return e.Named() || e.Tag == client.ACLMask })
}

// Parse parses [d[efault]:]{u[ser]|g[roup]|m[ask]|o[ther]}:[name][:permissions],… It also accepts
// one entry per line, with comments, as getfacl prints them.
func Parse(names *accounts.Names, text string, how How) (spec []Entry, err error) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		for one := range strings.SplitSeq(line, ",") {
			if one = strings.TrimSpace(one); one == "" {
				continue
			}
			e, err := parseEntry(names, one, how != Remove)
			if err != nil {
				return nil, err
			}
			spec = append(spec, e)
		}
	}
	if len(spec) == 0 {
		return nil, errors.New("the <acl_spec> is empty")
	}
	return spec, nil
}

func parseEntry(names *accounts.Names, text string, withPerm bool) (e Entry, err error) {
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
		return e, fmt.Errorf("%q is not a valid ACL entry; use a form such as %s",
			text, map[bool]string{true: "user:ann:rw-", false: "user:ann"}[withPerm])
	}
	parts = append(parts, "", "")
	name, known := parts[1], true
	switch {
	case is("user") && name == "":
		e.Tag = client.ACLOwner
	case is("user"):
		e.Tag = client.ACLUser
		e.ID, known = lookup(name, names.UID)
	case is("group") && name == "":
		e.Tag = client.ACLOwnerGroup
	case is("group"):
		e.Tag = client.ACLGroup
		e.ID, known = lookup(name, names.GID)
	case is("mask") && name == "":
		e.Tag = client.ACLMask
	case is("other") && name == "":
		e.Tag = client.ACLOther
	default:
		return e, fmt.Errorf("%q: the entry type must be user, group, mask or other", text)
	}
	if !known {
		return e, UnknownName(name)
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
			e.conditionalExec = true
		case c >= '0' && c <= '7' && len(parts[2]) == 1:
			e.Perm = client.ACLPerm(c - '0')
		case c != '-':
			return e, fmt.Errorf("%q: permissions must be a combination of r, w, x, X and -, or one octal digit", text)
		}
	}
	return e, nil
}

// escape matches how getfacl(1) writes a backslash or another special byte in a name.
var escape = regexp.MustCompile(`\\(\\|[0-3][0-7]{2})`)

// separators escapes the characters of a name at which Parse would end the entry.
var separators = strings.NewReplacer(",", `\054`, "#", `\043`)

// lookup finds an account whose name may have escapes. It tries the literal name first, because
// CORP\101234 is a user of a domain.
func lookup(name string, find func(string) (uint32, bool)) (uint32, bool) {
	if id, ok := find(name); ok {
		return id, true
	}
	return find(escape.ReplaceAllStringFunc(name, func(e string) string {
		c, _ := strconv.Unquote(`"` + e + `"`) // Go has the same escapes
		return c
	}))
}

// Format returns an entry as getfacl prints it.
func Format(names *accounts.Names, e client.ACLEntry) string {
	var who string
	switch e.Tag {
	case client.ACLOwner:
		who = "user:"
	case client.ACLUser:
		who = "user:" + names.User(e.ID)
	case client.ACLOwnerGroup:
		who = "group:"
	case client.ACLGroup:
		who = "group:" + names.Group(e.ID)
	case client.ACLMask:
		who = "mask:"
	case client.ACLOther:
		who = "other:"
	}
	return separators.Replace(who) + ":" + fs.FileMode(e.Perm).String()[7:]
}
