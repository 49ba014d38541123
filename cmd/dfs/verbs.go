package main

import (
	"slices"

	"github.com/spf13/cobra"
)

// shellVerbs returns the file verbs, in the order of the help.
func shellVerbs() []*verb {
	return slices.Concat(lsVerbs(), treeVerbs(), copyVerbs(), contentVerbs(), usageVerbs(), attrVerbs(), aclVerbs(), findVerbs(), inspectVerbs())
}

// verbsOfAdmin returns the verbs of `dfs admin`.
func verbsOfAdmin() []*verb {
	return append(adminVerbs(), verbNamed(inspectVerbs(), "fsck"))
}

// verbOf returns the verb that a command runs, or nil if the command is not a verb.
func verbOf(c *cobra.Command) *verb {
	switch c.Parent().CommandPath() {
	case "dfs":
		return verbNamed(append(shellVerbs(), webVerb()), c.Name())
	case "dfs key":
		return verbNamed(keyVerbs(), c.Name())
	case "dfs admin":
		return verbNamed(verbsOfAdmin(), c.Name())
	}
	return nil
}

// verbNamed finds a verb by name or alias.
func verbNamed(verbs []*verb, name string) *verb {
	for _, v := range verbs {
		if v.name == name || slices.Contains(v.aliases, name) {
			return v
		}
	}
	return nil
}
