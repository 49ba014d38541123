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
	names, verbs := q.d.cfg.Names, [3]string{"read", "write", "execute"}
	r := permissions{Inherited: q.grants(a.DefaultACL.Entries(), "owner", "owning group", [3]string{"read", "write", "execute"})}
	if a.Mode.IsDir() {
		verbs = [3]string{"list", "modify", "enter"}
	}
	r.Grants = q.grants(a.ACLEntries(), names.User(a.UID)+" (owner)", "group "+names.Group(a.GID), verbs)
	note := func(when bool, text string) {
		if when {
			r.Notes = append(r.Notes, text)
		}
	}
	note(a.Flags&client.Immutable != 0, "Immutable: it cannot be modified, renamed or deleted.")
	note(a.Flags&client.AppendOnly != 0, "Append-only: existing content cannot be modified or deleted.")
	note(a.Mode.IsDir() && a.Mode&fs.ModeSticky != 0, "Sticky: users cannot delete or rename each other's entries.")
	note(a.Mode.IsDir() && a.Mode&fs.ModeSetgid != 0, "Setgid: new entries inherit the directory's group.")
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
			return "no access"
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
			g.May += " (removed by the ACL mask: " + words(e.Perm&^perm) + ")"
		}
		all = append(all, g)
	}
	return all
}
