package web

import (
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
)

// permissions describes the permissions of a file or directory in words.
type permissions struct {
	Grants    []grant
	Inherited []grant // by new entries of a directory
	Notes     []string
}

// grant is an entry of an ACL.
type grant struct{ Who, May string }

func (q *request) permissions(a *client.Attr) permissions {
	names, verbs := q.d.cfg.Names, [3]string{"read", "write", "run"}
	r := permissions{Inherited: q.grants(a.DefaultACL.Entries(), "its owner", "its group", [3]string{"read", "write", "run or enter"})}
	if a.Mode.IsDir() {
		verbs = [3]string{"list", "change", "enter"}
	}
	r.Grants = q.grants(a.ACLEntries(), names.User(a.UID)+" (owner)", "group "+names.Group(a.GID), verbs)
	note := func(when bool, text string) {
		if when {
			r.Notes = append(r.Notes, text)
		}
	}
	note(a.Flags&client.Immutable != 0, "It is immutable: nobody can change it.")
	note(a.Flags&client.AppendOnly != 0, "It can only be added to.")
	note(a.Mode.IsDir() && a.Mode&fs.ModeSticky != 0, "Users cannot remove each other's names.")
	note(a.Mode.IsDir() && a.Mode&fs.ModeSetgid != 0, "What is made in it gets its group.")
	return r
}

// grants returns the effective permissions of an ACL's entries, after its mask.
func (q *request) grants(entries []client.ACLEntry, owner, group string, verbs [3]string) (all []grant) {
	mask := client.ACLPerm(7)
	if i := slices.IndexFunc(entries, func(e client.ACLEntry) bool { return e.Tag == client.ACLMask }); i >= 0 {
		mask = entries[i].Perm
	}
	words := func(perm client.ACLPerm) string {
		var may []string
		for i, verb := range verbs {
			if perm&(4>>i) != 0 {
				may = append(may, verb)
			}
		}
		if len(may) == 0 {
			return "nothing"
		}
		return strings.Join(may, ", ")
	}
	for _, e := range entries {
		who, perm := group, e.Perm&mask
		switch e.Tag {
		case client.ACLMask:
			continue
		case client.ACLOwner:
			who, perm = owner, e.Perm
		case client.ACLOther:
			who, perm = "others", e.Perm
		case client.ACLUser:
			who = q.d.cfg.Names.User(e.ID)
		case client.ACLGroup:
			who = "group " + q.d.cfg.Names.Group(e.ID)
		}
		g := grant{who, words(perm)}
		if perm != e.Perm {
			g.May += " (the mask takes away: " + words(e.Perm&^perm) + ")"
		}
		all = append(all, g)
	}
	return all
}
